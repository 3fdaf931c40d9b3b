"""The state of one service on this node: its role, failures, monitors and replication position.

An *exclusive* service may be run or promoted only by the coordinator. It is *active* while it runs
or, if it is promotable, while it is promoted. In case of doubt it counts as active. Times are
milliseconds of CLOCK_BOOTTIME.

A replication position has a counter for each *stream*. In MariaDB that is the DOMAIN-SERVER of a
GTID. All servers of a domain share one sequence, but a number that another server has assigned
belongs to another transaction. Redis has one domain, counts bytes, and has a replication ID for the
server.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, Literal, NamedTuple

from watchdog.observation import Unknown
from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.services.rules import phases
from watchdog.resources.services.rules.blockers import Blocker
from watchdog.resources.services.rules.drbd_state import DrbdState
from watchdog.resources.services.rules.durability import UnsafeSetting
from watchdog.resources.services.rules.health import Vitals

# --- replication positions of Redis and MariaDB

Position = Mapping[str, int]
DIVERGED: Final = "its data has another history than that of the primary"
MARKS_MAX: Final = 256


class Obstacle(NamedTuple):
    """What holds up a server's replication."""

    cause: str = ""
    remedy: str = ""

    @property
    def text(self) -> str:
        return "; ".join(filter(None, self))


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
    confirming: int = -1
    """MariaDB's number of semi-synchronous connections, at most 1 on a replica; -1 if unknown."""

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


class StampCover(NamedTuple):
    """The wall-clock times at which a record covered the writes of Redis; see `last_write`."""

    record: int = 0
    files: int = 0
    """This and `record` are digests."""
    since_ms: int = 0
    """When the files had last been modified."""
    until_ms: int = 0


class DataStamp(NamedTuple):
    """What a data directory records about its data; see `evidence`. Serial 0 means no stamp."""

    serial: int = 0
    generation: int = 0
    is_source: bool = False
    extent: FileExtent = FileExtent()
    is_foreign: bool = False
    """The data may differ from that of the primary, and replication cannot correct that."""
    cover: StampCover = StampCover()
    modified_ms: int = 0
    """When the files of the stopped server were last modified, or 0. This is not stored."""
    joined: int = 0
    """For a MariaDB replica without a rank: the primary's generation when it passed a check."""

    @property
    def as_of(self) -> int:
        """The last generation to whose history the data is known to belong; 0 if none."""
        return max(self.generation, self.joined)


def written_by(server_id: int, position: Position) -> int:
    return sum(n for key, n in position.items() if server_id and key.endswith(f"-{server_id}"))


def merged(*positions: Position) -> dict[str, int]:
    return {key: max(x.get(key, 0) for x in positions) for one in positions for key in one}


def missing(wanted: Position, present: Position) -> int:
    """Return how many bytes or transactions of `wanted` are not in `present`."""
    absent = {key: count for key, count in wanted.items() if present.get(key, 0) < count}
    if not absent:
        return 0
    ends = domain_ends(present)
    return sum(max(1, end - ends.get(domain, 0)) for domain, end in domain_ends(absent).items())


def has_diverged(source: Position, present: Position, *, is_redis: bool) -> bool:
    """Return True if a replica at `present` has another history than its primary at `source`.

    A Redis replica has diverged if it lacks the replication ID of its primary. A MariaDB replica
    has diverged if it has reached the primary's sequence number with transactions of another
    server.
    """
    if is_redis:
        return not source.keys() <= present.keys()
    ends = domain_ends(present)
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
    return sum(domain_ends(position).values())


def is_ahead(one: ReplicationSample, other: ReplicationSample) -> bool:
    """Return True if `one` has received more than `other` from a primary that is gone."""
    is_comparable = all(x.is_known and x.is_final for x in (one, other))
    ours, theirs = (total(merged(x.applied, x.received)) for x in (one, other))
    return is_comparable and ours > theirs and other.lacks(one.received) > 0


def domain_ends(position: Position) -> dict[str, int]:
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
RETRY_MS: Final = 5_000
"""Delay before a failed stop or notification is retried."""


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


class Failures(NamedTuple):
    """What `quorumdog service reset` clears."""

    total: int = 0
    restarts_ms: tuple[int, ...] = ()
    bans: int = 0
    banned_until_ms: int = 0
    """Until this time, another node is preferred as coordinator."""
    retry_ms: int = 0
    """Until this time, the service is not started on this node."""
    is_remembered: bool = False
    """The service was banned here, and has not run reliably on any node since."""
    stray_ms: int | None = None
    """When the service was found active here although quorumdog had not started it."""
    urgent_retry_ms: int = 0
    """Replaces `retry_ms` while the clients of a Redis or MariaDB cannot write without it."""


class LogStart(NamedTuple):
    """Where the GTIDs in the binary log of MariaDB begin; see `gtid_reuse`."""

    origins: tuple[int, ...]
    """When the last consecutive files that no GTID precedes were created, in their order."""
    is_empty: bool
    """The server has logged no GTID."""
    has_own_writes: bool = False
    """It is the author of the last transaction in a domain."""


class ServerReading(NamedTuple):
    sample: ReplicationSample = ReplicationSample()
    sampled_ms: int = 0
    broken_ms: int | None = None
    """Since when the server has not answered, has not applied writes, or has diverged."""
    is_blocked: bool = False
    """The server's writes were blocked for a handover."""
    acknowledged: Mapping[str, Position] = {}
    """The positions of the replicas according to this server, by address."""
    flushed: Position | None = None
    """While the disk of a MariaDB primary fails: its previous position. The last one can include
    commits that wait for that disk, which neither a client nor a replica has seen."""
    script_ms: int | None = None
    """One script has kept Redis from serving, at least from this time until `sampled_ms`."""
    is_tampered: bool = False
    """See `tampering`. It stays set until the instance has lost its rank."""
    reset_in: int = 0
    """The generation in which the GTIDs of this MariaDB primary last decreased (`gtid_reuse`)."""
    log_start: LogStart | None = None
    obstacle: Obstacle | None = None
    """The parts of the sample's `why`, if they are known. They are not sent to the peers."""

    @property
    def sent(self) -> ReplicationSample:
        """The sample of a primary, with the position that its replicas can reach."""
        return self.sample if self.flushed is None else self.sample._replace(received=self.flushed)


class AgentVerdict(NamedTuple):
    score: int | None = None
    """This node's promotion score; None if the agent has set none, or has deleted it."""
    score_wait: Blocker | None = None
    """Why the scores are not final."""
    notify_wait: Blocker | None = None
    """The unfinished notification that a promotion here must wait for."""


class PeerDisks(Enum):
    """What a synchronous primary knows about its replicas; see `exclusion` and `fallback`."""

    UNKNOWN = auto()
    CURRENT = auto()
    OUTDATED = auto()
    """It has asked to write without them."""


class OutsideRestart(NamedTuple):
    waiting: str = ""
    """The status message while quorumdog waits for someone else's restart of the service."""
    wants_start: bool = False
    """That restart has left the service down, and its current job will start it."""


class ServiceState(NamedTuple):
    """A snapshot: a coroutine must fetch it again after each `await`."""

    plan: ServicePlan
    epoch: int = 0
    """The epoch in which this process or an earlier one started or promoted the service, or 0."""
    phase: phases.Phase = phases.Unprobed()
    job: AgentJob | None = None
    """The agent action that should be running now. A change cancels the previous one."""
    due_ms: Mapping[MonitorPlan, int] = {}
    starts: int = 0
    up_ms: int = 0
    why: str = ""
    failed_action: str = ""
    """The action whose error `why` is, or "". It is used only for display in `status`."""
    failures: Failures = Failures()
    probe_request: str = ""
    confirmed_probe: str = ""
    must_restart: bool = False
    is_outgoing: bool = False
    """A reload has removed or replaced `plan`, so the service must stop and not start again."""
    may_adopt: bool = False
    """A reload has added the service. If it is already running, it is left running, and counts as
    stopped until its regular start."""
    # observations
    partners: Sequence[str] = ()
    """The services that start and stop together with this one; see `unit_order`."""
    outside: OutsideRestart = OutsideRestart()
    agent: AgentVerdict = AgentVerdict()
    reading: ServerReading = ServerReading()
    vitals: Vitals = Vitals()
    peer_disks: PeerDisks = PeerDisks.UNKNOWN
    drbd: DrbdState = DrbdState()
    lacks_position: bool = False
    """The server has turned out to be Oracle's MySQL."""
    stamp: DataStamp | Unknown | None = None
    """The stamp of the running server's data; None if none is kept for this service."""
    unsafe_settings: Sequence[UnsafeSetting] = ()
    bytes_written: int | None = None
    wrote_ms: int | None = None
    """When the server's process was last found to have written anything; None if unknown."""
    kill_after_ms: int | None = None
    """Limits the next stop, because the last job has found that the primary is stuck."""

    @property
    def status(self) -> str:
        return self.phase.status

    @property
    def state(self) -> str:
        return self.phase.state

    @property
    def replication(self) -> ReplicationSample:
        return self.reading.sample

    @property
    def is_measured(self) -> bool:
        """True if the server has a position that can be read."""
        return bool(self.plan.lag_unit) and not self.lacks_position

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
        return bool(self.outside.waiting) or (
            self.job is not None and self.job.suspicion is not None
        )

    @property
    def is_changing(self) -> bool:
        return self.job is not None and self.job.verb not in ("monitor", "follow")

    @property
    def is_notifying(self) -> bool:
        return self.job is not None and self.job.verb == "follow"

    @property
    def is_unmanaged(self) -> bool:
        return isinstance(self.phase, phases.Unmanaged)

    @property
    def followed(self) -> str:
        """The node at which the agent has pointed this replica; "" if there is none."""
        phase = self.phase
        return phase.followed if isinstance(phase, phases.Running) and not self.is_notifying else ""

    @property
    def found_ms(self) -> int | None:
        return self.phase.found_ms if isinstance(self.phase, phases.Stopped) else None

    @property
    def next_monitor(self) -> tuple[int, MonitorPlan]:
        """The time and the settings of the next monitor. A new one is due at once."""
        return min((self.due_ms.get(monitor, 0), monitor) for monitor in self.plan.monitors)

    def examination(self, suspicion: str = "") -> AgentJob:
        """Return a monitor job that first checks for a restart outside quorumdog."""
        return AgentJob("monitor", monitor=self.plan.monitors[0], suspicion=suspicion)
