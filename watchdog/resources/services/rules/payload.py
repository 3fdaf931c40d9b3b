"""What a service runner tells the others, in HELLO. Facts: what it knows of the cluster."""

import json
import re
from collections.abc import Collection, Mapping
from typing import Any, Final, NamedTuple

WHY_SIZE_MAX: Final = 160
is_machine: Final = re.compile(r"[a-z0-9][a-z0-9_.-]{0,62}@[0-9a-f:.]{2,45}").fullmatch


class ServiceRow(NamedTuple):
    """One service on one node."""

    state: str = "unknown"
    fail_count: int = 0
    starts: int = 0
    why: str = ""
    barred_until_ms: int = 0
    """By the wall clock, only for `status`; 0: the node is not barred."""
    question: str = ""
    """The coordinator wants to start it. Each start has a new text."""
    answer: str = ""
    """The last question after which the agent has said that it does not run here."""


class OperatorCommand(NamedTuple):
    """What an operator has ordered. The higher one counts."""

    stamp: int = 0
    value: str = ""
    by: str = ""
    reason: str = ""


class StorageHolder(NamedTuple):
    """The last epoch in which a node could start services. The higher one counts."""

    epoch: int = 0
    is_over: bool = False
    """It has stopped them, has sent a RELEASE, or was fenced."""


class ServicesPayload(NamedTuple):
    """A later version may add keys, and items at the end of a row."""

    rows: Mapping[str, ServiceRow] = {}
    orders: Mapping[str, OperatorCommand] = {}
    holders: Mapping[str, StorageHolder] = {}
    """By machine, NAME@ADDRESS: after `node replace` another machine has the same name."""
    stored: int = 0
    """The highest epoch of `holders` that is on the disk."""
    is_barred: bool = False
    """A service that the coordinator needs, or the fence, has failed here."""
    waiting: str = ""
    machine: str = ""
    """The machine that has written the note."""

    @property
    def text(self) -> str:
        """Printable ASCII, which `read` accepts."""
        return json.dumps(self._asdict(), separators=(",", ":"))


class RunnerPeer(NamedTuple):
    """Another member that is reachable."""

    name: str
    weight: int
    note: ServicesPayload | None
    """None: no runner reports there."""
    is_fit: bool = True
    is_witness: bool = False
    coming_weight: int = 0
    """While the voters change: its weight among the next ones."""


class ElectionState(NamedTuple):
    """The state of the election."""

    epoch: int = 0
    """The epoch in which the guardian permits services here; 0: it does not."""
    coordinator: str | None = None
    peers: tuple[RunnerPeer, ...] = ()
    missing: int = 0
    """The weight of other members that this node needs for a quorum."""
    has_vips: bool = False
    """The VIPs are up, and the escalation hook has succeeded."""
    is_leaving: bool = False
    """A planned resignation waits until the services have stopped."""
    is_paused: bool = False
    released: int = 0
    """The last epoch whose RELEASE this node has received."""
    coming_missing: int = 0
    """As `missing`, among the next voters."""
    servers: Mapping[str, str] = {}
    """The addresses of the members, without witnesses."""
    in_file: Mapping[str, str] = {}
    """The same by the configuration file, which only root can write."""

    def is_quorum(self, names: Collection[str]) -> bool:
        """True if these peers are a quorum together with this node."""
        peers = [peer for peer in self.peers if peer.name in names]
        is_next = sum(peer.coming_weight for peer in peers) >= self.coming_missing
        return is_next and sum(peer.weight for peer in peers) >= self.missing


def facts_of(me: str, council: Mapping[str, Any]) -> ElectionState:
    """The facts in a message of the node process."""
    coming: dict[str, int] = dict(council.get("coming", ()))
    peers = tuple(
        RunnerPeer(
            name=row["node"],
            weight=row["weight"],
            note=read(row["note"]),
            is_fit=row["node"] in council["fit"],
            is_witness=row["node"] in council["witnesses"],
            coming_weight=coming.get(row["node"], 0),
        )
        for row in council["others"]
    )
    return ElectionState(
        epoch=council["epoch"] if council["escalated"] else 0,
        coordinator=council["coordinator"],
        peers=peers,
        missing=council["need"] - council["weight"],
        has_vips=council["armed"],
        is_leaving=bool(council["preparation"]),
        is_paused=council["paused"],
        released=council["released"],
        coming_missing=sum(coming.values()) // 2 + 1 - coming.get(me, 0) if coming else 0,
    )


def read(text: str) -> ServicesPayload | None:
    """The note in a text; None if it is none. `Fencing.heading` may stand before it."""
    try:
        found = json.loads(text[text.index("{") :])
        if not all(map(is_machine, found["holders"])):
            return None
        return ServicesPayload(
            {name: ServiceRow(*_like(ServiceRow(), row)) for name, row in found["rows"].items()},
            {name: _command(row) for name, row in found["orders"].items()},
            {
                name: StorageHolder(*_like(StorageHolder(), row))
                for name, row in found["holders"].items()
            },
            *_like((0, False, ""), [found["stored"], found["is_barred"], found["waiting"]]),
            *_like(("",), [found["machine"]]),
        )
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        return None


def _command(row: list[Any]) -> OperatorCommand:
    """Limit the texts: every runner stores the command in a slot of fixed size."""
    stamp, *texts = _like(OperatorCommand(), row)
    return OperatorCommand(stamp, *map(cut, texts))


def _like(sample: tuple[object, ...], row: list[Any]) -> list[Any]:
    known = row[: len(sample)]
    if [type(item) for item in known] != [type(item) for item in sample]:
        raise TypeError(row)
    json.dumps(known, ensure_ascii=False).encode()  # the node process refuses lone surrogates
    return known


def cut(text: str, size: int = WHY_SIZE_MAX) -> str:
    """The beginning of a text that takes at most `size` characters in a note."""
    text = text[:size]
    while len(json.dumps(text)) - len('""') > size:
        text = text[:-1]
    return text
