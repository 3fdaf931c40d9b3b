"""Chooses the standby to promote after the primary is lost, or the nodes to wait for.

Only standbys that have stopped receiving WAL for this election (epoch) are considered: any other
standby could still advance and acknowledge a commit of the old primary. Standbys are compared by
the end of the WAL on disk, whether or not it has been replayed.
"""

from collections.abc import Collection, Sequence
from enum import Flag
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.resources.postgresql.rules.synchronous import (
    FIRST_COMMITS,
    CommitPolicy,
    SynchronousStandbys,
)

TORN_RECORD_MAX: Final = 16 << 20
"""The most WAL, in bytes, that a restarted primary may lack and still count as intact. A crash
discards an incomplete last record that standbys may have received. A larger gap means that the
server was restored from a backup or a snapshot."""


class Drawback(Flag):
    """Reasons to prefer another standby with the same WAL. A higher value is worse."""

    NONE = 0
    SLOW = 1
    """Clients would have to wait: much WAL is left to replay, or the provider of an external
    address fails. Both share a bit, so that earlier versions choose the same standby."""
    PAUSED = 2
    FAILED = 4
    """The standby's promotion failed recently, for example on a full disk, or a quorum reports
    its node dead. These share a bit for the same reason."""
    DELAYED = 8
    """`recovery_min_apply_delay` is set. A promotion would discard the delay."""
    INELIGIBLE = 16
    """The node cannot become coordinator, for example because it is drained."""


WORTH_A_TRANSFER: Final = {
    Drawback.INELIGIBLE: "cannot lead",
    Drawback.DELAYED: "is a delayed standby",
    Drawback.FAILED: "could not be promoted or is called dead",
}
"""The drawbacks that rule out the standby with the most WAL, each with its text for messages. A
standby without the drawback fetches that WAL, and is promoted instead."""


class CandidateProfile(NamedTuple):
    """The properties of a server, besides its WAL position, that affect its rank in a failover."""

    drawbacks: Drawback = Drawback.NONE
    application_name: str = ""
    """The server's name in `synchronous_standby_names`; "" while it is down."""
    promoted_in: int = 0
    """The epoch of a promotion that no quorum has confirmed; 0 if there is none."""
    has_fetched: bool = False
    """The standby has already tried to fetch its missing WAL from another standby."""
    promoted_at: int = 0
    """The end of the server's WAL before the unconfirmed promotion; 0 if unknown."""
    may_be_stale: bool = False
    """The standby has not caught up since it started, so it may be running on a snapshot that lacks
    commits which it had confirmed."""
    can_fetch_timeline: bool = False
    """The node has stored the last primary's record, so it may send or receive that timeline in a
    transfer. Versions up to 0.5.0 transfer WAL only within a timeline."""


class Candidate(NamedTuple):
    """A server that could be promoted, as reported after it has stopped receiving WAL."""

    node: str
    system: int
    timeline: int
    position: int
    """The end of the server's WAL; 0 for a running primary."""
    is_fork: bool = False
    """The server has started a timeline that no quorum has confirmed."""
    was_there: bool = True
    """The node saw the last primary running, and so knows how far its WAL advanced."""
    profile: CandidateProfile | None = None
    """What else affects the server's rank; None from a node of version 0.2.0."""


class LastPrimary(NamedTuple):
    """What is known of the last primary: its identity, WAL position and synchronous standbys."""

    record: PrimaryRecord
    synchronous: SynchronousStandbys = SynchronousStandbys()
    """The local copy of the primary's `synchronous_standby_names`."""
    position: int = 0
    """The highest WAL position that the primary has reported."""
    policies: Collection[CommitPolicy] = ()
    """The primary's synchronous replication settings, as each reachable node has stored them. If
    they differ, all apply."""
    is_stopped: bool = False
    """The primary was stopped on purpose, so an operator may have restored it since."""
    is_position_outdated: bool = False
    """The primary may have written any amount of WAL beyond `position`."""
    replicated: int = 0
    """The highest position that a standby is known to have confirmed."""

    @property
    def is_synchronous(self) -> bool:
        """True if the primary's commits waited for a standby."""
        if not self.policies:
            return self.synchronous.need > 0
        return all(policy.is_synchronous for policy in self.policies)

    @property
    def standby_lists(self) -> set[SynchronousStandbys]:
        """Every value that the primary's `synchronous_standby_names` may have had."""
        return {self.synchronous, *(one for policy in self.policies for one in policy.lists)}


class CandidateChoice(NamedTuple):
    node: str | None
    """The node whose server is promoted; None if none may be."""
    why: str
    lost: int | None = None
    """Bytes of the last primary's WAL that the chosen server is known to lack. 0 only if no
    acknowledged commit can be missing; None if the loss is unknown."""
    transfer: tuple[Candidate, str] | None = None
    """A WAL transfer that must precede the promotion: (the standby that has the most WAL but should
    not be promoted, the node that should fetch that WAL)."""
    assumes_policy: bool = False
    """A `lost` of 0 covers only the commits that obeyed the last known synchronous policy. Nothing
    shows whether an absent primary made others."""


def choose(
    answers: Sequence[Candidate],
    last: LastPrimary,
    members: Collection[str],
    lag_max: int | None = None,
) -> CandidateChoice:
    """Choose the server to promote among `answers`, which are in order of preference.

    `members` are all nodes with a server. `lag_max` is the WAL in bytes that a failover may lose.
    """
    record = last.record
    ours = [answer for answer in answers if answer.system == record.system]
    on_timeline = [a for a in ours if a.timeline == record.timeline and not a.is_fork]
    end = max((answer.position for answer in on_timeline), default=0)
    own = next((answer for answer in on_timeline if answer.node == record.node), None)
    if awaited := _awaited_after_restart(ours, own, end, last, members):
        why = "a restarted server lacks WAL, and may have been restored from a snapshot"
        return CandidateChoice(None, f"waits for {', '.join(awaited)}: {why}")
    # The last primary is back: it still runs, or it has restarted without losing WAL.
    if own and (not own.position or own.position + TORN_RECORD_MAX >= max(end, last.position)):
        # An unconfirmed primary in between may have accepted asynchronous commits.
        unpromoted = {a.node for a in ours if not (a.is_fork or _profile(a).promoted_in)}
        is_only_writer = unpromoted >= {*members}
        is_lossless = last.is_synchronous or is_only_writer
        is_lossless &= not own.position or end >= last.position
        chosen = _with_last_primary(own, on_timeline, 0 if is_lossless else None)
        if chosen.node == own.node and (transfer := _transfer_of_timeline(own, ours)):
            return transfer
        return chosen._replace(assumes_policy=chosen.lost == 0 and not is_only_writer)
    promoted = [a for a in ours if a.is_fork and _profile(a).promoted_in]
    latest = max(promoted, key=lambda answer: _profile(answer).promoted_in, default=None)
    if latest and _must_lead(latest, record, end):
        return CandidateChoice(latest.node, "its promotion was interrupted")
    if not on_timeline:
        why = f"waits for {record.node}: no other server has timeline {record.timeline}"
        return CandidateChoice(None, why)
    # A standby whose WAL ends on an older timeline has acknowledged nothing on this one. One whose
    # promotion was abandoned has acknowledged nothing since.
    abandoned = [answer for answer in promoted if _profile(answer).promoted_at <= end]
    behind = [a for a in ours if a.timeline < record.timeline and a.profile and not a.is_fork]
    if missing := _missing([*on_timeline, *behind, *abandoned], last, members):
        why = f"waits for {', '.join(missing)} or {record.node}: they may have confirmed commits"
        return CandidateChoice(None, why)
    if why := _doubt_after_outage(on_timeline, last):
        return CandidateChoice(None, f"waits for {record.node}: {why}")
    on_timeline = _without_unreachable_wal(on_timeline, last)
    reached, end = max(last.position, end), max(answer.position for answer in on_timeline)
    lag = reached - end
    is_unbounded = last.is_position_outdated and not last.is_synchronous
    if lag_max is not None and (lag > lag_max or is_unbounded):
        best = next(answer.node for answer in on_timeline if answer.position == end)
        what = f"{best} lacks {lag} bytes, and {lag_max} are allowed"
        if is_unbounded:
            what = f"its WAL position could not be measured, so {best} may lack any amount"
        remedy = f"To accept that, run `quorumdog takeover --accept-loss` on {best}"
        return CandidateChoice(None, f"waits for {record.node}: {what}. {remedy}")
    # Without synchronous commits, a lag of 0 proves nothing: the primary's last report of its
    # position may be a second old.
    is_known = lag > 0 or (bool(last.policies) and last.is_synchronous)
    chosen = _best_of(on_timeline, lag if is_known else None)
    return chosen._replace(assumes_policy=chosen.lost == 0)


def _awaited_after_restart(
    answers: Sequence[Candidate],
    own: Candidate | None,
    end: int,
    last: LastPrimary,
    members: Collection[str],
) -> list[str]:
    """Return the absent servers that may have synchronous commits which a restarted one has lost.

    A server vouches for its earlier commits unless it has restarted and lacks confirmed WAL. `own`
    is the last primary, and `end` the highest position on its timeline.

    A primary without a keeper is reported as asynchronous with an outdated position. That doubt
    must not give up the commits that did wait.
    """
    if not (last.is_synchronous or (last.is_position_outdated and last.replicated)):
        return []
    if own is not None:
        is_short = 0 < own.position < max(end, last.replicated)
        missing = _missing(answers, last, members) if is_short else []
        return [name for name in missing if name != FIRST_COMMITS]  # no other server has those
    if not 0 < end < last.replicated or any(one.node == last.record.node for one in answers):
        return []
    current = [answer for answer in answers if answer.is_fork or not _profile(answer).may_be_stale]
    is_decisive = _missing(current, last, members) and not _missing(answers, last, members)
    return [last.record.node] if is_decisive else []


def _doubt_after_outage(on_timeline: Sequence[Candidate], last: LastPrimary) -> str:
    """After an outage of all nodes, return why the last primary must be awaited; else ""."""
    if any(answer.was_there for answer in on_timeline):
        return ""
    if last.is_stopped:
        return "it was stopped on purpose, and may have been restored since"
    return "" if last.is_synchronous else "after an outage of all nodes commits may be missing"


def _must_lead(promoted: Candidate, record: PrimaryRecord, end: int) -> bool:
    """Return True if `promoted`, a server whose promotion was interrupted, must become the primary.

    That is the case if no other primary (`record`) was recorded after its promotion. The exception
    is a server whose node cannot be coordinator: it is passed over if a standby has all WAL up to
    the promotion. `end` is the standbys' highest LSN.
    """
    profile = _profile(promoted)
    is_replaceable = promoted.node != record.node and 0 < profile.promoted_at <= end
    is_passed_over = is_replaceable and Drawback.INELIGIBLE in profile.drawbacks
    return profile.promoted_in >= record.epoch and not is_passed_over


def _without_unreachable_wal(on_timeline: list[Candidate], last: LastPrimary) -> list[Candidate]:
    """Exclude standbys that cannot be promoted, once another has tried to fetch their WAL.

    The failover would otherwise wait forever after a failed transfer. With synchronous replication
    no standby is excluded, because it may hold the only copy of an acknowledged commit.
    """
    eligible = [a for a in on_timeline if Drawback.INELIGIBLE not in _profile(a).drawbacks]
    has_tried = any(_profile(answer).has_fetched for answer in eligible)
    return (
        eligible if has_tried and not any(one.need for one in last.standby_lists) else on_timeline
    )


def _with_last_primary(
    own: Candidate, on_timeline: Sequence[Candidate], lost: int | None
) -> CandidateChoice:
    """Choose whom to promote: the last primary (`own`), which has returned, or a standby."""
    itself = CandidateChoice(own.node, "it was the last primary", lost)
    if not own.position or not all(answer.profile for answer in on_timeline):
        return itself
    best = _best_of([own, *on_timeline], lost)
    return itself if best.node == own.node else best


def _transfer_of_timeline(own: Candidate, answers: Sequence[Candidate]) -> CandidateChoice | None:
    """Let a standby fetch the timeline of a last primary (`own`) that cannot serve.

    A failing escalation hook stops each new primary before a standby has connected. Without this,
    no other server would ever qualify. As always, only a confirmed timeline is followed.
    """
    source = _profile(own)
    if not (own.position and source.can_fetch_timeline) or source.promoted_in:
        return None
    behind = [
        one
        for one in answers
        if one.timeline < own.timeline and 0 < one.position < own.position and not one.is_fork
        if _profile(one).can_fetch_timeline and not _profile(one).has_fetched
    ]
    best = _best_of([own, *behind], None)
    return best if best.transfer else None


def _best_of(on_timeline: Sequence[Candidate], lost: int | None) -> CandidateChoice:
    """Choose the standby to promote: by most WAL, then least drawbacks, then configured order."""
    why = f"it is ahead on timeline {on_timeline[0].timeline}"
    if not all(answer.profile for answer in on_timeline):
        # Choose as version 0.2.0 does. Otherwise two keepers could each wait for the other.
        return CandidateChoice(max(on_timeline, key=lambda answer: answer.position).node, why, lost)
    best = min(on_timeline, key=lambda answer: (-answer.position, _rank(answer)))
    other = min(on_timeline, key=lambda answer: (_rank(answer), -answer.position))
    avoidable = _profile(best).drawbacks & ~_profile(other).drawbacks
    if _profile(other).has_fetched:
        avoidable &= Drawback.INELIGIBLE  # otherwise the commits matter more than the drawback
    for drawback, state in WORTH_A_TRANSFER.items():
        if drawback in avoidable:
            why = f"waits until {other.node} has the WAL of {best.node}, which {state}"
            return CandidateChoice(None, why, transfer=(best, other.node))
    return CandidateChoice(best.node, why, lost)


def _missing(
    answers: Sequence[Candidate], last: LastPrimary, members: Collection[str]
) -> list[str]:
    """Return the absent standbys that may hold the only copy of an acknowledged commit."""
    nodes = [answer.node for answer in answers]
    aliases = {(answer.node, _profile(answer).application_name) for answer in answers}
    if not last.policies or any(not name for x in last.policies for _, name in x.aliases):
        # The names of absent members are unknown, and need not be unique.
        aliases |= {(other, name) for node, name in aliases if name != node for other in members}
    for policy in last.policies:
        aliases |= {*policy.aliases, (last.record.node, policy.application_name)}

    present_or_former = {*members, *(node for x in last.policies for node in x.removed(members))}

    def resolve(name: str) -> list[str]:
        found = [node for node, alias in aliases if alias.lower() == name.lower()]
        return found if found and name.lower() not in members else [name, *found]

    missing: set[str] = set()
    for need, names in last.standby_lists:
        resolved = tuple(node for name in names for node in resolve(name))
        standbys = SynchronousStandbys(need, resolved)
        missing.update(standbys.missing(nodes, last.record.node, present_or_former))
    return sorted(missing)


def _profile(answer: Candidate) -> CandidateProfile:
    return answer.profile or CandidateProfile()


def _rank(answer: Candidate) -> int:
    return rank_of(answer.profile)


def rank_of(profile: CandidateProfile | None) -> int:
    """Return the rank of a standby among those with the same WAL; lower is better."""
    return 0 if profile is None else profile.drawbacks.value
