"""Decides which history pages to request in order to answer a query, without doing I/O.

The command line and the HTTP server use different transports, so these functions are generators:
they yield the fields of a `history` request and receive the body of its reply.
"""

from bisect import bisect_left
from collections.abc import Callable, Generator, Mapping, Sequence
from typing import Any, Final, NamedTuple, TypeVar

from watchdog.history.answers import before_in, histories_in
from watchdog.history.moves import Move, NodeHistory, find, joined

PAGES_MAX: Final = 4000
"""The maximum number of pages to request, in case a faulty node never reports the last one."""
MARGIN_MS: Final = 60_000
"""How much history after a failover is read, to cover its consequences and clock offsets."""
BEFORE_MS: Final = 20_000
"""How much history before a change of coordinator is read to explain it."""
NEAR: Final = 1000
"""The number of entries before a change of coordinator that are searched for its cause."""

Fields = dict[str, object]
T = TypeVar("T")
Steps = Generator[Fields, Mapping[str, Any], T]


class MoveDetails(NamedTuple):
    """A change of coordinator (None if not found), with the history entries around it."""

    move: Move | None
    known: int
    """The number of coordinator changes in the part of the histories that was read."""
    is_first: bool
    histories: list[NodeHistory]


def run(steps: Steps[T], ask: Callable[[Fields], Mapping[str, Any]]) -> T:
    """Drive a generator of history requests, sending each with `ask`; return its result."""
    try:
        fields = next(steps)
        while True:
            fields = steps.send(ask(fields))
    except StopIteration as end:
        result: T = end.value
        return result


def last_move(last: int = 1) -> Steps[MoveDetails]:
    """Fetch the `last`-th most recent change of coordinator and the log entries around it."""
    first = PageCache()
    first.add((yield {}))
    if len(first.moves) >= last and not first.older(first.moves[-last].at_ms - BEFORE_MS):
        return MoveDetails(first.moves[-last], len(first.moves), False, first.all)
    index = yield from _index(lambda found: len(found.moves) >= last, first.all)
    move = index.moves[-last] if len(index.moves) >= last else None
    return (yield from _with_context(move, index))


def nearest_move(at_ms: int) -> Steps[MoveDetails]:
    """Fetch the change of coordinator nearest to `at_ms` and the log entries around it."""
    index = yield from _index(
        lambda found: not found.older(at_ms) and any(one.at_ms <= at_ms for one in found.moves), ()
    )
    move = min(index.moves, key=lambda one: abs(one.at_ms - at_ms), default=None)
    return (yield from _with_context(move, index))


def newest() -> Steps[list[NodeHistory]]:
    return histories_in((yield {}))


def everything(since_ms: int) -> Steps[list[NodeHistory]]:
    """Read history pages until they include every entry since `since_ms`."""
    pages = PageCache()
    pages.add((yield {}))
    while fields := pages.older(since_ms):
        for one in fields:
            pages.add((yield one))
    return pages.all


def near(histories: list[NodeHistory], move: Move) -> list[NodeHistory]:
    """Return the histories reduced to the entries that can explain `move`."""
    found = []
    for history in histories:
        entries = history.entries
        start = bisect_left(entries, move.at_ms, key=history.at_ms)
        end = bisect_left(entries, _end_ms(move), lo=start, key=history.at_ms)
        found.append(history._replace(entries=entries[max(0, start - NEAR) : end]))
    return found


def _end_ms(move: Move) -> int:
    return move.at_ms + (move.delay_ms or 0) + MARGIN_MS


def _index(
    is_enough: "Callable[[PageCache], bool]", replies: Sequence[NodeHistory]
) -> "Steps[PageCache]":
    """Fetch all nodes' entries on coordinator changes, newest first, until `is_enough` is true.

    Nodes that have failed in `replies` are not queried again, because each would cost a timeout.
    """
    pages = PageCache()
    if any(node.error for node in replies):
        for node in replies:
            if node.error:
                pages.keep(node)
            else:
                pages.add((yield {"node": node.name, "moves": True}))
    else:
        pages.add((yield {"moves": True}))
    while not is_enough(pages) and (fields := pages.older(0)):
        for one in fields:
            pages.add((yield {**one, "moves": True}))
    return pages


def _with_context(move: Move | None, index: "PageCache") -> Steps[MoveDetails]:
    """Read the entries near the time of `move` from every reachable node."""
    if move is None:
        return MoveDetails(None, len(index.moves), False, index.all)
    pages = PageCache()
    for node in index.all:
        if node.error:
            pages.keep(node)
            continue
        until_ms = _end_ms(move) + node.ahead_ms
        pages.add((yield {"node": node.name, "until_ms": until_ms}))
        while fields := pages.older(move.at_ms - BEFORE_MS, node.name):
            pages.add((yield fields[0]))
    return MoveDetails(move, len(index.moves), move == index.moves[0], pages.all)


class PageCache:
    """The history pages that have been read so far, by node. The queried node is first."""

    def __init__(self) -> None:
        self._count = 0
        self._read: dict[str, list[NodeHistory]] = {}
        self._before: dict[str, int] = {}
        self._all: list[NodeHistory] | None = None
        self._moves: tuple[Move, ...] | None = None

    def add(self, body: Mapping[str, Any]) -> None:
        for node in histories_in(body):
            self._before[node.name] = before_in(body, node.name)
            self.keep(node)

    def keep(self, node: NodeHistory) -> None:
        self._count += 1
        self._read.setdefault(node.name, []).append(node)
        self._all = self._moves = None

    @property
    def all(self) -> list[NodeHistory]:
        if self._all is None:
            self._all = [joined(pages) for pages in self._read.values()]
        return self._all

    @property
    def moves(self) -> tuple[Move, ...]:
        if self._moves is None:
            self._moves = find(self.all)
        return self._moves

    def older(self, since_ms: int, only: str = "") -> list[Fields]:
        """Return a request for the next older page of each node not yet read back to `since_ms`."""
        if self._count >= PAGES_MAX:
            return []
        return [
            {"node": name, "before": before}
            for name, before in self._before.items()
            if before and self._first_ms(name) >= since_ms and only in ("", name)
        ]

    def _first_ms(self, name: str) -> int:
        node = self._read[name][-1]
        return node.at_ms(node.entries[0]) if node.entries else 0
