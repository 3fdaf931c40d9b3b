"""The rules of a planned switchover, during which the coordinator keeps the VIPs and the lease.

1. `Comparing`: the keeper publishes the primary's WAL position, and every standby replies with its
   replay position. This detects a lagging standby before anything is stopped. A standby whose
   promotion would wait for a checkpoint replies with 0, which holds back a primary of any version.
   A node that has failed also accepts WAL that a delayed or paused standby has only received.
2. `ShuttingDown`: the keeper shuts the primary down cleanly.
3. `AwaitingSuccessor`: it publishes the end of the WAL. Once a standby has flushed that position,
   it has all commits, and the node may resign for it.

If no standby gets that far, the keeper reports a failure, and the election cancels the handover.
The server is then started and promoted again (`Resuming`). If the daemon stops while all other
nodes have `failover = "off"`, the server keeps running, because none of them would promote.
"""

from dataclasses import replace
from typing import Final, NamedTuple

from watchdog.child.resource_api import HandoverProgress
from watchdog.conditions.text import Text
from watchdog.resources.postgresql.rules.actions import (
    Action,
    ReleaseServer,
    RestartPrimary,
    ShutDown,
)
from watchdog.resources.postgresql.rules.choice import Drawback, rank_of
from watchdog.resources.postgresql.rules.machine import disks, events, eviction, list_effect
from watchdog.resources.postgresql.rules.machine.phases import (
    AwaitingSuccessor,
    Chosen,
    Committed,
    Comparing,
    HandingOver,
    Handover,
    Resuming,
    ShuttingDown,
)
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.machine.view import KeeperInputs
from watchdog.resources.postgresql.rules.payload import KeeperPayload, WalPosition
from watchdog.resources.postgresql.rules.server import ServerRole
from watchdog.resources.postgresql.rules.space import Space

FOLLOW_MS: Final = 5_000
"""How long a switchover waits for a standby to reach the primary's WAL position. The limit applies
once before the primary is shut down, and once after."""
FOLLOW_SYNCS: Final = 8
"""On a slow disk, a switchover waits for a standby for as long as this many fsync calls take, if
that exceeds FOLLOW_MS."""
RESUME_MS: Final = 30_000
"""How long the server may take to run again after a failed switchover."""


class _Obstacle(NamedTuple):
    cause: Text | str
    remedy: str = ""

    @property
    def text(self) -> str:
        return ": ".join(filter(None, (str(self.cause), self.remedy)))


# --- the data of the phases


def begin(view: KeeperInputs) -> Handover:
    return Handover(view.cluster.preparation, view.now_ms, view.server.position)


def with_event(state: KeeperState, event: events.Event) -> KeeperState:
    view, phase = state.view, state.phase
    if not isinstance(phase, HandingOver):
        return state
    handover = phase.handover if phase.handover.request == view.cluster.preparation else begin(view)
    match event:
        case events.Polled() if not handover.is_position_current:
            position = max(handover.position, view.poll.position)
            handover = handover._replace(position=position, is_position_current=True)
        case events.ActionDone(ReleaseServer()):
            handover = handover._replace(result=HandoverProgress(done=handover.request))
        case events.ActionDone(ShutDown()):
            handover = handover._replace(since_ms=view.now_ms)
        case events.ActionFailed(ShutDown(), why):
            result = _failed(view, handover, _Obstacle(why or "it failed"))
            handover = handover._replace(since_ms=view.now_ms, result=result)
    return state._replace(phase=replace(phase, handover=handover))


def with_result(state: KeeperState) -> KeeperState:
    """Update the result of the switchover. It may change until the node resigns."""
    phase = state.phase
    if not isinstance(phase, HandingOver) or is_acting(state):
        return state
    result = _result(state, phase)
    return state._replace(phase=replace(phase, handover=phase.handover._replace(result=result)))


def _result(state: KeeperState, phase: HandingOver) -> HandoverProgress:
    view, known = state.view, phase.handover.result
    successors, done = _successors(view, phase), HandoverProgress(done=phase.handover.request)
    if not isinstance(phase, AwaitingSuccessor):
        if not known.failure and _is_refused_as_hung(state):
            is_late = view.has_lasted(phase.handover.since_ms, FOLLOW_MS)
            if is_late and not state.polls.is_evicted:
                hung = _Obstacle("PostgreSQL does not answer", eviction.refusal_remedy(view))
                return _failed(view, phase.handover, hung)
            return known
        if known.failure or not _is_late(state, phase):
            return known
        if not _can_shut_down(view):
            silent = _Obstacle(f"PostgreSQL does not answer: {view.poll.why}")
            return _failed(view, phase.handover, silent)
        if view.cluster.must or successors:
            return known
        return _failed(view, phase.handover, *_obstacles(view, phase))
    if successors:
        return known if known.successor in successors else done._replace(successor=successors[0])
    if _must_proceed(state, phase):
        return done  # without a successor, so a failover follows
    if _is_late(state, phase):
        return _failed(view, phase.handover, *_obstacles(view, phase))
    return HandoverProgress()


def _is_refused_as_hung(state: KeeperState) -> bool:
    """A shutdown would hang too. A node that must step down tries it anyway."""
    return eviction.is_hung(state, state.view.poll) and not state.view.cluster.must


def _is_late(state: KeeperState, phase: HandingOver) -> bool:
    sync_ms = max(state.view.cluster.sync_ms, state.disks.sync_ms)
    return state.view.has_lasted(phase.handover.since_ms, max(FOLLOW_MS, FOLLOW_SYNCS * sync_ms))


def _must_proceed(state: KeeperState, phase: HandingOver) -> bool:
    """Return True if the node must step down, and it is useless to wait for a standby."""
    cluster = state.view.cluster
    may_answer = any(name not in cluster.stopping for name in _peers(state.view))
    return cluster.must and (_is_late(state, phase) or not may_answer)


# --- the successor


def _peers(view: KeeperInputs) -> dict[str, KeeperPayload]:
    """Return the payloads of the reachable nodes with a server, in order of preference."""
    return {name: view.payloads[name] for name in view.config.members if name in view.payloads}


def _required_position(view: KeeperInputs, phase: HandingOver) -> int:
    return view.poll.position if isinstance(phase, AwaitingSuccessor) else phase.handover.position


def _successors(view: KeeperInputs, phase: HandingOver) -> list[str]:
    """Return the acceptable successors that have the required WAL, best first.

    A standby that is reported dead, or awaits a checkpoint, does not get ahead by answering first.
    """
    has_failed = view.cluster.has_failed
    positions = {
        name: max(payload.wal_position.position, payload.held_back_end if has_failed else 0)
        for name, payload in _peers(view).items()
        if view.cluster.successor in ("", name)
        and payload.record == view.stored.record
        and payload.wal_position is not None
        and payload.wal_position.timeline == payload.record.timeline
        and _blocker(view, phase, name) is None
    }
    live = [name for name in positions if name not in view.cluster.called_dead]
    is_overdue = view.cluster.must and view.has_lasted(phase.handover.since_ms, FOLLOW_MS)
    names = live if live and not is_overdue else list(positions)
    if not view.has_lasted(phase.handover.since_ms, FOLLOW_MS):
        names = [name for name in names if not view.payloads[name].awaits_list_proof] or names
    complete = [name for name in names if positions[name] >= _required_position(view, phase)]
    return sorted(complete, key=lambda name: rank_of(view.payloads[name].profile))


def _blocker(view: KeeperInputs, phase: HandingOver, name: str) -> _Obstacle | None:
    """Return why standby `name` must not be the successor, even with all WAL."""
    drawbacks = Drawback(rank_of(view.payloads[name].profile))
    if Drawback.INELIGIBLE in drawbacks or view.payloads[name].is_keeper_down:
        return _Obstacle(f"{name} cannot lead", "see `quorumdog status`")
    is_needed = _is_needed_after_failure(view, name)
    if Drawback.PAUSED in drawbacks and not (is_needed or isinstance(phase, AwaitingSuccessor)):
        return _Obstacle(f"WAL replay is paused on {name}", "see `quorumdog status`")
    best = min(rank_of(payload.profile) for payload in _peers(view).values())
    if Drawback.DELAYED in drawbacks and best < Drawback.DELAYED.value and not is_needed:
        return _Obstacle(
            f"{name} is a delayed standby", "set its recovery_min_apply_delay to 0 first"
        )
    if view.payloads[name].awaits_list_proof and not isinstance(phase, AwaitingSuccessor):
        return _Obstacle(
            f"{name} must finish a checkpoint before a promotion", "try again after that"
        )
    return None


def _is_needed_after_failure(view: KeeperInputs, name: str) -> bool:
    """Return True if this node has failed, and a failover would prefer no standby to `name`."""
    rank = rank_of(view.payloads[name].profile)
    rivals = (one for one in _peers(view).values() if not (one.is_keeper_down or one.is_manual))
    return view.cluster.has_failed and all(rank <= rank_of(one.profile) for one in rivals)


def _obstacles(view: KeeperInputs, phase: HandingOver) -> list[_Obstacle]:
    wanted = view.cluster.successor
    if not wanted:
        blockers = filter(None, (_blocker(view, phase, name) for name in _peers(view)))
        return [_Obstacle(Text("no standby has all WAL of {this_node}", {})), *blockers]
    payload = view.payloads.get(wanted)
    verb = "received" if isinstance(phase, AwaitingSuccessor) else "replayed"
    fields = {"peer": wanted, "verb": verb}
    if payload is None or payload.wal_position is None:
        return [_Obstacle(Text("{peer} has no standby that follows {this_node}", fields))]
    behind = Text("the standby of {peer} has not {verb} all WAL of {this_node}", fields)
    return [_blocker(view, phase, wanted) or _Obstacle(behind)]


def _failed(view: KeeperInputs, handover: Handover, *obstacles: _Obstacle) -> HandoverProgress:
    causes = (x.naming(view.node) if isinstance(x, Text) else x for x, _ in obstacles)
    return HandoverProgress(
        done=handover.request,
        failure="; ".join(one.text for one in obstacles),
        cause="; ".join(causes),
        remedy="; ".join(dict.fromkeys(one.remedy for one in obstacles if one.remedy)),
    )


# --- queries


def is_acting(state: KeeperState) -> bool:
    return state.running is not None and isinstance(state.running.action, ShutDown | RestartPrimary)


def is_down(state: KeeperState) -> bool:
    return state.view.poll.is_shut_down and not is_acting(state)


def due_action(state: KeeperState) -> Action | None:
    view, phase = state.view, state.phase
    if isinstance(phase, Resuming):
        return RestartPrimary(phase.epoch) if is_down(state) else None
    if not isinstance(phase, Comparing) or not _can_shut_down(view):
        return None
    handover = phase.handover
    if handover.result.failure or _is_refused_as_hung(state):
        return None
    if view.cluster.must and _is_last_automatic(view):
        return None if handover.result.done else ReleaseServer(phase.epoch)
    if (handover.is_position_current and _successors(view, phase)) or _must_proceed(state, phase):
        is_full = view.poll.disk.space is Space.FULL
        return ShutDown(phase.epoch, None if is_full else view.config.drain_ms)
    return None


def _can_shut_down(view: KeeperInputs) -> bool:
    """Return True if the primary responds. A shutdown needs only a signal, not a login."""
    return view.poll.role in (ServerRole.PRIMARY, ServerRole.REFUSING)


def _is_last_automatic(view: KeeperInputs) -> bool:
    """Return True if every other node with a server is reachable and has failover off."""
    others = [view.payloads.get(name) for name in view.config.members if name != view.node]
    return bool(others) and all(payload is not None and payload.is_manual for payload in others)


def is_excused(state: KeeperState) -> bool:
    """Return True if the server is down for a switchover, which must not count as a failure."""
    view, phase = state.view, state.phase
    since_ms: int | None = None
    if isinstance(phase, ShuttingDown | AwaitingSuccessor):
        since_ms = phase.handover.since_ms
    elif isinstance(phase, Resuming):
        since_ms = phase.since_ms
    elif isinstance(phase, Chosen | Committed):
        since_ms = phase.promotion.resumed_ms
    if since_ms is None or view.poll.disk.is_hung or state.polls.is_evicted:
        return False
    # A postmaster that has begun its shutdown is not queried, so a slow one is not taken for hung.
    is_hung = view.poll.unanswered is not None and view.has_lasted(state.hang.due_ms(view), 0)
    if is_hung and not view.cluster.paused:
        return False
    is_in_time = not view.has_lasted(since_ms, RESUME_MS)
    if is_acting(state) or view.poll.is_shut_down:
        return view.handover_request is not None or is_in_time
    return view.poll.role in (ServerRole.STARTING, ServerRole.STANDBY) and is_in_time


def published_position(state: KeeperState) -> WalPosition | None:
    """Return the position that the coordinator requires, or that this standby has reached."""
    view, phase, record = state.view, state.phase, state.view.stored.record
    if record is None or not view.config.is_automatic:
        return None
    if isinstance(phase, HandingOver) and view.handover_request is not None:
        is_final = isinstance(phase, AwaitingSuccessor)
        return WalPosition(record.timeline, _required_position(view, phase), is_final)
    server, payload = view.server, view.coordinator_payload
    if payload is None or payload.wal_position is None or payload.record != record:
        return None
    if not view.is_standby or view.is_fork:
        return None
    if list_effect.is_awaited_by_standby(view) and not payload.wal_position.is_final:
        return WalPosition(server.timeline, 0)
    # Before the shutdown the replay position counts, so that a slow standby is refused in time.
    # Afterwards it is enough to have received the WAL.
    backlog = 0 if payload.wal_position.is_final else server.backlog
    return WalPosition(server.timeline, server.position - backlog)


def progress(state: KeeperState) -> HandoverProgress:
    """Return the state of a switchover, and whether the local standby could take over in one."""
    view, phase, record = state.view, state.phase, state.view.stored.record
    if record is None or not view.config.is_automatic:
        return HandoverProgress()
    # A primary that is overruled has no successor to wait for. The guardian kills it.
    if state.is_held or view.declared_peer is not None or state.pair.must_stop:
        return HandoverProgress()
    if view.has_claimed:
        result = phase.handover.result if isinstance(phase, HandingOver) else HandoverProgress()
        may_serve = view.is_primary or not state.polls.has_concluded
        return result._replace(is_needed=may_serve or is_excused(state))
    is_following = record.node == view.cluster.coordinator != view.node
    is_fit = view.is_standby_on(record) and disks.blocker(view) is None
    return HandoverProgress(can_succeed=is_following and is_fit)
