"""Judges a running Redis or MariaDB by whether it serves, with any agent.

A server is given up only if that can help. The load of a busy one would follow the VIPs, and a
replica that shares a stall could not serve either. No time here is evidence about data: the
promotion that follows applies all its usual guards.
"""

from collections.abc import Collection, Mapping
from enum import Enum, auto
from typing import Final, NamedTuple

from watchdog.plan.services import CATCH_UP_MS, ServicePlan
from watchdog.resources.services.rules.health import CONFIRM_MS, Health, Verdict, Vitals
from watchdog.resources.services.rules.payload import RunnerInputs, ServicesPayload
from watchdog.resources.services.rules.rank import STALL_MS, Instance
from watchdog.resources.services.rules.state import AgentJob, ServiceState

NOTICE_MAX_MS: Final = 5_000
REPLICA_HANG_MS: Final = 30_000
"""Unless writes wait for it. A restart can lose the last writes of a primary that has failed."""
POSTPONED_MAX_MS: Final = 300_000
"""A deadlocked server can look busy, and servers that all hang may need a restart."""
DEADLOCK_MS: Final = 5_000
"""A healthy server shows the same thread states for a moment when a replica reconnects."""
DEADLOCK_WITH_FALLBACK_MS: Final = 15_000
"""The fallback goes first, because it ends the deadlock without a restart."""
HANDOVER_MS: Final = CONFIRM_MS + CATCH_UP_MS - 1_000
"""Commits that wait for disk space keep MariaDB from blocking its writes. It is killed before that
cancels the handover."""


class Findings(NamedTuple):
    answer: Health = Health.UNKNOWN
    """The result of the last question."""
    unanswered_ms: int = 0
    """For how long the present question has waited."""
    disk_wait_ms: int = 0
    """For how long a test write has waited, while no other write or commit has completed."""
    is_disk_unwritable: bool = False
    is_working: bool = False
    """The server's process uses a CPU, waits for one, or completes disk I/O."""
    is_logged: bool = False
    """The server writes each change to disk, so its memory is not the only copy."""
    answer_age_ms: int = 0


class Others(NamedTuple):
    """What the servers on the other nodes could do."""

    has_copy: bool = False
    has_successor: bool = False
    """A complete replica is fit, and its node may lead."""
    has_every_write: bool = False
    """Such a replica has received all that this server is known to have sent."""
    are_stalled: bool = False
    """Some hang too, and none could take over."""
    awaits_replica: bool = False
    """The primary holds or refuses writes until a replica confirms them."""
    are_absent: bool = False


def notice_ms(plan: ServicePlan) -> int:
    """Return when a wait counts as a symptom: in time for a primary to learn of a shared stall."""
    return min(plan.hang_timeout_ms // 3, NOTICE_MAX_MS) or NOTICE_MAX_MS


def is_occupied(service: ServiceState) -> bool:
    """Return True if a built-in agent may hold the kept connection, so that another is needed."""
    verb = service.job.verb if service.job else ""
    return service.plan.is_builtin and verb in ("promote", "demote", "follow")


def health_in(sent: ServicesPayload, name: str) -> Health:
    return next((x for x in Health if x.value == sent.health.get(name)), Health.UNKNOWN)


def others_of(
    service: ServiceState,
    instances: Mapping[str, Instance],
    election: RunnerInputs,
    successors: Collection[str],
) -> Others:
    name, sent = service.plan.name, service.reading.sent
    healths = {x.name: health_in(x.payload, name) for x in election.peers if x.payload}
    copies = (instances[x] for x in healths if x in instances and not healths[x].is_hung)
    samples = (instances[x].sample for x in successors)
    return Others(
        any(x.rank.is_live and not x.rank.is_syncing for x in copies),
        bool(successors),
        sent.is_known and any(x and x.is_known and not x.lacks(sent.received) for x in samples),
        not successors and any(x.is_hung for x in healths.values()),
        Health.AWAITS_REPLICA in healths.values(),
        len(instances) == 1 < len(election.servers),
    )


def judged(
    service: ServiceState, found: Findings, others: Others, now: int, *, is_paused: bool
) -> Vitals:
    """Return the next vitals of a server that is up. Call this several times a second."""
    old, health = service.vitals, health_of(service, found)
    if not health.is_symptom:
        return Vitals(health)
    waited_ms = notice_ms(service.plan) if health.is_hung else 0
    passed_ms = now - old.judged_ms
    is_same = health is old.health or (health.is_hung and old.health.is_hung)
    began_ms = old.began_ms if old.health.is_symptom else now - waited_ms
    lasted_ms = old.lasted_ms + min(passed_ms, STALL_MS) if old.health.is_symptom else 0
    stays_unfit = health.is_unfit and old.health.is_unfit
    unfit_ms = old.unfit_ms + min(passed_ms, STALL_MS) if stays_unfit else 0
    verdict = Verdict.PAUSED if is_paused else _verdict(service, health, found, others)
    counted_ms = waited_ms
    if verdict is not Verdict.COUNTING:
        counted_ms = 0  # a shared stall may end on a replica first
    elif is_same:  # the server may have shared a stall of this process
        counted_ms = old.counted_ms + min(passed_ms, STALL_MS // 2)
        verdict = _when_due(service, health, counted_ms, found, others)
    return Vitals(health, verdict, began_ms, lasted_ms, counted_ms, now, unfit_ms)


def health_of(service: ServiceState, found: Findings) -> Health:
    """A Redis primary speaks for itself: it can go on serving beside a full or a stalled disk."""
    limit_ms = notice_ms(service.plan)
    needs_disk = found.is_logged and not (service.plan.is_redis and service.state == "promoted")
    is_silent = found.answer is Health.SILENT or found.unanswered_ms >= limit_ms
    if found.disk_wait_ms >= limit_ms and (needs_disk or is_silent):
        return Health.DISK_HUNG
    if is_silent:
        return Health.SILENT
    is_full = found.is_disk_unwritable and found.answer is not Health.NOT_LISTENING
    return Health.CANNOT_PERSIST if is_full and needs_disk else found.answer


def _verdict(service: ServiceState, health: Health, found: Findings, others: Others) -> Verdict:
    """Return the first reason to keep the server, or COUNTING."""
    is_replaceable = service.state == "promoted" and others.has_successor
    may_wait = service.vitals.unfit_ms < POSTPONED_MAX_MS
    if health is Health.DEADLOCKED:
        return Verdict.COUNTING
    if not (health.is_hung or health is Health.CANNOT_PERSIST):
        return Verdict.MOVE_IS_FUTILE
    is_unobserved = service.is_changing and not is_occupied(service)
    if health.is_hung and (is_unobserved or not service.plan.hang_timeout_ms):
        return Verdict.AGENT_DECIDES
    if health is not Health.SILENT:  # a restart cures no disk
        return Verdict.COUNTING if is_replaceable else Verdict.NO_SUCCESSOR
    if found.is_working and may_wait:
        return Verdict.OVERLOADED
    if others.are_stalled and may_wait:
        return Verdict.SHARED_STALL
    # A restart discards MariaDB's relay log, which may have the last commits of a lost primary.
    needs_relay_log = others.are_absent and not (service.plan.is_redis or service.is_active)
    is_saved = found.is_logged and not needs_relay_log
    return Verdict.COUNTING if is_saved or others.has_copy else Verdict.ONLY_COPY


def _when_due(
    service: ServiceState, health: Health, counted_ms: int, found: Findings, others: Others
) -> Verdict:
    if health.is_hung:
        is_needed = service.is_active or others.awaits_replica
        least_ms = 0 if is_needed else REPLICA_HANG_MS
        is_due = counted_ms >= max(service.plan.hang_timeout_ms, least_ms)
    elif health is Health.DEADLOCKED:
        limit_ms = DEADLOCK_WITH_FALLBACK_MS if service.plan.synchronous_fallback else DEADLOCK_MS
        seen_ms = counted_ms - found.answer_age_ms  # it may have ended since the last answer
        is_due = seen_ms >= limit_ms and not service.is_changing
    else:
        is_due = counted_ms >= HANDOVER_MS and others.has_every_write and not service.is_changing
    return Verdict.KILL if is_due else Verdict.COUNTING


# --- failed agent actions


class Failure(Enum):
    COUNTS = auto()
    IGNORED = auto()
    RETRIED = auto()


def may_excuse(service: ServiceState, job: AgentJob) -> bool:
    """A server that someone else may have started is stopped, whatever its health."""
    is_ours = service.is_up or (service.state == "unknown" and service.epoch > 0)
    return service.is_measured and is_ours and job.verb in ("monitor", "promote")


def after_failure(
    service: ServiceState,
    job: AgentJob,
    health: Health,
    took_ms: int,
    *,
    is_repeated: bool,
    is_alone: bool = False,
) -> Failure:
    """Decide what a failed job means, given the server's `health` just afterwards.

    `is_repeated`: the previous attempt has also failed, with the same health.
    `is_alone`: no other server is reachable, so only `judged` may give up a silent one.
    """
    plan = service.plan
    if job.verb == "promote":
        may_retry = health.is_busy and took_ms < plan.promote_timeout_ms
        return Failure.RETRIED if may_retry else Failure.COUNTS
    has_timed_out = plan.is_builtin and job.monitor and took_ms >= job.monitor.timeout_ms
    if health is Health.SERVING and has_timed_out and service.is_up:
        health = Health.SILENT  # only `hang_timeout` limits that
    if health is Health.SERVING:  # it may have been busy a moment ago
        return Failure.COUNTS if is_repeated else Failure.RETRIED
    if not service.is_up:
        return Failure.RETRIED if health.is_busy else Failure.COUNTS
    if not health.is_symptom or (health.is_hung and not plan.hang_timeout_ms):
        return Failure.COUNTS
    if job.probe_request in ("", service.confirmed_probe):
        return Failure.IGNORED
    # A promotion waits for proof that this is no primary: a monitor that succeeds, or a stop.
    is_passing = health.is_busy or health is Health.SILENT
    may_wait = took_ms < REPLICA_HANG_MS or (is_alone and service.vitals.health is Health.SILENT)
    return Failure.RETRIED if is_passing and may_wait else Failure.COUNTS
