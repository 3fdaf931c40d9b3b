"""What the PostgreSQL manager (keeper) knows about its server, and what it stores on disk.

`ServerState` is one poll. `KeeperRecord` is the stored state. Its main part is the *primary
record*: which node accepts writes on which timeline, and since which epoch (coordinator term).

Every node stores a primary record. Before the VIPs are added, the coordinator proposes a record
that names its own server (a *claim*). Every other node checks the claim against its stored record.
A server with stale data therefore cannot obtain a quorum.
"""

from enum import Enum
from typing import Final, NamedTuple

from watchdog.observation import Unknown
from watchdog.resources.postgresql.rules.space import Space
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy
from watchdog.status.reasons import ReasonForm

IS_STREAMING: Final = """
EXISTS (SELECT FROM pg_stat_wal_receiver r WHERE status = 'streaming' AND NOT EXISTS (
  SELECT FROM pg_stat_get_activity(r.pid) WHERE wait_event = 'WalReceiverUpstreamCatchup'))
"""
"""SQL: whether the WAL receiver streams. In PostgreSQL 18.6, its status is also `streaming` while
it waits for the primary to reach the requested position."""
BACKLOG_SMALL: Final = 16 << 20
"""A standby with at most this many bytes of unreplayed WAL counts as caught up, because it replays
them in well under a second."""
INHERITED: Final = "default"
"""`ServerState.apply_delay` when the delay is set elsewhere than in postgresql.auto.conf."""
HALF: Final = 32
"""The number of bits after the slash of an LSN."""
HUNG_MS: Final = 30_000
"""The default of `hang_timeout` and `recovery_timeout`."""
STALLED_MS: Final = 10_000
"""A disk that completes no write for this long is reported, and its standby is avoided. A
third of `hang_timeout` applies if that is less, so that the primary learns of a shared stall in
time."""


class ServerRole(Enum):
    """The role of a server, or the reason why it cannot be queried."""

    PRIMARY = "primary"
    STANDBY = "standby"
    STARTING = "starting"
    """The postmaster runs, but does not accept connections yet or does not respond."""
    REFUSING = "refusing"
    """The server runs but rejects quorumdog's login, because of connection limits or
    pg_hba.conf."""
    UNKNOWN = "unknown"
    """A server may be running, but the keeper cannot look at it. This is no sign of a failure."""
    ABSENT = "absent"
    """The server is shown to be stopped."""


class ReplayState(Enum):
    """What the startup process of a standby is doing."""

    IDLE = "idle"
    """All complete records are replayed, and the process waits for more WAL."""
    RUNNING = "running"
    BLOCKED = "blocked"
    """Replay waits for a conflicting query."""
    PAUSED = "paused"
    DELAYED = "delayed"
    """Replay waits for `recovery_min_apply_delay`."""


class SetupState(Enum):
    """Whether `quorumdog postgresql prepare` has marked the local database as the cluster's."""

    PREPARED = "prepared"
    """The database is a copy of the prepared one, or needs no mark: it has been a member before, or
    the cluster does not use `prepare`."""
    FIRST_PRIMARY = "first primary"
    """The database was prepared on this node, and has not changed its role or timeline since."""
    UNPREPARED = "unprepared"
    """The database has no mark, so it is left alone. It counts as ABSENT even if it runs."""


class DiskState(NamedTuple):
    """The state of the worst of a server's file systems."""

    is_tested: bool = False
    """The last test write that has returned was successful."""
    stalled_ms: int = 0
    """For how long no write has completed, although one is pending."""
    sync_ms: int = 0
    """How long a sync has recently taken."""
    is_complete: bool = True
    """False if a volume of the running server is missing, stale or unreadable."""
    has_lost_tables: bool = False
    """Such a volume is known to be missing or stale, and to have had tables."""
    is_wal_stalled: bool = False
    """`stalled_ms` applies to the file system of `pg_wal`, so no commit becomes durable."""
    hung_ms: int = HUNG_MS
    """The option `hang_timeout`."""
    space: Space = Space.LIMITED
    """For the data directory or `pg_wal`, whichever has less."""

    @property
    def is_stalled(self) -> bool:
        return self.stalled_ms >= min(STALLED_MS, self.hung_ms // 3)

    @property
    def is_hung(self) -> bool:
        return self.stalled_ms >= self.hung_ms

    def capped_ms(self, wait_ms: int) -> int:
        """Shorten a wait so that it ends when a stalled disk counts as hung.

        That moment may fall between two waits, so those that follow it closely are short too.
        """
        left_ms = self.hung_ms - self.stalled_ms
        is_near = self.is_stalled and abs(left_ms) < wait_ms
        return max(left_ms, wait_ms // 10) if is_near else wait_ms

    def bars_promotion(self, *, is_elected: bool) -> bool:
        """Return True if the disk has stalled for too long to promote this standby.

        A standby whose node is already elected gets as much time as a primary.
        """
        return self.is_hung if is_elected else self.is_stalled

    @property
    def works(self) -> bool:
        return self.is_tested and not self.is_stalled


class WalExtent(NamedTuple):
    """The WAL that a server is known to have. All fields are 0 if nothing is known."""

    system: int = 0
    timeline: int = 0
    position: int = 0
    branches: tuple[tuple[int, int], ...] = ()
    """The ID and the first position of `timeline` and of its ancestors, except for timeline 1."""


class DataOrigin(NamedTuple):
    """The traces that a restore leaves in a data directory."""

    backup: int = 0
    """The start position of the base backup from which the data stems; 0 if unknown."""
    needs_recovery: bool = False
    """The server is not a primary, and has `recovery.signal` or the label of a base backup."""
    is_restoring: bool = False
    """The server needs recovery and lacks `standby.signal`, so it will end up as a primary."""
    starts_as_primary: bool = False
    """The server is down, was last a primary, and lacks `standby.signal`."""
    is_incomplete: bool = False
    """`pg_control` is missing. Backup tools write it last."""
    wal: WalExtent = WalExtent()
    """The WAL according to `pg_control`. While the server runs, only `branches` is set."""


class Unanswered(NamedTuple):
    """A poll has timed out, or has found the server's listen queue full."""

    waited_ms: int = 0
    is_busy: bool = False
    """The server's processes have been working since the previous poll."""
    may_spin: bool = False
    """One process has done all that work, so it may be an endless loop that holds a lock."""


class ServerState(NamedTuple):
    """The result of one poll of the server."""

    role: ServerRole
    why: str = ""
    """Why the server could not be queried. If it did answer on an open session, this is why it
    refuses new connections, or ""."""
    system: int = 0
    """The system identifier: the same on a primary and its standbys."""
    timeline: int = 0
    position: int = 0
    """The flushed WAL position. 0 if the server is down, unless `is_shut_down`."""
    is_shut_down: bool = False
    """The server is ABSENT after a clean shutdown. `system` and `timeline` then come from
    `pg_control`, and `position` is the end of the shutdown checkpoint."""
    is_end_known: bool = True
    """False for a standby that has not reached the end of its WAL since it started. PostgreSQL
    keeps the receive position only in memory, so until then `position` is just a lower bound."""
    backlog: int = 0
    """Bytes of WAL up to `position` that are not yet replayed."""
    replay: ReplayState = ReplayState.IDLE
    is_streaming: bool = False
    apply_delay: str = ""
    """`recovery_min_apply_delay`; "default" if set outside postgresql.auto.conf; "" if no delay."""
    policy: CommitPolicy = CommitPolicy()
    senders: tuple[str, ...] = ()
    """The `application_name` of each client of a primary that can confirm commits now."""
    names_override: str | None = None
    """The temporary `synchronous_standby_names` that quorumdog has put in place of the configured
    value; None if there is no such override."""
    disk: DiskState = DiskState()
    origin: DataOrigin = DataOrigin()
    setup: SetupState = SetupState.PREPARED
    unreadable: Unknown | None = None
    """What the poll could not read. The rules then keep the last `origin`, which may be stale."""
    announced_lists: frozenset[str] = frozenset()
    """Other values of `synchronous_standby_names` that a failover must allow for."""
    flushed_by: tuple[tuple[str, int], ...] = ()
    """The name and the flush position of each of the `senders`."""
    written: WalExtent | None = None
    """The last page in `pg_wal`, if the server did not answer and its files could be read."""
    is_wal_lost: bool = False
    """The server did not answer, and `pg_wal` is gone or fails with I/O errors."""
    names_in_files: str | None = None
    """`synchronous_standby_names` in the configuration files, if the server did not answer."""
    is_unlocked: bool = False
    """This process has lifted the start lock for a restart during a pause."""
    lacks_list_proof: bool = False
    """`synchronous_standby_names` is set, but this poll does not show that commits obey it."""
    is_commit_lowered_in_files: bool = False
    """The server did not answer, and its files set `synchronous_commit` below `on`."""
    loaded_us: int = 0
    """When the polled backend last read the configuration, by the server's clock."""
    checkpointer_us: int = 0
    """When the checkpointer started, or -1 if it has not; 0 unless `start_window` applies."""
    postmaster_us: int = 0
    """When the postmaster started; 0 in versions 13 and 14. See `start_window`."""
    has_checkpointer_run: bool = False
    """This poll shows that this checkpointer has read the standby list at least once."""
    unanswered: Unanswered | None = None
    has_recovery_window: bool = False
    """After a backend's crash, the postmaster would by itself admit commits that do not wait."""
    replayed_by: tuple[tuple[str, int], ...] = ()
    """The name and the replay position of each of the `senders`."""
    spare_senders: tuple[str, ...] = ()
    """The `senders` that confirm nothing while those before them in a `FIRST` list are there."""
    is_commit_waiting: bool = False
    stays_closed: bool = False
    """A STARTING server admits no client, and is neither recovering nor writing its shutdown
    checkpoint. It waits for sessions to end, or cannot read its files."""
    has_lowered_default: bool = False
    """A standby has replayed a role's or database's `synchronous_commit` below `on`."""
    is_backlog_torn: bool = False
    """The standby does not stream, and `pg_wal` shows that its backlog is one incomplete record."""
    is_delay_fixed: bool = False
    """`apply_delay` is on the command line, so only `pg_promote()` overrides it."""
    why_form: ReasonForm = ReasonForm.NONE
    """How `why` fits into a sentence; NONE if it quotes an error."""
    starting_senders: tuple[str, ...] = ()
    """The names of the clients that join the `senders` once they have caught up."""
    is_receiver_silent: bool = False
    """The WAL receiver has had no message for 45 s. By default it asks for one after 30 s."""

    @property
    def extent(self) -> WalExtent:
        wal = self.origin.wal
        if not self.is_known:
            return wal
        return WalExtent(self.system, self.timeline, self.position, wal.branches)

    @property
    def lacks_data(self) -> bool:
        """True if the server runs, but must not lead. Doubt bars a standby, but not a primary."""
        if self.role is ServerRole.STANDBY:
            return not self.disk.is_complete
        return self.disk.has_lost_tables and self.role is not ServerRole.ABSENT

    @property
    def needs_more_wal(self) -> bool:
        """True if replay has run out of complete records.

        It keeps rereading an incomplete one. If that is long, no poll finds replay idle.
        """
        is_rereading = self.replay is ReplayState.RUNNING and self.is_backlog_torn
        return self.replay is ReplayState.IDLE or is_rereading

    @property
    def has_caught_up(self) -> bool:
        """True if so little WAL is left to replay that a promotion would be quick."""
        is_close = self.backlog <= BACKLOG_SMALL or self.needs_more_wal
        return self.is_end_known and is_close

    @property
    def has_replayed_all(self) -> bool:
        """IDLE proves nothing: a frozen or sleeping startup process keeps its wait event."""
        is_done = not self.backlog or self.is_backlog_torn
        return self.is_known and self.is_end_known and is_done

    def shows_all_wal(self, earlier: "ServerState") -> bool:
        """This takes two polls, because a query's snapshot predates the position that it reads."""
        is_unchanged = (self.position, self.backlog) == (earlier.position, earlier.backlog)
        return earlier.has_replayed_all and self.is_known and is_unchanged

    def ruled_out(self, why: str) -> "ServerState":
        """Return the state of a server that does not respond, with what the files have shown."""
        return ServerState(
            ServerRole.STARTING,
            why,
            disk=self.disk,
            origin=self.origin,
            unreadable=self.unreadable,
            written=self.written,
        )

    def with_idle_carried_over(self, earlier: "ServerState") -> "ServerState":
        """Return this state with replay marked idle, if it was idle `earlier` and has not moved.

        A standby keeps rereading an incomplete last WAL record, which makes idle replay look busy.
        """
        is_unchanged = (self.position, self.backlog) == (earlier.position, earlier.backlog)
        is_rereading = self.replay is ReplayState.RUNNING and earlier.replay is ReplayState.IDLE
        return self._replace(replay=ReplayState.IDLE) if is_unchanged and is_rereading else self

    @property
    def is_known(self) -> bool:
        """True if the server has answered the poll, as a primary or as a standby."""
        return self.role in (ServerRole.PRIMARY, ServerRole.STANDBY)


def position_of(text: str) -> int:
    """Convert an LSN such as `16/B374D848` to a byte position. Raises ValueError."""
    high, slash, low = text.partition("/")
    if not slash:
        raise ValueError(f"invalid WAL position: {text!r}")
    return (int(high, 16) << HALF) + int(low, 16)


def text_of(position: int) -> str:
    """Format a byte position as an LSN."""
    return f"{position >> HALF:X}/{position & (1 << HALF) - 1:X}"


# --- the stored state


class PrimaryRecord(NamedTuple):
    """The primary on `node` writes on `timeline` of the database cluster `system`."""

    epoch: int
    """The epoch (fencing token) in which `node` last claimed the primary. A record with a higher
    epoch supersedes this one."""
    system: int
    timeline: int
    node: str


class Provenance(NamedTuple):
    """What the local data was when quorumdog last accepted it. A change reveals a restore."""

    timeline: int | None = None
    """The timeline on which the server was a primary; 0 for a standby; None if never seen."""
    backup: int = 0
    """The start position of the base backup from which the data stems; 0 if unknown."""
    stopped_at: int = 0
    """The LSN that the local primary had reached when it was stopped; 0 if unknown. A lower
    position afterwards reveals a restore."""
    restored_in: int = 0
    """The epoch of the last known primary at the time when a restore of the local data was
    detected; 0 if none was."""
    is_split: bool = False
    """The data was not restored, but may have been written in a split brain in `restored_in`."""


RECORD_KEY: Final = "line"
"""The key of `KeeperRecord.record` in the state file. The other keys are the field names."""


class KeeperRecord(NamedTuple):
    """The state that the keeper writes to disk, atomically. Field names are keys in the file."""

    record: PrimaryRecord | None = None
    """The newest record of which node is the primary, by epoch, that this node has accepted."""
    fork: int = 0
    """The first unconfirmed timeline of the local server, or 0. Such a timeline may lack another
    node's commits: the server became a primary, or was about to, and no quorum has confirmed it."""
    member_in: int = 0
    """The last epoch in which the local server belonged to the cluster, as its primary or as a
    standby; 0 if unknown."""
    promoted_in: int = 0
    """The epoch in which this node promoted the server to timeline `fork`; 0 if it did not. If no
    other node has had the primary since, the server has all commits."""
    policy: CommitPolicy | None = None
    """The synchronous replication settings that the recorded primary last reported."""
    suspended_delay: str = ""
    """The `recovery_min_apply_delay` that must be restored; "" if none is suspended."""
    promoted_at: int = 0
    """The end of the server's WAL before the promotion in epoch `promoted_in`; 0 if unknown."""
    is_alone: bool = False
    """The local primary may have acknowledged any number of commits that its only standby lacks."""
    promise_ms: int = 0
    """In a pair: the longest time for which the primary may have promised not to run without its
    standby. A restarted keeper must honour that promise too."""
    provenance: Provenance = Provenance()
    declared_in: int = 0
    """The last epoch in which an operator declared a server the primary; 0 if unknown."""
    is_stopped: bool = False
    """The recorded primary was last seen while it was stopped on purpose, or during a pause."""
    flushed: int = 0
    """A position in the recorded primary's WAL that the local server has flushed; 0 if unknown."""
    fallback_no: int | None = None
    """Odd while the recorded primary's standby is outdated; None if that primary has sent none."""
    is_fallback_obeyed: bool = False
    """When they last reported, the other servers' keepers would not promote an outdated standby."""
    declared_off: tuple[str, ...] = ()
    """`ElectionView.declared_off` when the local primary last served."""
    list_proven_us: int = 0
    """A `ServerState.loaded_us` with which the local standby's list was in effect; 0 if none."""
    checkpointer_us: int = 0
    """The last `ServerState.checkpointer_us` whose start `policy` allows for."""
    lag_mark: int = 0
    """A WAL position that the recorded primary has reached; 0 if none had to be stored."""
    is_lag_unknown: bool = False
    """That primary kept running while its position could not be measured."""


def describe_record(record: PrimaryRecord | None) -> str:
    return f"{record.node}, timeline {record.timeline}, epoch {record.epoch}" if record else ""


def record_of(server: ServerState, node: str, epoch: int) -> PrimaryRecord | None:
    """Return a record that names `server` as the primary in `epoch`; None unless it is one."""
    if server.role is not ServerRole.PRIMARY:
        return None
    return PrimaryRecord(epoch, server.system, server.timeline, node)


def is_same(record: PrimaryRecord, other: PrimaryRecord | None) -> bool:
    """Return True if both records name the same server and timeline, whatever the epoch."""
    return other is not None and record[1:] == other[1:]


def newest(*records: PrimaryRecord | None) -> PrimaryRecord | None:
    return max(filter(None, records), default=None)


def is_older(record: PrimaryRecord, known: PrimaryRecord | None) -> bool:
    """Return True if `known` has a later timeline of the same database cluster."""
    return known is not None and record.system == known.system and record.timeline < known.timeline


def conflict(record: PrimaryRecord, known: PrimaryRecord | None) -> str | None:
    """Return why the `known` record rules out `record` as the primary; None if it does not."""
    if known is None or is_same(record, known):
        return None
    if record.system != known.system:
        return (
            f"another database cluster: its system identifier is {record.system}, and {known.node} "
            f"had {known.system}"
        )
    if is_older(record, known):
        return (
            f"an old primary: its timeline is {record.timeline}, and {known.node} has written on "
            f"timeline {known.timeline}"
        )
    if record.timeline == known.timeline:
        return f"{known.node} has written on the same timeline {record.timeline}"
    return None


def is_fork(server: ServerState, stored: KeeperRecord) -> bool:
    """Return True if the server's timeline comes from a promotion that no quorum confirmed."""
    return 0 < stored.fork <= server.timeline
