"""Finds the changes of coordinator ("moves") in the histories of several nodes.

Moves are ordered by election term. Wall clocks may differ between nodes, so they are used only to
display times and to find nearby events.

`find_overlap` finds a split brain in the histories of a pair: a time in which both nodes held the
VIPs.
"""

from bisect import bisect_right, insort
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, NamedTuple

from watchdog.history.fields import reason_of
from watchdog.log.history_format import HistoryEntry
from watchdog.status import legacy
from watchdog.status.reasons import NO_REASON, Reason, ReasonCode, ReasonForm

OPENED: Final = "history_opened"
WON: Final = "election_won"
ESCALATED: Final = "escalated"
CHANGED: Final = "coordinator_changed"
LOST: Final = "coordinator_lost"
RETURNED: Final = "coordinator_returned"
AT_START: Final = "start"
"""The `why` field logged when a starting daemon removes the VIPs that its predecessor left."""


class CurrentState(NamedTuple):
    """The cluster as the queried node saw it when it answered."""

    at_ms: int
    coordinator: str
    """The name of the coordinator; "" if the queried node knows none."""
    votes: int
    quorum: int
    ineligible: tuple[tuple[str, Reason], ...] = ()
    """The reachable members that cannot be coordinator."""
    unreachable: tuple[tuple[str, Reason], ...] = ()
    alarms: tuple[tuple[str, str], ...] = ()
    """The (node, name) of each active alarm on a reachable member."""
    waiting: str = ""
    """In a two-node cluster: why the queried node does not take over from its unreachable peer.

    The text includes the remedy. It is empty if the node is not waiting.
    """
    vip_answers: bool = False


class NodeHistory(NamedTuple):
    """The log entries that one node has returned, or the reason why it returned none."""

    name: str
    entries: tuple[HistoryEntry, ...] = ()
    ahead_ms: int = 0
    """The offset of this node's wall clock from that of the queried node."""
    error: str = ""
    """Why the node's history is unavailable; "" if it is available."""
    damaged: int = 0
    newer: int = 0
    current: CurrentState | None = None
    """The present state of the cluster, as this node sees it.

    Only the node that received the query reports it, and only since version 0.3.0.
    """
    is_offline: bool = False
    """Whether the entries were read from the files of a daemon that is not running."""

    def at_ms(self, entry: HistoryEntry) -> int:
        """Return the entry's time on the wall clock of the node that answered the query."""
        return entry.at_ms - self.ahead_ms


class Move(NamedTuple):
    """A change of coordinator from `former` ("" if there was none) to `winner`.

    During an outage without a coordinator, `winner` is "", `at_ms` is the start of the outage, and
    `term` is the lowest term that the next election can have.
    """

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
    lost_ms: int = 0
    """When the former coordinator lost the VIPs. If unrecorded, the time of the next election."""
    began_ms: int = 0
    """When the move began, which is usually equal to `lost_ms`.

    A planned handover begins earlier, when the former coordinator starts to stop its services.
    """
    awaited: str = ""
    """The external addresses, such as cloud floating IPs, that the winner has not received.

    Empty if there are none, or once their provider has routed them to the winner.
    """
    arrived_ms: int = 0
    """When the external addresses were first routed to the winner; 0 if that never happened."""

    @property
    def state(self) -> str:
        """The progress of the move: `done`, `pending` or `outage`.

        `pending` means that the elected node still lacks a VIP or an external address. `outage`
        means that no node has been elected.
        """
        is_pending = self.delay_ms is None or self.awaited
        return "outage" if not self.winner else "pending" if is_pending else "done"


class NodeEvent(NamedTuple):
    history: NodeHistory
    entry: HistoryEntry
    term: int
    """The highest term that the node had seen when it logged the entry."""

    @property
    def at_ms(self) -> int:
        return self.history.at_ms(self.entry)


@dataclass(slots=True)
class _Tenure:
    """What the histories record about one coordinator, from its election until it stepped down."""

    term: int
    winner: str
    at_ms: int
    delay_ms: int | None
    is_own_record: bool
    """Whether the winner's own history has the election."""
    formers: dict[str, list[Reason]] = field(default_factory=dict)
    """Maps each node that was logged as this coordinator's predecessor to the logged reasons.

    There can be several, because a node that was away has missed some elections.
    """
    awaited: str = ""
    arrived_ms: int = 0
    prepared_ms: int = 0
    ended_ms: int = 0
    """When the winner logged that it stepped down or removed the VIPs; 0 if it did not."""
    restarted_ms: int = 0
    end_reason: Reason = NO_REASON
    lost: dict[str, tuple[int, Reason]] = field(default_factory=dict)
    """When and why each other node stopped following the winner."""


def is_vips_up(entry: HistoryEntry) -> bool:
    """Return whether the entry records that the guardian process added the VIPs.

    The node process's event of the same name is ignored, because it may precede adding the VIPs.
    """
    return entry.event == ESCALATED and entry.part == "guardian"


def find(histories: Sequence[NodeHistory]) -> tuple[Move, ...]:
    """Return all moves in term order. While no node is coordinator, the last one is that outage.

    An election whose winner never took the VIPs is part of the next move.
    """
    tenures = _tenures(histories)
    if tenures and _is_over(tenures[-1], histories):
        last = tenures[-1]
        at_ms = last.ended_ms or _lost_ms(last) or last.restarted_ms or _noticed_ms(histories)
        tenures.append(_Tenure(last.term + 1, "", at_ms, None, is_own_record=False))
    moves: list[Move] = []
    for previous, one in zip((None, *tenures), tenures, strict=False):
        move = _move(previous, one)
        # The previous winner never took the VIPs, so clients saw one outage and not two moves.
        if moves and moves[-1].delay_ms is None:
            failed = moves.pop()
            move = failed._replace(
                term=move.term,
                winner=move.winner,
                at_ms=move.at_ms if move.winner else failed.lost_ms,
                tried=(*failed.tried, (failed.term, failed.winner)),
                delay_ms=move.delay_ms,
            )
        if one.at_ms:
            moves.append(move._replace(awaited=one.awaited, arrived_ms=one.arrived_ms))
    return tuple(moves)


def _move(previous: _Tenure | None, one: _Tenure) -> Move:
    former = max(one.formers, key=lambda name: len(one.formers[name]), default="")
    reason = NO_REASON
    lost_ms = began_ms = one.at_ms
    # A node that was away logs an older coordinator as the former one. Only if no node names the
    # previous winner, and elections may be missing in between, are the nodes believed instead.
    if previous is not None and (
        previous.winner in one.formers or not former or previous.term + 1 == one.term
    ):
        former = previous.winner
        ends_ms = (previous.ended_ms, _lost_ms(previous), previous.restarted_ms)
        lost_ms = next((ms for ms in ends_ms if 0 < ms <= one.at_ms), one.at_ms)
        began_ms = min(previous.prepared_ms or lost_ms, lost_ms)
        reason = max(previous.lost.values(), default=(0, previous.end_reason))[1]
    if seen := Counter(one.formers.get(former, ())).most_common(1):
        reason = seen[0][0]
    return Move(
        one.term, former, one.winner, one.at_ms, reason, (), one.delay_ms, lost_ms, began_ms
    )


def _lost_ms(one: _Tenure) -> int:
    """Return when the last of the other nodes stopped following a coordinator; 0 if none did."""
    return max((at_ms for at_ms, _ in one.lost.values()), default=0)


def _is_over(last: _Tenure, histories: Sequence[NodeHistory]) -> bool:
    """Return whether the newest known coordinator has stepped down, and no successor is known."""
    local = histories[0]
    if local.is_offline:
        return False  # the other nodes may have elected any number of coordinators since
    if local.current is not None and local.current.coordinator:
        return local.current.coordinator == last.winner and bool(last.ended_ms)
    if last.is_own_record:
        return bool(last.ended_ms or last.restarted_ms)
    return local.current is not None or bool(_quorum_lost_ms(local))


def _quorum_lost_ms(history: NodeHistory) -> int:
    """Return since when a node has had no quorum; 0 if it has one."""
    events = ("quorum_lost", "quorum_found", CHANGED, WON)
    last = next((entry for entry in reversed(history.entries) if entry.event in events), None)
    return history.at_ms(last) if last is not None and last.event == "quorum_lost" else 0


def _noticed_ms(histories: Sequence[NodeHistory]) -> int:
    """Estimate when an outage began, if no node logged the loss of the coordinator.

    The result is when the queried node noticed the outage, so it may have begun earlier.
    """
    local = histories[0]
    starts = (e for e in reversed(local.entries) if e.event == OPENED)
    started_ms = next((local.at_ms(entry) for entry in starts), 0)
    followed_ms = max((local.at_ms(e) for e in local.entries if e.event == CHANGED), default=0)
    if started_ms > followed_ms:
        return started_ms
    return _quorum_lost_ms(local) or (local.current.at_ms if local.current else 0)


def _tenures(histories: Sequence[NodeHistory]) -> list[_Tenure]:
    """Return one record for each period in which a node was coordinator, in election order.

    The coordinator's own history is the preferred source. Other nodes' entries fill the gaps.
    """
    own = {one.term: one for history in histories for one in _own_tenures(history)}
    tenures = [own[term] for term in sorted(own)]
    events = [
        NodeEvent(history, entry, entry.integer("epoch") or entry.integer("term"))
        for history in histories
        for entry in history.entries
        if entry.event in (CHANGED, LOST, RETURNED)
    ]
    events.sort(key=lambda event: (event.term, event.at_ms))
    for event in events:
        if (one := _observed_tenure(tenures, event)) is not None:
            _add_observation(one, event)
    for one, following in pairwise(tenures):
        forms = {reason.form for reason in following.formers.get(one.winner, ())}
        is_unused = forms == {ReasonForm.HANDED_OVER}
        if is_unused and not (one.is_own_record or one.lost):  # those have `had_vips`
            one.delay_ms = None
    return tenures


def _own_tenures(history: NodeHistory) -> list[_Tenure]:
    found: list[_Tenure] = []
    one: _Tenure | None = None
    for entry in history.entries:
        at_ms = history.at_ms(entry)
        if entry.event == WON:
            one = None
            if not _is_foreign(history, entry):
                one = _Tenure(entry.integer("term"), history.name, at_ms, None, is_own_record=True)
                found.append(one)
        elif one is None or one.restarted_ms:
            continue
        elif is_vips_up(entry) and one.delay_ms is None:
            one.delay_ms = max(0, at_ms - one.at_ms)
        elif entry.event == "external_awaited":
            one.awaited = entry.text("address")
        elif entry.event == "external_arrived" and one.awaited:
            one.awaited, one.arrived_ms = "", at_ms
        elif entry.event == "prepares" and not one.ended_ms:
            one.prepared_ms, one.end_reason = at_ms, reason_of(entry)
        elif entry.event == "going_off" and entry.text("why") == AT_START:
            one.restarted_ms = at_ms
        elif entry.event in ("going_off", "sentinel_acted", "resigns"):
            text = entry.text("reason") or entry.text("why")
            if not one.ended_ms and text != one.end_reason.text:
                one.prepared_ms, one.end_reason = 0, NO_REASON  # that handover had failed
            one.ended_ms = one.ended_ms or at_ms
            if entry.event == "resigns":
                one.end_reason = reason_of(entry)
    return found


def _observed_tenure(tenures: list[_Tenure], event: NodeEvent) -> _Tenure | None:
    """Return the period of leadership to which `event`, logged by another node, refers.

    A period that is not in `tenures` yet is inserted. The event's `epoch` field is the term in
    which that coordinator was elected. Version 0.2.0 logs only its current term, which may be
    higher; the latest period up to that term is then used, if it has the same coordinator.
    """
    entry = event.entry
    winner = entry.text("was" if entry.event == LOST else "coordinator")
    index = bisect_right(tenures, event.term, key=lambda one: one.term)
    newest = tenures[index - 1] if index else None
    if newest is not None and (newest.term == event.term or not entry.integer("epoch")):
        if newest.winner == winner:
            return newest
        if newest.term == event.term:
            return None  # a term has only one winner
    if entry.event == LOST or not winner:
        return None
    one = _Tenure(event.term, winner, event.at_ms, 0, is_own_record=False)
    if newest is None and not entry.text("was"):
        one.at_ms = 0  # a starting node found this coordinator, which is not a move
    insort(tenures, one, key=lambda other: other.term)
    return one


def _add_observation(one: _Tenure, event: NodeEvent) -> None:
    entry, node = event.entry, event.history.name
    if entry.event == LOST:
        one.lost[node] = event.at_ms, reason_of(entry)
        had_vips = entry.text("had_vips").lower()
        if had_vips == "false" and not one.is_own_record:
            one.delay_ms = None
        elif had_vips == "true" and one.delay_ms is None:
            one.delay_ms = 0  # the winner lost its last entries
        return
    one.lost.pop(node, None)
    if former := entry.text("was"):
        one.at_ms = one.at_ms or event.at_ms
        if (reason := reason_of(entry)).text:  # so that observers of any version agree
            reason = reason._replace(form=legacy.move_form(reason.form, reason.text, former))
        one.formers.setdefault(former, []).append(reason)


def _is_foreign(history: NodeHistory, entry: HistoryEntry) -> bool:
    """Return whether the entry shows that a node of another name wrote it."""
    key = {WON: "coordinator", OPENED: "node"}.get(entry.event)
    return key is not None and entry.text(key) not in ("", history.name)


def without_foreign(history: NodeHistory) -> NodeHistory:
    """Drop the entries that were copied from another node, as when a machine is cloned."""
    entries = history.entries
    last = max((n for n, entry in enumerate(entries) if _is_foreign(history, entry)), default=-1)
    if last < 0:
        return history
    starts = (n for n in range(last + 1, len(entries)) if entries[n].event == OPENED)
    return history._replace(entries=entries[next(starts, last + 1) :])


def tenure(history: NodeHistory, term: int) -> tuple[HistoryEntry, ...]:
    """Return the log entries that cover a node's last period as coordinator before `term`.

    They run from the election that it won up to its next win, or to the end of its history.
    """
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
    """Merge pages of one node's history, dropping duplicate entries and those of other nodes."""
    good = [page for page in pages if not page.error]
    if not good:
        return pages[0]
    entries = {entry.no: entry for page in good for entry in page.entries}
    merged = good[0]._replace(
        entries=tuple(entries[no] for no in sorted(entries)),
        damaged=sum(page.damaged for page in good),
        newer=sum(page.newer for page in good),
    )
    return without_foreign(merged)


_MAY_HAVE_STALLED: Final = (
    ReasonCode.LEASE_LOST,
    ReasonCode.GUARDIAN_WENT_OFF,
    ReasonCode.GUARDIAN_SILENT,
    ReasonCode.CLOCK_JUMPED,
)
"""The reasons for stepping down which suggest that the coordinator was frozen.

A frozen node logs the removal of its VIPs when it wakes, long after the kernel has blocked them. A
removal that is logged after the successor's takeover then does not prove a split brain.
"""


class Overlap(NamedTuple):
    since_ms: int
    until_ms: int


def find_overlap(former: NodeHistory, tenure: Sequence[HistoryEntry], up_ms: int) -> Overlap | None:
    """Return how long `former` kept its VIPs after its successor had added them at `up_ms`.

    Return None if it did not, or if that is not certain.
    """
    if not any(entry.event == "deciding_vote" for entry in former.entries):
        return None
    end = next((entry for entry in tenure if entry.event == "resigns"), None)
    off = next((entry for entry in tenure if entry.event == "going_off"), None)
    if end is None or off is None or off.text("why") == AT_START:
        return None
    if reason_of(end).code in _MAY_HAVE_STALLED or not any(map(is_vips_up, tenure)):
        return None
    return Overlap(up_ms, former.at_ms(off)) if former.at_ms(off) > up_ms else None
