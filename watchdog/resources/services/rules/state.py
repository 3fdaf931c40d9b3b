"""The state of one service on this node: its role, failures, monitors and replication position.

An *exclusive* service may be run or promoted only by the coordinator. It is *active* while it runs
or, if it is promotable, while it is promoted. In case of doubt it counts as active. Times are
milliseconds of CLOCK_BOOTTIME.

A replication position has a counter for each *stream*. In MariaDB that is the DOMAIN-SERVER of a
GTID. All servers of a domain share one sequence, but a number that another server has assigned
belongs to another transaction. Redis has one domain, counts bytes, and has a replication ID for the
server.
"""

import operator
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, Literal, NamedTuple

from watchdog.observation import Unknown
from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.services.rules.durability import UnsafeSetting
from watchdog.timing.instant import RestartBudget

# --- replication positions of Redis and MariaDB

Position = Mapping[str, int]
UNREAD_MS: Final = 3_000
"""A primary that writes for this long without answering is monitored at once. If it only sends
errors, like a Redis that is stuck in a script, it then fails while its replicas still count."""
DIVERGED: Final = "its data has another history than that of the primary"
MARKS_MAX: Final = 256


class ReplicationSample(NamedTuple):
    """What a server has reported about its replication. Peers receive it as a list."""

    received: Mapping[str, int] = {}
    """The replication position up to which the server has written or received data."""
    applied: Mapping[str, int] = {}
    is_known: bool = False
    """True if the server has answered the query. If it has not, the positions are empty."""
    why: str = ""
    """Why the server has not answered, or what holds up its replication."""
    is_receiving: bool = False
    """Redis has its link to a primary, or MariaDB runs its I/O thread."""
    has_relay_log: bool = False
    """MariaDB is read-only, and still replicates or has transactions to apply."""
    is_final: bool = False
    """True if there was no primary when the position was read. Only such positions are compared
    between replicas, because a primary would keep advancing them."""
    is_stopped: bool = False
    """MariaDB's SQL thread does not run."""
    lag: int = 0
    lag_s: int = 0
    is_diverged: bool = False
    """True if the server's history differs from that of its primary. `lag` is then not a meaningful
    amount."""
    is_empty: bool = False
    """True if Redis has no keys, or MariaDB has only its system tables."""
    tables: int = 0
    """The number of MariaDB's tables, without its system tables."""
    is_detached: bool = False
    """MariaDB is read-only, and has no connection to a primary."""
    has_uncounted: bool = False
    """MariaDB has transactions to apply that are not in `received`, as it does not use GTIDs."""
    is_volatile: bool = False
    """Redis has no append-only file, so it restarts from its last snapshot."""
    is_rewriting: bool = False
    """Redis is writing a new append-only file. After a full copy, the old one has other data."""
    skipped_id: int = 0
    """Its `server_id`, if it skips replicated transactions that have it: MariaDB before 10.6."""
    own_logged: int = 0
    """How far its binary log has those transactions; see `written_by`."""
    checksum: str = ""
    """Before the first promotion: a digest of MariaDB's position, then a space and one of its rows
    once they have been read."""

    def has_rows_of(self, other: "ReplicationSample") -> bool:
        """Unlike the replication ID of Redis, a GTID proves no common origin of the data."""
        return not other.tables or (" " in self.checksum and self.checksum == other.checksum)

    @property
    def backlog(self) -> int:
        """How much the server has received, but not applied."""
        return missing(self.received, self.applied) or int(self.has_uncounted)

    def skips_part_of(self, source: "ReplicationSample") -> bool:
        """Return True if the server has lost its own transactions, and will not fetch them."""
        return written_by(self.skipped_id, source.applied) > self.own_logged

    def lacks(self, position: Position) -> int:
        """Return how much of `position` the server has not even received."""
        return missing(position, merged(self.applied, self.received))


class FileExtent(NamedTuple):
    """How far the files of a server have been written. 0 means unknown or not applicable."""

    log_number: int = 0
    log_size: int = 0
    snapshot_s: int = 0
    """When the snapshot was made, according to its header."""

    def is_before(self, other: "FileExtent") -> bool:
        if self.log_number:
            return (self.log_number, self.log_size) < (other.log_number, other.log_size)
        return 0 < self.snapshot_s < other.snapshot_s


class DataStamp(NamedTuple):
    """What a data directory records about its data; see `evidence`. Serial 0 means no stamp."""

    serial: int = 0
    generation: int = 0
    is_source: bool = False
    extent: FileExtent = FileExtent()
    is_foreign: bool = False
    """The data may differ from that of the first primary, and replication cannot correct that."""


def written_by(server_id: int, position: Position) -> int:
    return sum(n for key, n in position.items() if server_id and key.endswith(f"-{server_id}"))


def merged(*positions: Position) -> dict[str, int]:
    return {key: max(x.get(key, 0) for x in positions) for one in positions for key in one}


def missing(wanted: Position, present: Position) -> int:
    """Return how many bytes or transactions of `wanted` are not in `present`."""
    absent = {key: count for key, count in wanted.items() if present.get(key, 0) < count}
    ends = _ends(present)
    return sum(max(1, end - ends.get(domain, 0)) for domain, end in _ends(absent).items())


def has_diverged(source: Position, present: Position, *, is_redis: bool) -> bool:
    """Return True if a replica at `present` has another history than its primary at `source`.

    A Redis replica has diverged if it lacks the replication ID of its primary. A MariaDB replica
    has diverged if it has reached the primary's sequence number with transactions of another
    server.
    """
    if is_redis:
        return not source.keys() <= present.keys()
    ends = _ends(present)
    return any(
        present.get(key, 0) < count <= ends.get(key.partition("-")[0], 0)
        for key, count in source.items()
    )


def has_all_of(one: ReplicationSample, other: ReplicationSample) -> bool:
    """Return True if `one` has the history of `other`, and at least as many tables."""
    shares_history = other.received.keys() <= {*one.applied, *one.received}
    has_tables = one.tables >= other.tables and one.is_empty <= other.is_empty
    return one.is_known and shares_history and has_tables and not one.lacks(other.received)


def total(position: Position) -> int:
    return sum(_ends(position).values())


def is_ahead(one: ReplicationSample, other: ReplicationSample) -> bool:
    """Return True if `one` has received more than `other` from a primary that is gone."""
    is_comparable = all(x.is_known and x.is_final for x in (one, other))
    ours, theirs = (total(merged(x.applied, x.received)) for x in (one, other))
    return is_comparable and ours > theirs and other.lacks(one.received) > 0


def _ends(position: Position) -> dict[str, int]:
    """Return the highest counter in `position` for each replication domain."""
    return {
        key.partition("-")[0]: position[key] for key in sorted(position, key=position.__getitem__)
    }


class LagMeter:
    """Measures how far a replica lags behind its primary, in amount of data and in seconds.

    The replica is compared with positions that the primary had *before* the replica was sampled. So
    the time between the two readings never appears as lag, and the result is a lower bound.
    """

    def __init__(self) -> None:
        self._marks: list[tuple[int, Position]] = []
        """The positions that the replica has not applied, each with when it became known."""

    def measure(self, sample: ReplicationSample, source: Position, now: int) -> ReplicationSample:
        wanted = merged(source, sample.received)
        lag = missing(wanted, sample.applied)
        marks = self._marks[:: 1 + len(self._marks) // MARKS_MAX]
        self._marks = [x for x in (*marks, (now, wanted)) if lag and missing(x[1], sample.applied)]
        return sample._replace(lag=lag, lag_s=(now - self._marks[0][0]) // 1000 if lag else 0)


# --- the state of a service

State = Literal["unknown", "stopped", "running", "promoted", "failed", "stop_failed"]
Verb = Literal["monitor", "start", "stop", "promote", "demote", "follow"]
TRANSITIONS: Final = {
    "start": "starting",
    "stop": "stopping",
    "promote": "promoting",
    "demote": "demoting",
}
RETRY_MS: Final = 5_000
"""Delay before a failed stop or notification is retried."""
FIRST_PAUSE_MS: Final = 10_000
"""How long a service stays stopped after too many restarts, if no other node can take over. The
delay doubles each time."""
DOUBLINGS_MAX: Final = 6
STRAY_PROBE_MS: Final = (5_000, 30_000)
"""The shortest and the longest interval for checking that nobody has started a stopped service.
Within these limits, the interval is three times that of the service's monitor."""


@dataclass(frozen=True, slots=True, eq=False)
class AgentJob:
    verb: Verb
    epoch: int = 0
    """The coordinator term (epoch) whose lease permits this action; 0 if it needs no lease."""
    monitor: MonitorPlan | None = None
    leader: str = ""
    """The node with the promoted instance, from which a `follow` job makes this one replicate."""
    probe_request: str = ""
    """The token of the coordinator's request to confirm that the service is not active here, as of
    the start of this job. The job's result answers only that request."""
    suspicion: str | None = None
    """Unless this is None, a `monitor` job first checks whether someone else is restarting the
    service. If nobody is, the service fails with this text as the reason. An empty text leaves the
    verdict to the agent's monitor."""
    is_stray_probe: bool = False
    """For `monitor`: a routine check that a stopped service has not been started by someone."""
    kill_after_ms: int | None = None
    """For `stop`: how long the agent may try before the server is killed; None: its timeout."""


class ServiceState:
    """The state of one service on this node.

    `epoch` is the epoch in which an earlier process started or promoted the service; 0 if none did.
    """

    def __init__(self, plan: ServicePlan, epoch: int = 0) -> None:
        self.plan = plan
        self.state: State = "unknown"
        self.job: AgentJob | None = None
        """The agent action that should be running now. Changing this cancels the previous
        action."""
        self.epoch = epoch
        self.partners: list[str] = []
        """The services that start and stop together with this one; see `unit_order`."""
        self.starts = 0
        self.fail_count = 0
        self.why = ""
        self.probe_request = self.confirmed_probe = ""
        self.followed = ""
        self.score: int | None = None
        """This node's promotion score; None if the agent has set none, or has deleted it."""
        self.promotion_wait = ""
        """Why a promotion must wait for the final promotion scores; "" once they are known."""
        self.notify_wait = ""
        """The unfinished notification that a promotion here must wait for; "" if there is none."""
        self.replication = ReplicationSample()
        self.is_measured = bool(plan.lag_unit)
        """The server has a position that can be read. Oracle's MySQL turns out not to."""
        self.stamp: DataStamp | Unknown | None = None
        """The stamp of the running server's data; None if none is kept for this service."""
        self.unsafe_settings: list[UnsafeSetting] = []
        self.sampled_ms = 0
        """The time at which the server's replication position was last read."""
        self.wrote_ms: int | None = None
        """When the server's process was last found to have written anything; None if unknown."""
        self._bytes_written: int | None = None
        self._unread_ms: int | None = None
        self.broken_ms: int | None = None
        """The time since which replication has been broken: the server does not answer, has stopped
        applying writes, or has diverged. It is None while replication works."""
        self.acknowledged: dict[str, Position] = {}
        """The positions of the replicas according to this server, by address."""
        self.must_block = self.is_blocked = False
        """`must_block`: a handover needs the server's writes blocked. `is_blocked`: they were
        blocked when `replication` was read."""
        self.kill_after_ms: int | None = None
        """Limits the next stop, because the last job has found that the primary is stuck."""
        self.must_restart = False
        self.outside = ""
        """The status message while quorumdog waits for someone else's restart of the service; "" at
        other times."""
        self.wants_start = False
        """A restart outside quorumdog has left the service down, and its current job will start
        it."""
        self.is_outgoing = False
        """A reload has removed or replaced `plan`, so the service must stop and not start again."""
        self.may_adopt = False
        """A reload has added the service. If it is already running, it is left running, and counts
        as stopped until its regular start."""
        self.found_ms: int | None = None
        """When a service that a reload has added was found already running; None if it was not."""
        self.is_unmanaged = False
        """The service failed while the cluster was paused, and is not recovered yet."""
        self.stray_ms: int | None = None
        """When the service was found active here although quorumdog had not started it."""
        self.stray_probe_ms = 0
        """When the service is next probed, if it is then stopped."""
        self.banned_until_ms = 0
        """Until this time, another node is preferred as coordinator."""
        self.has_failed = False
        """True if the service has failed to start or has died too often on this node, and has not
        run reliably on any node since."""
        self.retry_ms = 0
        """Until this time, the service is not started on this node."""
        self.repeat_ms = 0
        self._restarts = RestartBudget[int](plan.restarts, plan.restart_within_ms, operator.sub)
        self._bans = 0
        self._up_ms = 0
        self._due = dict.fromkeys(plan.monitors, 0)

    @property
    def is_exclusive(self) -> bool:
        """True if only the coordinator may run the service, or promote it."""
        return self.plan.where != "everywhere"

    @property
    def is_up(self) -> bool:
        return self.state in ("running", "promoted")

    @property
    def is_complete(self) -> bool:
        """True if the service is in its target state on a coordinator: running or promoted."""
        return self.status == ("promoted" if self.plan.where == "promoted" else "running")

    @property
    def is_active(self) -> bool:
        """True if the service may be running or promoted here, and so must not be elsewhere."""
        if self.plan.where == "promoted":
            return self.status not in ("stopped", "starting", "running")
        return self.is_exclusive and self.status != "stopped"

    @property
    def can_adopt(self) -> bool:
        """True if an instance that somebody else starts here may take the place of ours.

        A promotable service would come back in the wrong role, and possibly with older data.
        """
        return not self.is_exclusive or (self.plan.where == "coordinator" and self.epoch != 0)

    @property
    def must_finish(self) -> bool:
        """True while a promotion may not be cancelled: no replica has copied the best data yet."""
        return self.status == "promoting" and self.is_measured

    @property
    def has_foreign_data(self) -> bool:
        return isinstance(self.stamp, DataStamp) and self.stamp.is_foreign

    @property
    def is_in_doubt(self) -> bool:
        """True while the service may be down, although no failure has been recorded."""
        return bool(self.outside) or (self.job is not None and self.job.suspicion is not None)

    @property
    def is_changing(self) -> bool:
        return self.job is not None and self.job.verb in TRANSITIONS

    @property
    def status(self) -> str:
        """The state shown to peers and operators, including transitions such as `starting`."""
        if self.job is None or self.state == "stop_failed":
            return self.state
        return TRANSITIONS.get(self.job.verb, self.state)

    @property
    def next_monitor(self) -> tuple[int, MonitorPlan]:
        """The time and the settings of the next monitor that is due."""
        return min((due, monitor) for monitor, due in self._due.items())

    def redefine(self, plan: ServicePlan) -> None:
        """Switch to settings that need no restart. A changed monitor is due at once."""
        self.plan = plan
        self._restarts.limit, self._restarts.window = plan.restarts, plan.restart_within_ms
        self._due = {monitor: self._due.get(monitor, 0) for monitor in plan.monitors}

    def count_output(self, bytes_written: int | None, now: int) -> None:
        """Update `wrote_ms`. A counter that never moves proves nothing: it may be a wrapper's."""
        if bytes_written is None or self._bytes_written is None:
            self.wrote_ms = None
        elif bytes_written != self._bytes_written:
            self.wrote_ms = now
        self._bytes_written = bytes_written
        if self.status != "promoted" or self.replication.is_known:
            self._unread_ms = None
        elif self._unread_ms is None and self.wrote_ms == now:
            self._unread_ms = now
        elif self._unread_ms and now - self._unread_ms >= UNREAD_MS:
            self._unread_ms = None
            self.monitor_now()

    def monitor_now(self) -> None:
        self._due[self.plan.monitors[0]] = 0

    def suspect(self, why: str) -> None:
        """Schedule a monitor job that first checks for a restart outside quorumdog.

        If nobody is restarting the service, it fails for the reason `why`. If `why` is empty, the
        agent's monitor decides instead.
        """
        self.job = AgentJob("monitor", monitor=self.plan.monitors[0], suspicion=why)

    def interrupt(self) -> None:
        """Cancel the current job. The service then counts as failed until it is stopped."""
        self.job, self.is_unmanaged, self.epoch = None, False, 0
        if self.state != "stop_failed":
            self.state = "failed"

    def reset(self) -> None:
        """Clear the fail count, the ban and the backoff."""
        self.fail_count = self._bans = self.banned_until_ms = self.retry_ms = self.repeat_ms = 0
        self._restarts.spent, self.stray_ms, self.has_failed = [], None, False
        if self.state != "stop_failed":
            self.why = ""

    def ended(self, state: State, why: str, now: int, *, is_paused: bool) -> None:
        """Record that the current job has finished, and has left the service in `state`."""
        job, self.job = self.job, None
        assert job is not None, "a result without a job"
        if job.verb == "follow":
            if state == "failed":
                self.followed, self.repeat_ms = "", now + RETRY_MS
            return
        shortest, longest = STRAY_PROBE_MS
        self.stray_probe_ms = now + min(max(3 * self.plan.monitors[0].every_ms, shortest), longest)
        if job.monitor is not None:
            if job.monitor in self._due:  # a reload may have replaced it
                self._due[job.monitor] = now + job.monitor.every_ms
            if self.may_adopt and state == "running":
                state, self.found_ms = "stopped", self.found_ms or now
            is_stray = job.is_stray_probe or (self.state, state) == ("running", "promoted")
            if is_stray and is_paused and not self.epoch and not job.probe_request:
                return  # an administrator may do this during a pause
            self._monitored(state, why, now, is_paused=is_paused)
        elif job.verb in ("start", "promote"):
            self._on_started(job, state, why, now)
        else:
            self.state, self.followed = state, ""
            self.must_restart &= state != "stopped"
            if state in ("failed", "stop_failed"):
                self.why, self.repeat_ms = why, now + RETRY_MS
        if not self.is_active:
            self.epoch, self.confirmed_probe = 0, job.probe_request

    def died(self, why: str, now: int, *, is_paused: bool) -> None:
        """Record a failure of the running service; ban it if it has used up its restarts."""
        self.job, self.state, self.why, self.is_unmanaged = None, "failed", why, is_paused
        if is_paused:
            return
        self.fail_count += 1
        if not self._restarts.spend(now):
            self._ban(now, min(FIRST_PAUSE_MS, self.plan.failed_for_ms))

    def _monitored(self, state: State, why: str, now: int, *, is_paused: bool) -> None:
        if self.is_unmanaged and self.can_adopt:  # an administrator may have started it again
            self.is_unmanaged = is_paused and state != "running"
            if state == "running":
                self.state, self.why = state, ""
            return
        if self.is_up and state not in (self.state, "promoted"):
            self.died(why, now, is_paused=is_paused)
            return
        if self.is_complete and now - self._up_ms >= self.plan.restart_within_ms:
            self._bans = 0
        is_first, self.state = self.state == "unknown", state
        if is_first:
            self._up_ms = now
        if self.epoch and state == "stopped":
            self.state = "failed"  # the start of an earlier runner may still be in progress
        if self.is_up and self.is_active and not self.epoch:
            self.stray_ms = now

    def _on_started(self, job: AgentJob, state: State, why: str, now: int) -> None:
        self.state = state
        if state == "failed":
            self.fail_count += 1
            self.why = why
            self._ban(now, self.plan.failed_for_ms)
            return
        self.starts += job.verb == "start"
        self._up_ms, self.repeat_ms = now, 0
        self._due = {monitor: now + monitor.every_ms for monitor in self._due}
        if self.is_complete:
            self.banned_until_ms = 0

    def _ban(self, now: int, pause_ms: int) -> None:
        doublings = min(self._bans, DOUBLINGS_MAX)
        self.banned_until_ms = now + (self.plan.failed_for_ms << doublings)
        self.retry_ms = now + (pause_ms << doublings)
        self._bans += 1
        self.has_failed = True
        self._restarts.spent = []
