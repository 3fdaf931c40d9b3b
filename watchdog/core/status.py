"""Views of the core's state: for `status`, subscribers and resource managers.

The functions only read that state, except that `update_mismatch_alarm` raises an alarm if the nodes
of a pair configure different `two_node` modes. Nothing here influences an election.
"""

from typing import Final, NamedTuple, TypedDict, cast

from watchdog.child.packets import NotifyState, StateReported
from watchdog.child.resource_api import RUNNER, ElectionView, PeerFence, PeerView
from watchdog.conditions import alarm_texts
from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.model import Report
from watchdog.core.components import NodeComponents
from watchdog.core.election.hello_sender import Findings, own_facts, own_findings
from watchdog.core.election.leadership import LeadershipPhase
from watchdog.core.election.relay import absent_and_unstopped, has_indirect_candidate, relayed_stops
from watchdog.core.maintenance import DRAIN, has_entries
from watchdog.core.members.membership import votes_of
from watchdog.core.members.roster import LostReason, Order
from watchdog.core.messages import Hello, MaintenanceEntry
from watchdog.core.resources import payload_of
from watchdog.core.states import State
from watchdog.status.external import AWAITED, count_obtainable, rows_of
from watchdog.status.facts import Facts
from watchdog.status.postgresql import has_running_primary, with_outdated_position
from watchdog.status.reasons import ELSEWHERE_CODES, NO_REASON, Reason, ReasonCode
from watchdog.status.reply import (
    AlarmStatus,
    ElectionStatus,
    MembershipStatus,
    MemberStatus,
    TwoNodeStatus,
)
from watchdog.status.two_node import TakeoverWait
from watchdog.timing.instant import MS, Instant

TWO_NODE_OFF: Final = "off"
FAILURE_CODES: Final = (ReasonCode.UNHEALTHY, ReasonCode.VIP_LINK_DOWN, ReasonCode.CALLED_DEAD)
LOST_CODES: Final = {
    LostReason.NEVER_SEEN: ReasonCode.NEVER_SEEN,
    LostReason.SILENT: ReasonCode.SILENT,
    LostReason.CLOSED: ReasonCode.DISCONNECTED,
    LostReason.OTHER_MEMBERS: ReasonCode.OTHER_MEMBERS,
    LostReason.SEPARATED: ReasonCode.SEPARATED,
    LostReason.OTHER_CLUSTER: ReasonCode.OTHER_CLUSTER,
    LostReason.OTHER_PROTOCOL: ReasonCode.OTHER_PROTOCOL,
    LostReason.GONE: ReasonCode.STOPPED,
}


class CoreNodeStatus(TypedDict):
    """One member, as the election sees it. `verdicts` lists the members that it reports dead."""

    name: str
    state: str | None
    role: str
    priority: int
    weight: int
    eligible: bool
    can_succeed: bool
    healthy: bool | None
    elsewhere: bool
    drained: bool
    reachable: bool
    last_heard_ms: int | None
    term: int | None
    reason: str
    reason_code: ReasonCode
    reason_form: str
    verdicts: list[str]
    vetoed: bool
    alarms: list[str]
    config_differs: list[str]
    findings: Findings | None
    """The code and text of each problem that this member reports about itself; None if unknown."""
    unreachable: tuple[str, ...] | None
    """The nodes from which this member receives no messages; None if that is not known."""
    facts: Facts
    rank: Order
    digests: dict[str, bytes]
    """A digest of each configuration table and hook script."""


class CoreStatus(ElectionStatus):
    """The election's part of the node status. Times are durations, not wall-clock times."""

    armed_epoch: int
    hook_runs_ms: int | None
    last_end: tuple[str, Reason] | None
    takeover_waiting: str
    """Why this node of a pair has not yet replaced its silent peer; "" if it need not."""
    membership: MembershipStatus
    votes: list[dict[str, int]]
    """The weight of each voter, by name. A second map has the new voters during a change."""
    planned_work: list[MaintenanceEntry]
    alarms: list[list[str]]
    past_alarms: list[tuple[AlarmStatus, int, int]]
    """Each cleared alarm, how many milliseconds ago it was last raised, and how often."""
    nodes: list[CoreNodeStatus]
    stale: list[str]
    """The reachable peers whose rows are outdated, because only their datagrams arrive."""


class StatusSummary(NamedTuple):
    """The part of the status that subscribers are notified of, which is cheap to compute."""

    state: str
    is_candidate: bool
    coordinator: str | None
    has_quorum: bool
    is_on: bool
    armed_epoch: int
    """The epoch in which this node took over, once its hook and services are up; otherwise 0."""
    states: tuple[str | None, ...]
    """The last known state of each peer, in member order; None if it is unreachable."""
    is_ready: bool = False
    """The coordinator, whichever node it is, has its VIPs up, and its hook has succeeded."""


def summary(parts: NodeComponents, now: Instant) -> StatusSummary:
    roster, candidacy = parts.roster, parts.candidacy
    return StatusSummary(
        state=parts.state.now.value,
        is_candidate=candidacy.ballot is not None,
        coordinator=parts.coordinator(),
        has_quorum=roster.is_quorum_connected(now),
        is_on=parts.guardian.is_on,
        armed_epoch=_armed_epoch(parts),
        is_ready=_is_ready(parts),
        states=tuple(
            peer.hello.state if peer.hello and roster.lost_reason(name, now) is None else None
            for name, peer in roster.peers.items()
        ),
    )


def notify_state(parts: NodeComponents, *, is_serving: bool) -> StateReported:
    """Return the node's state in keepalived's terms.

    A node without a quorum is BACKUP, because many scripts demote a service only in that state.
    """
    eligibility = parts.eligibility
    if eligibility.is_stopping:
        state = NotifyState.STOP
    elif is_serving:
        state = NotifyState.MASTER
    else:
        state = NotifyState.FAULT if eligibility.is_faulty else NotifyState.BACKUP
    return StateReported(state, eligibility.priority)


def election_view(
    parts: NodeComponents, manager: str, now: Instant, peer_fence: PeerFence
) -> ElectionView:
    """Return the cluster state that the resource manager `manager` needs for its decisions."""
    roster, leadership, settings = parts.roster, parts.leadership, parts.ctx.settings
    epoch = parts.active.epoch if parts.active else 0
    plan = parts.preparation.plan_for(manager)
    is_runner = manager == RUNNER or (settings.has_services and not settings.has_two_managers)
    commands = parts.maintenance.services if is_runner else ()
    vote, facts = parts.deciding_vote, roster.own_facts
    pair_peer = vote.mode and (roster.pair_peer or "")
    off_peer = roster.pair_peer if epoch and vote.is_peer_declared_off else None
    others, fit, witnesses, stores = [], [], [], []
    for name, peer in roster.peers.items():
        hello = peer.hello
        if hello is not None and roster.is_reachable(name, now):
            payload = payload_of(hello, manager)
            is_outdated = peer.udp_only_ns is not None and peer.is_unreported_in(epoch)
            if is_outdated and (peer.member.witness or not is_runner):
                # Other runners must answer a probe first, and their failed stops still count.
                payload = ""
            elif peer.is_stale and not (is_runner or vote.mode) and has_running_primary(payload):
                # It keeps its lease, and writes on. In a pair, its promise limits that.
                payload = with_outdated_position(payload)
            others.append(PeerView(name, peer.member.weight, payload))
        if not is_runner:
            continue
        if roster.is_candidate(name, now):
            fit.append(name)
        if peer.member.witness:
            witnesses.append(name)
        if hello is not None and hello.commands is not None:
            stores.append((name, not commands or has_entries(hello.commands, commands)))
    addresses = len(rows_of(facts))
    unreported = (x.node for x in others if roster.peers[x.node].is_unreported_in(epoch))
    return ElectionView(
        epoch=epoch,
        coordinator=parts.coordinator(),
        need=_need_for_records(parts, now),
        others=tuple(others),
        weight=roster.me.weight,
        preparation=0 if plan is None else plan.no,
        successor=(plan and plan.successor) or "",
        must=plan is not None and plan.must,
        has_failed=plan is not None and plan.reason.code in FAILURE_CODES,
        escalated=leadership is not None and leadership.phase is LeadershipPhase.ESCALATED,
        armed=leadership is not None and leadership.is_armed,
        blocked=parts.resources.is_blocked(manager, epoch),
        off=not settings.has_two_managers
        or (parts.guardian.is_connected and parts.guardian.is_off),
        released=parts.resources.released,
        fit=tuple(fit),
        has_indirect_candidate=is_runner and has_indirect_candidate(parts.ctx, now),
        unstopped=absent_and_unstopped(roster, now) if is_runner else (),
        relayed_stops=relayed_stops(roster, now) if is_runner else (),
        called_dead=tuple(roster.called_dead),
        witnesses=tuple(witnesses),
        commands=commands,
        stores=tuple(stores),
        stopping=tuple(roster.stopping_peers()),
        inherited=vote.inherited if vote.mode else parts.inherited,
        sync_ms=parts.store.slow_write_ns // MS,
        paused=parts.maintenance.is_paused,
        coming=votes_of(roster.membership.entries) if roster.membership.before else (),
        eligible=parts.ctx.voter.is_sitting_out(now)
        or not parts.eligibility.ineligibility_reason(now, is_prepared=True),
        two_node=vote.mode,
        pair_peer=pair_peer,
        vote_source=vote.source.name.lower() if vote.source else "",
        was_away=vote.was_away,
        peer_fence=peer_fence,
        vote_since_ms=vote.since_ns // MS,
        served_epoch=vote.served_epoch,
        declared_off=(off_peer,) if off_peer else roster.left_out,
        incarnation=parts.ctx.inc[:8].hex(),
        peer_exited=bool(pair_peer) and roster.lost_reason(pair_peer, now) is LostReason.GONE,
        peer_returned=bool(off_peer and roster.peers[off_peer].changed_ns >= vote.since_ns),
        isolated=bool(pair_peer and why_isolated(parts)),
        has_escalation_failed=parts.eligibility.has_penalty(now)
        or AlarmName.VIP_FAILED in parts.out.alarms,
        provider_fails=addresses > 0 and count_obtainable(parts.ctx.me, facts) < addresses,
        unreported=() if is_runner or vote.is_held else tuple(unreported),
    )


def _need_for_records(parts: NodeComponents, now: Instant) -> int:
    """Return the vote weight that must store a resource manager's record before it counts.

    That is a quorum. A node that leads a pair alone also needs its peer while it can reach it.
    """
    roster = parts.roster
    return roster.reachable_weight(now) if parts.deciding_vote.is_held else roster.weights.need


def _armed_epoch(parts: NodeComponents) -> int:
    return _ready_epoch(parts) if parts.resources.is_steady else 0


def _ready_epoch(parts: NodeComponents) -> int:
    leadership = parts.leadership
    return (
        leadership.epoch
        if leadership and parts.resources.is_ready(leadership) and parts.guardian.is_on
        else 0
    )


def _is_ready(parts: NodeComponents) -> bool:
    """Return whether the coordinator has all its addresses, and its takeover hook has succeeded.

    For a peer, its last status message must show the state COORDINATOR and no running hook.
    """
    leader = parts.coordinator()
    if leader is None or leader == parts.ctx.me:
        return _ready_epoch(parts) != 0 and AWAITED not in dict(parts.facts)
    hello = parts.roster.peers[leader].hello
    if hello is None or AWAITED in dict(hello.facts):
        return False
    return hello.state == State.COORDINATOR.value and not hello.hook_runs


def _hook_runs_ms(parts: NodeComponents, now: Instant) -> int | None:
    """Return how long this node's escalation hook has been running; None if it is not."""
    leadership = parts.leadership
    if (
        leadership is None
        or leadership.phase is not LeadershipPhase.ESCALATED
        or parts.resources.is_ready(leadership)
    ):
        return None
    return 0 if leadership.on_since_ns is None else (now.boot_ns - leadership.on_since_ns) // MS


def report(
    parts: NodeComponents, uplink_why: str, now: Instant, takeover_waiting: TakeoverWait
) -> CoreStatus:
    leadership, roster = parts.leadership, parts.roster
    have = roster.reachable_weight(now)
    lists = roster.membership.before, roster.membership.entries
    lease_left_ns = max(0, leadership.lease.left_ns(now)) if leadership else 0
    unfit = parts.eligibility.ineligibility_reason(now) or NO_REASON
    return {
        "state": parts.state.now.value,
        "phase": _phase(parts),
        "term": parts.store.term,
        "epoch": leadership.epoch if leadership else 0,
        "coordinator": parts.coordinator(),
        "quorum": {
            "have": have,
            "need": roster.weights.need,
            "ok": roster.is_quorum_connected(now),
        },
        "lease_left_ms": lease_left_ns // MS,
        "sitout_left_ms": max(0, parts.voter.sitout_left_ns(now)) // MS,
        "memory": parts.bootstrap.recovery.value,
        "waiting_for": parts.bootstrap.waiting_for(),
        "may_form": parts.bootstrap.may_form(now),
        "escalated": parts.guardian.is_on,
        "gate": "nft" if parts.guardian.has_gate else "none",
        "watchdog": _watchdog(parts),
        "two_node": two_node_status(parts, takeover_waiting, now),
        "armed_epoch": _armed_epoch(parts),
        "coordinator_ready": _is_ready(parts),
        "hook_runs_ms": _hook_runs_ms(parts, now),
        "last_end": parts.last_end,
        "takeover_waiting": takeover_waiting.text,
        "called_dead": parts.sources.called_dead(),
        "unfit": unfit.text,
        "unfit_code": unfit.code,
        "uplink": "" if parts.eligibility.has_uplink else uplink_why,
        "membership": _membership(parts, now),
        "votes": [dict(votes_of(entries)) for entries in lists if entries],
        "planned_work": list(parts.maintenance.valid(now)),
        "alarms": [[name, text] for name, text in sorted(parts.out.alarms.items())],
        "past_alarms": [
            ({"name": name, "text": past.text}, (now.boot_ns - past.last_ns) // MS, past.times)
            for name, past in parts.out.all_alarms.past()
        ],
        "nodes": [_own(parts, now), *(_peer(parts, name, now) for name in roster.peers)],
        "stale": [n for n, x in roster.peers.items() if x.is_stale and roster.is_reachable(n, now)],
    }


def _membership(parts: NodeComponents, now: Instant) -> MembershipStatus:
    roster, membership = parts.roster, parts.roster.membership
    alarms = {name: peer.hello.alarms for name, peer in roster.peers.items() if peer.hello}
    alarms[parts.ctx.me] = tuple(parts.out.alarms)
    return {
        "stored": membership.is_stored,
        "number": membership.number,
        "changing": bool(membership.before),
        "standing": roster.role.value,
        "seats": [cast("MemberStatus", entry._asdict()) for entry in membership.entries],
        "earlier_version": roster.earlier_versions(now),
        "file_differs": sorted(
            name for name, names in alarms.items() if AlarmName.FILE_OUTDATED in names
        ),
    }


def _watchdog(parts: NodeComponents) -> str:
    """Return the state of the hardware watchdog, which is armed while the node holds the VIPs."""
    if not parts.guardian.has_watchdog:
        return "off"
    return "armed" if parts.guardian.is_on else "ready"


def _phase(parts: NodeComponents) -> str:
    if parts.leadership is not None:
        return parts.leadership.phase.value
    if parts.candidacy.poll is not None:
        return parts.candidacy.poll.value
    return "following" if parts.voter.follows() else "leaderless"


def _own(parts: NodeComponents, now: Instant) -> CoreNodeStatus:
    me, reason = parts.roster.me, parts.eligibility.ineligibility_reason(now) or NO_REASON
    return {
        "name": me.name,
        "state": parts.state.now.value,
        "role": _role(parts, me.name, witness=me.witness),
        "priority": parts.eligibility.priority,
        "weight": me.weight,
        "eligible": parts.eligibility.may_lead(now),
        "can_succeed": parts.eligibility.is_waiting
        and parts.eligibility.is_eligible_after_stop(now),
        "healthy": parts.eligibility.is_healthy,
        "elsewhere": bool(parts.eligibility.elsewhere),
        "drained": parts.maintenance.drain is not None,
        "reachable": True,
        "last_heard_ms": 0,
        "term": parts.store.term,
        "reason": reason.text,
        "reason_code": reason.code,
        "reason_form": reason.form,
        "verdicts": sorted(parts.verdicts.dead),
        "vetoed": parts.eligibility.is_vetoed,
        "alarms": sorted(parts.out.alarms),
        "config_differs": [],
        "rank": parts.eligibility.order(now),
        "digests": _own_digests(parts),
        "findings": own_findings(parts, now),
        "facts": dict(own_facts(parts, now)),
        "unreachable": parts.roster.unreachable(now),
    }


def _peer(parts: NodeComponents, name: str, now: Instant) -> CoreNodeStatus:
    peer = parts.roster.peers[name]
    hello = peer.hello
    lost = parts.roster.lost_reason(name, now)
    heard_ms = None if peer.heard_ns is None else (now.boot_ns - peer.heard_ns) // MS
    unfit = hello.unfit_reason if hello else NO_REASON
    reason = Reason(LOST_CODES[lost], lost.value) if lost else unfit
    findings = hello.findings if hello and lost is None else None
    return {
        "name": name,
        "state": hello.state if hello and lost is None else None,
        "role": _role(parts, name, witness=peer.member.witness),
        "priority": hello.priority if hello else peer.member.priority,
        "weight": peer.member.weight,
        "eligible": bool(hello and hello.eligible and lost is None),
        "can_succeed": bool(hello and hello.can_succeed),
        "healthy": hello.healthy if hello else None,
        "elsewhere": unfit.code in ELSEWHERE_CODES,
        "drained": parts.maintenance.find(DRAIN, name) is not None,
        "reachable": lost is None,
        "last_heard_ms": heard_ms,
        "term": hello.term if hello else None,
        "reason": reason.text,
        "reason_code": reason.code,
        "reason_form": reason.form,
        "verdicts": list(hello.verdicts) if hello else [],
        "vetoed": bool(hello and hello.vetoed),
        "alarms": list(hello.alarms) if hello else [],
        "config_differs": _differing(parts, name),
        "rank": parts.roster.order_of(name),
        "digests": dict(hello.config_digests) if hello else {},
        "findings": findings,
        "facts": dict(hello.facts) if hello and lost is None else {},
        "unreachable": hello.unreachable if hello and findings is not None else None,
    }


def _own_digests(parts: NodeComponents) -> dict[str, bytes]:
    return dict((*parts.ctx.settings.config_digests, *parts.hook_digests))


def _differing(parts: NodeComponents, name: str) -> list[str]:
    hello = parts.roster.peers[name].hello
    if hello is None:
        return []
    theirs = dict(hello.config_digests)
    ours = _own_digests(parts)
    return sorted(k for k in ours.keys() & theirs.keys() if ours[k] != theirs[k])


def _role(parts: NodeComponents, name: str, *, witness: bool) -> str:
    if parts.coordinator() == name and (
        name != parts.ctx.me or parts.state.now is State.COORDINATOR
    ):
        return "coordinator"
    return "witness" if witness else "member"


# --- two-node clusters


def update_mismatch_alarm(parts: NodeComponents, now: Instant) -> None:
    if parts.ctx.settings.two_node or AlarmName.TWO_NODE_MISMATCH in parts.out.alarms:
        alarm = _mismatch(parts, now) if parts.ctx.settings.two_node else None
        parts.out.update_alarm(AlarmName.TWO_NODE_MISMATCH, alarm)


def two_node_status(
    parts: NodeComponents, awaited: TakeoverWait, now: Instant
) -> TwoNodeStatus | None:
    """Return the `two_node` part of the status; None if no mode is configured or in effect."""
    vote, configured = parts.deciding_vote, parts.ctx.settings.two_node
    if not (configured or vote.mode):
        return None
    peer, hello = parts.roster.pair_peer, _peer_hello(parts, now)
    holder = parts.ctx.me if vote.is_held else peer if hello and hello.deciding else None
    is_waiting = bool(vote.mode and not (holder or hello or parts.coordinator()))
    isolation = why_isolated(parts)
    may_take_over = is_waiting and not isolation
    return {
        "configured": configured or TWO_NODE_OFF,
        "mode": vote.mode or TWO_NODE_OFF,
        "reason": "" if vote.mode == configured else _why_not_configured_mode(parts, now),
        "peer": peer,
        "deciding_vote": holder,
        "waiting": (isolation or awaited.text or _why_waiting(parts)) if is_waiting else "",
        "vip_answers": may_take_over and awaited.vip_answers,
        "takeover_command": f"quorumdog form --without {peer}" if may_take_over else None,
    }


def why_isolated(parts: NodeComponents) -> str:
    """Return the evidence that this node is cut off, so that its peer may be running; or ""."""
    if not parts.eligibility.has_uplink:
        return "this node has no network"
    return "no gateway answers" if AlarmName.GATEWAY_SILENT in parts.out.alarms else ""


def _peer_hello(parts: NodeComponents, now: Instant) -> Hello | None:
    roster, peer = parts.roster, parts.roster.pair_peer
    return roster.peers[peer].hello if peer and roster.is_reachable(peer, now) else None


def _mismatch(
    parts: NodeComponents, now: Instant, heading: str = alarm_texts.NOT_IN_EFFECT
) -> Report | None:
    """Return how the reachable peer differs from this node's configured mode, if it does."""
    peer, hello, own = parts.roster.pair_peer, _peer_hello(parts, now), parts.ctx.settings.two_node
    if peer is None or hello is None or hello.two_node == own:
        return None
    tables = dict(hello.config_digests)
    if tables and "cluster.options" not in tables:  # every release with `two_node` sends it
        return alarm_texts.PEER_LACKS_MODE.report(heading=heading, peer=peer)
    theirs = hello.two_node or TWO_NODE_OFF
    return alarm_texts.MODES_DIFFER.report(heading=heading, mode=own, peer_mode=theirs, peer=peer)


def _why_not_configured_mode(parts: NodeComponents, now: Instant) -> str:
    roster, peer = parts.roster, parts.roster.pair_peer
    if parts.deciding_vote.mode:
        return f"the configured mode takes effect when {peer} is back and agrees"
    if peer is not None:
        if mismatch := _mismatch(parts, now, heading=""):
            return mismatch.text
        return f"this node has not agreed on it with {peer} yet"
    voters = [entry for entry in roster.membership.present if entry.has_vote]
    if len(voters) != 2:
        return f"it needs exactly two voters, and the cluster has {len(voters)}"
    if voters[0].weight != voters[1].weight:
        return "one vote outweighs the other. Run `quorumdog node tie-breaker --off`"
    return "it needs two members that can lead, and no change of the members in progress"


def _why_waiting(parts: NodeComponents) -> str:
    peer, vote = parts.roster.pair_peer, parts.deciding_vote
    if vote.is_mode("fence") or vote.is_mode("gateway"):
        return "this node is not ready to take over"
    return f"this node cannot tell whether {peer} is off or only unreachable"
