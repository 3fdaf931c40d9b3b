"""Finds the changes of coordinator ("moves") in the histories of several nodes.

Moves are ordered by election term. Wall clocks may differ between nodes, so they are used only to
display times and to find nearby events.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from watchdog.history.entry import HistoryEntry
from watchdog.history.page import MOVES
from watchdog.status import legacy
from watchdog.status.reasons import NO_REASON, Reason

WON, ESCALATED, CHANGED = MOVES


class NodeHistory(NamedTuple):
    name: str
    entries: tuple[HistoryEntry, ...] = ()
    ahead_ms: int = 0
    """The offset of this node's wall clock from that of the queried node."""
    error: str = ""
    """Why the node's history is unavailable; "" if it is available."""
    damaged: int = 0
    newer: int = 0

    def at_ms(self, entry: HistoryEntry) -> int:
        """Return the time of the entry, corrected to the wall clock of the queried node."""
        return entry.at_ms - self.ahead_ms


class Move(NamedTuple):
    """A change of coordinator from `former` ("" if there was none) to `winner`."""

    term: int
    former: str
    winner: str
    at_ms: int
    reason: Reason
    """Why the former coordinator stepped down, as the other nodes saw it."""
    tried: tuple[tuple[int, str], ...] = ()
    """The (term, winner) of intermediate elections whose winner never took the VIPs."""
    delay_ms: int | None = 0
    """The time from the election until the VIPs were up; None if they never were, 0 if unknown."""


class NodeEvent(NamedTuple):
    history: NodeHistory
    entry: HistoryEntry
    term: int
    """The highest term that the node had seen when it logged the entry."""

    @property
    def at_ms(self) -> int:
        return self.history.at_ms(self.entry)


class _Election(NamedTuple):
    at_ms: int
    delay_ms: int | None
    formers: Counter[str]
    reasons: Counter[Reason]


def reason_of(entry: HistoryEntry, field: str = "reason") -> Reason:
    """Return the reason (code and text) that a log entry records; `field` holds the text."""
    return legacy.reason(entry.text("reason_code"), entry.text(field))


def is_vips_up(entry: HistoryEntry) -> bool:
    """Return whether the entry records that the VIPs were added.

    The node process logs the same event, but also while the service runner holds the VIPs back.
    """
    return entry.event == ESCALATED and entry.part == "guardian"


def find(histories: Sequence[NodeHistory]) -> tuple[Move, ...]:
    """Return all coordinator changes in term order, skipping winners that never took the VIPs."""
    elections: dict[tuple[int, str], _Election] = {}
    for history in histories:
        for entry, delay_ms in _won(history):
            key = entry.integer("term"), history.name
            elections[key] = _Election(history.at_ms(entry), delay_ms, Counter(), Counter())
    for history in histories:
        for entry in history.entries:
            if entry.event == CHANGED:
                _add_observation(elections, history, entry)
    moves: list[Move] = []
    for (term, winner), (at_ms, delay_ms, formers, reasons) in sorted(elections.items()):
        seen = max(formers, key=lambda name: formers[name], default="")
        former = seen or (moves[-1].winner if moves else "")
        reason = max(reasons, key=lambda one: reasons[one], default=NO_REASON)
        if moves and moves[-1].delay_ms is None:
            failed = moves.pop()
            tried = (*failed.tried, (failed.term, failed.winner))
            moves.append(Move(term, failed.former, winner, at_ms, failed.reason, tried, delay_ms))
        else:
            moves.append(Move(term, former, winner, at_ms, reason, (), delay_ms))
    return tuple(moves)


def _won(history: NodeHistory) -> Iterator[tuple[HistoryEntry, int | None]]:
    """Yield each election that the node won, with the ms until its VIPs were up (None: never)."""
    won: HistoryEntry | None = None
    delay_ms: int | None = None
    for entry in history.entries:
        if entry.event == WON:
            if won is not None:
                yield won, delay_ms
            won, delay_ms = entry, None
        elif won is not None and delay_ms is None and is_vips_up(entry):
            delay_ms = max(0, entry.at_ms - won.at_ms)
    if won is not None:
        yield won, delay_ms


def _add_observation(
    elections: dict[tuple[int, str], _Election], history: NodeHistory, entry: HistoryEntry
) -> None:
    """Record an election that a node observed, because the winner's history may be unavailable."""
    winner, former, term = entry.text("coordinator"), entry.text("was"), entry.integer("term")
    known = [key for key in elections if key[1] == winner and key[0] <= term]
    if known:
        election = elections[max(known)]
    elif former:
        election = _Election(history.at_ms(entry), 0, Counter(), Counter())
        elections[term, winner] = election
    else:
        return  # the node has just started and found an existing coordinator
    if former:
        election.formers[former] += 1
        election.reasons[reason_of(entry)] += 1


def tenure(history: NodeHistory, term: int) -> tuple[HistoryEntry, ...]:
    """Return a node's log entries from its last election win before `term` to its next win."""
    entries = history.entries
    won = [n for n, entry in enumerate(entries) if entry.event == WON]
    before = [n for n in won if entries[n].integer("term") < term]
    after = [n for n in won if entries[n].integer("term") >= term]
    return entries[before[-1] if before else 0 : after[0] if after else len(entries)]


def in_order(histories: Sequence[NodeHistory]) -> tuple[NodeEvent, ...]:
    """Merge the entries of all nodes by term, then by time, preserving each node's own order."""
    events = [event for history in histories for event in _with_terms(history)]
    return tuple(event for _, event in sorted(events, key=lambda pair: pair[0]))


def _with_terms(history: NodeHistory) -> Iterator[tuple[tuple[int, int], NodeEvent]]:
    """Yield each entry with a (term, time) sort key that never decreases within a node."""
    term = at_ms = 0
    for entry in history.entries:
        if (seen := entry.integer("term")) > term:
            term, at_ms = seen, 0
        at_ms = max(at_ms, history.at_ms(entry))
        yield (term, at_ms), NodeEvent(history, entry, term)


def joined(pages: Sequence[NodeHistory]) -> NodeHistory:
    """Merge pages of one node's history, dropping duplicate entries."""
    good = [page for page in pages if not page.error]
    if not good:
        return pages[0]
    entries = {entry.no: entry for page in good for entry in page.entries}
    return good[0]._replace(
        entries=tuple(entries[no] for no in sorted(entries)),
        damaged=sum(page.damaged for page in good),
        newer=sum(page.newer for page in good),
    )
