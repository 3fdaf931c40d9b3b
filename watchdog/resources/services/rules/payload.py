"""What a service runner tells the others, in HELLO. Facts: what it knows of the cluster."""

import json
import re
from collections.abc import Collection, Mapping
from typing import Any, Final, NamedTuple

from watchdog.core.messages import MaintenanceEntry
from watchdog.quorum import Weights
from watchdog.resources.api import ClusterView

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


class LegacyOrder(NamedTuple):
    """An operator command in the format of version 0.2.0; see `legacy_orders`."""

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
    orders: Mapping[str, LegacyOrder] = {}
    holders: Mapping[str, StorageHolder] = {}
    """By machine, NAME@ADDRESS: after `node replace` another machine has the same name."""
    stored: int = 0
    """The highest epoch of `holders` that is on the disk."""
    is_barred: bool = False
    """A service that the coordinator needs, or the fence, has failed here."""
    waiting: str = ""
    machine: str = ""
    """The machine that has written the note."""
    is_stuck: bool = False
    """Its lease has expired, and its guardian does not confirm that PostgreSQL has stopped."""

    @property
    def text(self) -> str:
        """Printable ASCII, which `read` accepts."""
        return json.dumps(self._asdict(), separators=(",", ":"))


class RunnerPeer(NamedTuple):
    """Another member that is reachable."""

    name: str
    payload: ServicesPayload | None
    """None: no runner reports there."""
    is_eligible: bool = True
    is_witness: bool = False
    has_store: bool = False
    """Its node process and ours both keep service commands in their store."""
    is_synced: bool = False
    """Its store has every service command that ours has."""


class ElectionState(NamedTuple):
    """The state of the election."""

    epoch: int = 0
    """The epoch in which the guardian permits services here; 0: it does not."""
    coordinator: str | None = None
    peers: tuple[RunnerPeer, ...] = ()
    voters: Weights = Weights({})
    me: str = ""
    has_vips: bool = False
    """The VIPs are up, and the escalation hook has succeeded."""
    is_leaving: bool = False
    """A planned resignation waits until the services have stopped."""
    is_paused: bool = False
    released: int = 0
    """The last epoch whose RELEASE this node has received."""
    is_blocked: bool = False
    """PostgreSQL is not the confirmed primary yet."""
    is_off: bool = True
    """No PostgreSQL primary can be running here."""
    commands: tuple[MaintenanceEntry, ...] = ()
    """The service commands in the store of the node process."""
    servers: Mapping[str, str] = {}
    """The addresses of the members, without witnesses."""
    configured: Mapping[str, str] = {}
    """The same by the configuration file, which only root can write."""

    def is_quorum(self, names: Collection[str]) -> bool:
        """True if these peers are a quorum together with this node."""
        return self.voters.has_quorum({self.me, *names})


def election_state_of(me: str, view: ClusterView) -> ElectionState:
    """Parse the peers' payloads, and return what the planner needs of `view`."""
    stores = dict(view.stores)
    peers = tuple(
        RunnerPeer(
            peer.node,
            read(peer.note),
            peer.node in view.fit,
            peer.node in view.witnesses,
            peer.node in stores,
            stores.get(peer.node, False),
        )
        for peer in view.others
    )
    return ElectionState(
        epoch=view.epoch if view.escalated else 0,
        coordinator=view.coordinator,
        peers=peers,
        voters=view.voters(me),
        me=me,
        has_vips=view.armed,
        is_leaving=bool(view.preparation),
        is_paused=view.paused,
        released=view.released,
        is_blocked=view.blocked,
        is_off=view.off,
        commands=tuple(MaintenanceEntry(*row) for row in view.commands),
    )


def read(text: str) -> ServicesPayload | None:
    """The note in a text; None if it is none. `Fencing.heading` may stand before it."""
    try:
        found = json.loads(text[text.index("{") :])
        if not all(map(is_machine, found["holders"])):
            return None
        return ServicesPayload(
            {
                name: ServiceRow(*_checked_row(ServiceRow(), row))
                for name, row in found["rows"].items()
            },
            {name: _command(row) for name, row in found["orders"].items()},
            {
                name: StorageHolder(*_checked_row(StorageHolder(), row))
                for name, row in found["holders"].items()
            },
            *_checked_row((0, False, ""), [found["stored"], found["is_barred"], found["waiting"]]),
            *_checked_row(("", False), [found["machine"], found.get("is_stuck", False)]),
        )
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
        return None


def _command(row: list[Any]) -> LegacyOrder:
    """Limit the texts: every runner stores the command in a slot of fixed size."""
    stamp, *texts = _checked_row(LegacyOrder(), row)
    return LegacyOrder(stamp, *map(cut, texts))


def _checked_row(sample: tuple[object, ...], row: list[Any]) -> list[Any]:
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
