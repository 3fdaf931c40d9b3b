"""Derives the next state of one service from an event. `planner` decides which jobs begin."""

from dataclasses import replace
from types import UnionType
from typing import Final, assert_never

from watchdog.observation import Unknown
from watchdog.resources.services.rules import events, phases, transitions
from watchdog.resources.services.rules.drbd_state import DrbdState
from watchdog.resources.services.rules.events import Signal
from watchdog.resources.services.rules.health import Vitals
from watchdog.resources.services.rules.state import (
    RETRY_MS,
    AgentJob,
    AgentVerdict,
    DataStamp,
    Failures,
    OutsideRestart,
    PeerDisks,
    ServerReading,
    ServiceState,
    Verb,
)

FIRST_PAUSE_MS: Final = 10_000
"""How long a service stays stopped after too many restarts, if no other node can take over. The
delay doubles each time."""
DOUBLINGS_MAX: Final = 6
STRAY_PROBE_MS: Final = (5_000, 30_000)
"""The shortest and the longest interval for checking that nobody has started a stopped service.
Within these limits, the interval is three times that of the service's monitor."""
URGENT_PAUSE_MS: Final = (5_000, 30_000)
"""The first and the longest delay of `Failures.urgent_retry_ms`."""
PERMITTED: Final[dict[Verb, type | UnionType]] = {
    "start": phases.Starting,
    "promote": phases.Promoting,
    "demote": phases.Demoting,
    "stop": phases.Stopping | phases.StopFailed,
    "follow": phases.Running,
    "monitor": phases.Unprobed
    | phases.Stopped
    | phases.Running
    | phases.Promoted
    | phases.Unmanaged,
}
"""The only phases in which each job may run."""


def step(state: ServiceState, event: events.Event) -> ServiceState:
    new = _with_event(state, event)
    transitions.check(transitions.SERVICE, state.phase, new.phase)
    _check_invariants(new)
    return new


def _check_invariants(state: ServiceState) -> None:
    phase, job = state.phase, state.job
    if job is None:
        assert not isinstance(phase, phases.Changing), f"{phase} without its job"
    else:
        assert isinstance(phase, PERMITTED[job.verb]), f"{job.verb} in {phase}"
    if isinstance(phase, phases.Starting | phases.Promoting):
        assert state.epoch or not state.is_active, f"{phase} without a lease"
    if isinstance(phase, phases.Stopped | phases.Running):
        assert state.is_active or not state.epoch, f"{phase} still counts as started by a lease"


def _with_event(state: ServiceState, event: events.Event) -> ServiceState:
    match event:
        case events.OutputCounted(size, now):
            return _with_output(state, size, now)
        case Signal():
            return _with_signal(state, event)
        case AgentJob():
            return _with_job(state, event)
        case events.JobEnded():
            assert state.job is not None, "a result without a job"
            return _with_result(state._replace(job=None), state.job, event)
        case events.Died():
            return _with_death(state, event)
        case events.Reloaded(plan, is_outgoing):
            must_restart = state.must_restart or (is_outgoing and state.status != "stopped")
            due = {x: ms for x, ms in state.due_ms.items() if x in plan.monitors}
            return state._replace(
                plan=plan, due_ms=due, is_outgoing=is_outgoing, must_restart=must_restart
            )
        case _:
            return _with_observation(state, event)


def _with_observation(state: ServiceState, event: events.Observation) -> ServiceState:
    match event:
        case OutsideRestart():
            return state._replace(outside=event)
        case AgentVerdict():
            return state._replace(agent=event)
        case PeerDisks():
            return state._replace(peer_disks=event)
        case DrbdState():
            return state._replace(drbd=event)
        case ServerReading():
            return state._replace(reading=event)
        case Vitals():
            return state._replace(vitals=event)
        case DataStamp() | Unknown():
            return state._replace(stamp=event)
        case events.Explained(why, action):
            return state._replace(why=why, failed_action=action)
        case events.ProbeRequested(token):
            return state._replace(probe_request=token)
        case events.PartnersFound(names):
            return state._replace(partners=names)
        case events.ServerIdentified(is_measured):
            return state._replace(lacks_position=not is_measured)
        case events.SettingsRead(unsafe):
            return state._replace(unsafe_settings=unsafe)
        case events.StopLimited(limit_ms):
            return state._replace(kill_after_ms=limit_ms)
        case _:
            assert_never(event)


def _with_signal(state: ServiceState, signal: Signal) -> ServiceState:
    phase, failed = state.phase, phases.Failed()
    is_stuck = isinstance(phase, phases.StopFailed)
    match signal:
        case Signal.LEASE_ENDED:
            return state._replace(job=None, epoch=0, phase=phase if is_stuck else failed)
        case Signal.PAUSE_ENDED:
            return state._replace(job=None, phase=failed)
        case Signal.JOB_CANCELLED:  # an action may have done any part of its work
            return state._replace(job=None, phase=failed if state.is_changing else phase)
        case Signal.MONITOR_DUE:
            return state._replace(due_ms={**state.due_ms, state.plan.monitors[0]: 0})
        case Signal.SOURCE_LOST:
            assert isinstance(phase, phases.Running), f"{phase} has no source"
            job = None if state.is_notifying else state.job
            return state._replace(job=job, phase=replace(phase, followed=""))
        case Signal.ADOPTION_ENDED:
            if state.found_ms is not None:
                state = state._replace(phase=phases.Unprobed(), confirmed_probe="")
            return state._replace(may_adopt=False)
        case Signal.RESTART_ORDERED:
            return state._replace(must_restart=state.status not in ("stopped", "unknown"))
        case Signal.RESET_ORDERED:
            if isinstance(phase, phases.Running | phases.StopFailed):
                state = state._replace(phase=replace(phase, repeat_ms=0))
            state = state._replace(failures=Failures())
            return state if is_stuck else state._replace(why="", failed_action="")
        case Signal.RETRY_NEEDED:
            return state._replace(failures=state.failures._replace(retry_ms=0))
        case Signal.FAILURE_RESTORED | Signal.PROVED_RELIABLE:
            failures = state.failures._replace(is_remembered=signal is Signal.FAILURE_RESTORED)
            return state._replace(failures=failures)
        case _:
            assert_never(signal)


def _with_job(state: ServiceState, job: AgentJob) -> ServiceState:
    assert not state.is_changing, f"{job.verb} interrupts {state.phase}"
    phase = state.phase
    if job.verb in ("start", "promote"):
        phase = phases.Starting() if job.verb == "start" else phases.Promoting()
        state = state._replace(
            epoch=job.epoch, probe_request=job.probe_request, peer_disks=PeerDisks.UNKNOWN
        )
    elif job.verb == "demote":
        phase = phases.Demoting()
    elif job.verb == "stop" and not isinstance(phase, phases.StopFailed):
        phase = phases.Stopping(state.state)
    elif job.verb == "follow" and isinstance(phase, phases.Running):
        phase = phases.Running(job.leader)
    return state._replace(phase=phase, job=job)


def _with_result(state: ServiceState, job: AgentJob, result: events.JobEnded) -> ServiceState:
    has_failed = result.state in ("failed", "stop_failed")
    if job.verb == "follow":
        retrying = phases.Running(repeat_ms=result.now + RETRY_MS)
        return state._replace(phase=retrying) if has_failed else state
    if job.monitor is not None:
        state = state._replace(
            due_ms={**state.due_ms, job.monitor: result.now + job.monitor.every_ms}
        )
        is_stray = job.is_stray_probe or (state.state, result.state) == ("running", "promoted")
        if is_stray and result.is_paused and not job.probe_request:
            return state  # an administrator may do this during a pause
        state = _monitored(state, result)
    elif job.verb in ("start", "promote"):
        state = _started(state._replace(phase=_reported(state, result)), job, result)
    else:
        state = state._replace(
            phase=_reported(state, result),
            must_restart=state.must_restart and result.state != "stopped",
            why=result.why if has_failed else state.why,
            failed_action=result.failed_action if has_failed else state.failed_action,
        )
    return state if state.is_active else state._replace(epoch=0, confirmed_probe=job.probe_request)


def _reported(state: ServiceState, result: events.JobEnded) -> phases.Phase:
    """Return the phase that `result` stands for."""
    match result.state:
        case "stopped":
            return _stopped(state, result.now, state.found_ms)
        case "running":
            return phases.Running()
        case "promoted":
            return phases.Promoted()
        case "stop_failed":
            return phases.StopFailed(result.now + RETRY_MS)
        case _:
            return phases.Failed()


def _stopped(state: ServiceState, now: int, found_ms: int | None) -> phases.Stopped:
    shortest, longest = STRAY_PROBE_MS
    period_ms = min(max(3 * state.plan.monitors[0].every_ms, shortest), longest)
    return phases.Stopped(now + period_ms, found_ms)


def _monitored(state: ServiceState, result: events.JobEnded) -> ServiceState:
    found, why, now, is_paused, action = result
    if state.is_unmanaged:
        if found == "running":  # an administrator has started it again
            return state._replace(phase=phases.Running(), why="", failed_action="")
        return state if is_paused else state._replace(phase=phases.Failed())
    if state.is_up and found not in (state.state, "promoted"):
        return _with_death(state, events.Died(why, now, is_paused, action))
    if state.epoch and found == "stopped":  # the start of an earlier runner may still go on
        return state._replace(phase=phases.Failed())
    if state.may_adopt and found == "running":
        return state._replace(phase=_stopped(state, now, state.found_ms or now))
    if state.is_complete and now - state.up_ms >= state.plan.restart_within_ms:
        state = state._replace(failures=state.failures._replace(bans=0))
    if not state.is_up or found != state.state:
        state = state._replace(phase=_reported(state, result), up_ms=now)
    if state.is_up and state.is_active and not state.epoch:
        state = state._replace(failures=state.failures._replace(stray_ms=now))
    return state


def _started(state: ServiceState, job: AgentJob, result: events.JobEnded) -> ServiceState:
    if result.state == "failed":
        state = state._replace(why=result.why, failed_action=result.failed_action)
        return _banned(state, result.now, state.plan.failed_for_ms)
    if state.is_complete:
        state = state._replace(failures=state.failures._replace(banned_until_ms=0))
    return state._replace(
        starts=state.starts + (job.verb == "start"),
        up_ms=result.now,
        due_ms={monitor: result.now + monitor.every_ms for monitor in state.plan.monitors},
    )


def _with_death(state: ServiceState, event: events.Died) -> ServiceState:
    plan, failures, now = state.plan, state.failures, event.now
    state = state._replace(
        job=None, why=event.why, failed_action=event.failed_action, phase=phases.Failed()
    )
    if event.is_paused:
        return state._replace(phase=phases.Unmanaged())
    recent = [then for then in failures.restarts_ms if now - then < plan.restart_within_ms]
    if len(recent) >= plan.restarts:
        return _banned(state, now, min(FIRST_PAUSE_MS, plan.failed_for_ms))
    failures = failures._replace(total=failures.total + 1, restarts_ms=(*recent, now))
    return state._replace(failures=failures)


def _banned(state: ServiceState, now: int, pause_ms: int) -> ServiceState:
    doublings = min(state.failures.bans, DOUBLINGS_MAX)
    failures = state.failures._replace(
        total=state.failures.total + 1,
        restarts_ms=(),
        bans=state.failures.bans + 1,
        banned_until_ms=now + (state.plan.failed_for_ms << doublings),
        retry_ms=now + (pause_ms << doublings),
        is_remembered=True,
        urgent_retry_ms=now + min(URGENT_PAUSE_MS[0] << doublings, URGENT_PAUSE_MS[1]),
    )
    return state._replace(failures=failures)


def _with_output(state: ServiceState, size: int | None, now: int) -> ServiceState:
    """A counter that never moves proves nothing: it may be a wrapper's."""
    if size != state.bytes_written:
        is_known = size is not None and state.bytes_written is not None
        state = state._replace(bytes_written=size, wrote_ms=now if is_known else None)
    return state
