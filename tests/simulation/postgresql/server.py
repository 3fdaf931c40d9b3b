"""A PostgreSQL server: postmaster, startup process, WAL receiver and clients that write to it.

The recovery loop follows `WaitForWALToBecomeAvailable` (xlogrecovery.c) and walreceiver.c:

- Only the startup process starts or restarts a WAL receiver, and only when it has run out of WAL.
  Until then a changed `primary_conninfo` has no effect, and a running receiver keeps confirming.
- The receive position is in shared memory. After a restart it is NULL until streaming is first
  requested, and then it is the start of a segment.
- A promotion request cannot be withdrawn. It ends a pause and an apply delay, but not a recovery
  conflict, and takes effect after all local WAL has been replayed.
- The new timeline's number depends only on the local history files.
- Commits wait only once the checkpointer has read a standby list, and until it has read an empty
  one (syncrep.c).
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from tests.simulation.postgresql.wal import RECORD, SEGMENT, DataDirectory, Timeline
from watchdog.timing.instant import MS, SECOND

RETRY_NS: Final = 5 * SECOND
"""`wal_retrieve_retry_interval`."""
STREAM_TIMEOUT_NS: Final = 60 * SECOND
"""`wal_receiver_timeout` and `wal_sender_timeout`."""
CHECKPOINT_NS: Final = 30 * SECOND
FULL_SPEED: Final = 4 << 20
"""Bytes replayed per step."""
WRITE_MAX: Final = 64 << 10
"""Bytes that clients write per step."""


@dataclass(eq=False)
class WalReceiver:
    """A WAL receiver process. `sender` is None until it has connected."""

    pid: int
    host: str
    timeline: Timeline
    heard_ns: int
    sender: "Instance | None" = None
    confirmed: int = 0
    """The flush position that has reached the sender."""
    applied: int = 0
    """The replay position that has reached the sender."""


@dataclass(eq=False)
class Instance:
    """The processes and shared memory of a server, from a start to the next stop or crash."""

    pid: int
    target: Timeline
    replayed: int
    consistent_at: int
    busy_until_ns: int
    """The startup process syncs the data directory, or finishes recovery, until then."""
    checkpoint_due_ns: int
    in_recovery: bool = True
    is_consistent: bool = False
    has_left_redo: bool = False
    received: tuple[Timeline, int] | None = None
    receiver: WalReceiver | None = None
    standbys: dict[str, WalReceiver] = field(default_factory=dict)
    wait_event: str | None = None
    """Of the startup process."""
    retry_at_ns: int = 0
    last_failure_ns: int = -RETRY_NS
    is_streaming_source: bool = False
    awaited_commit: int = 0
    """The end of the last commit, until it is acknowledged."""
    is_paused: bool = False
    query_until_ns: int = 0
    """A query that conflicts with the next WAL record runs until then."""
    promotion_requested_ns: int | None = None
    hangs_in_archive: bool = False
    """A promotion cannot complete before the server has been restarted."""
    is_replay_stuck: bool = False
    stop_at_ns: int | None = None
    """When the checkpoint of a fast shutdown is complete."""
    is_started_by_hand: bool = False
    refuses_logins: bool = False
    is_hung: bool = False
    """The postmaster is stopped by SIGSTOP. Its children keep running."""
    pending_signals: list[Callable[[], None]] = field(default_factory=list)
    has_list: bool = False
    """The last `synchronous_standby_names` that the checkpointer has read was not empty."""
    has_reloaded: bool = False
    started_ns: int = 0
    loaded_ns: int = 0
    checkpointer_starts_ns: int = 0
    checkpointer_busy_until_ns: int = 0
    """It handles neither a reload nor a request until then."""
    test_commit: int = 0
    """The end of the keeper's last commit that had to wait."""
    has_deferred_checkpoint: bool = False
    """The command CHECKPOINT follows that commit."""
    on_disconnect: list[Callable[[], None]] = field(default_factory=list)


class PostgresServer:
    """The server of one machine. `observer` hears what clients see."""

    def __init__(self, machine: Any, data: DataDirectory, need: int, observer: Any) -> None:
        """`need`: how many standbys must flush a commit before it is acknowledged."""
        self.machine = machine
        self.name: str = machine.name
        self.data = data
        self.instance: Instance | None = None
        self.upstream = ""
        """The host in `primary_conninfo`; "": one that refuses connections."""
        self.apply_delay_ns = 0
        self.is_delay_fixed = False
        """The delay is on the command line, which overrides ALTER SYSTEM."""
        self.replay_speed = FULL_SPEED
        self.is_cut_off = False
        """Its WAL receiver gets no packets, although the daemons reach each other."""
        self.slowness_ns = 0
        """Added to each start, shutdown and end of recovery."""
        self.fast_checkpoint_ns = 0
        """How long the command CHECKPOINT occupies the checkpointer."""
        self.sync_ns = 0
        """The duration of a sync, as far as ALTER SYSTEM and the keeper's probe are concerned."""
        self.is_disk_hung = self.is_disk_full = False
        """Queries are still answered, but nothing that needs a write makes progress."""
        self.lacks_volume = False
        self.wal_errno = 0
        """The error with which the keeper's reads of `pg_wal` fail."""
        """A tablespace with tables is not mounted. PostgreSQL does not notice."""
        self.has_clients = True
        self.can_start = True
        self.start_window_ns = 0
        """A minor release before May 2025: how long after a start commits ignore the list."""
        self.names_override: str | None = None
        """The keeper's value of `synchronous_standby_names`, in postgresql.auto.conf."""
        self.need = need
        self._observer = observer
        self._heap = machine.context.heap
        self._rng = machine.context.rng("postgres", machine.name)
        self._last_pid = 1 << 22  # beyond the pids of Linux

    @property
    def accepts_connections(self) -> bool:
        """False while it starts up or shuts down."""
        run = self.instance
        return run is not None and run.is_consistent and run.stop_at_ns is None

    @property
    def accepts_writes(self) -> bool:
        """Whether a client that connects directly, by TCP, can write."""
        is_primary = self.accepts_connections and not self.instance.in_recovery
        return is_primary and self.is_port_open

    @property
    def standby_names(self) -> str:
        """What `SHOW synchronous_standby_names` returns."""
        override = self.names_override
        return self.machine.database.standby_names if override is None else override

    @property
    def is_checkpointer_busy(self) -> bool:
        return self._heap.now < self.instance.checkpointer_busy_until_ns

    @property
    def has_checkpointer_started(self) -> bool:
        return self._heap.now >= self.instance.checkpointer_starts_ns

    @property
    def is_port_open(self) -> bool:
        kernel = self.machine.kernel
        return not kernel.suspended and kernel.is_port_open(self._heap.now)

    @property
    def flush_position(self) -> tuple[Timeline, int]:
        """What a WAL sender here may send (`GetFlushRecPtr`, `GetStandbyFlushRecPtr`)."""
        run = self.instance
        if not run.in_recovery:
            return run.target, self.data.flushed[run.target]
        timeline = run.target.at(run.replayed)
        if run.received is not None and run.received[0] is timeline:
            return timeline, max(run.replayed, run.received[1])
        return timeline, run.replayed

    def describe(self) -> str:
        """Its state, for traces and violations."""
        run = self.instance
        wal = " ".join(f"{one.number}:{end:x}" for one, end in self.data.written.items())
        if run is None:
            return f"down, WAL {wal}"
        if not run.in_recovery:
            return f"primary, WAL {wal}"
        replay = f"replayed {run.replayed:x} towards timeline {run.target.number}"
        return f"standby of {self.upstream or 'no node'}, WAL {wal}, {replay}, {run.wait_event}"

    def trace(self, text: str) -> None:
        """Add a line to the trace."""
        if self.machine.context.log is not None:
            self.machine.context.log(self.name, "postgres", f"{text} ({self.describe()})")

    # --- the postmaster

    def start(self, pid: int = 0) -> None:
        """Start the server. It exits if its data is beyond the fork of the newest timeline."""
        data = self.data
        if not self.can_start:
            self.trace("exited at startup")
            return
        if data.is_locked and not pid:
            self.trace("could not create postmaster.opts")
            return
        target, consistent_at = data.min_recovery
        if data.has_standby_signal:
            target = data.newest_timeline(target)
        if not target.includes(*data.min_recovery):
            self.trace(f"FATAL: timeline {target.number} is not a child of this server's history")
            return
        if data.cluster_state == "in production":  # crash recovery comes first
            consistent_at = data.readable_end(target)
        elif data.has_standby_signal:
            data.cluster_state = "in archive recovery"
        data.flushed = dict(data.written)
        self.instance = Instance(
            pid=pid or self._new_pid(),
            target=target,
            replayed=data.checkpoint[1],
            consistent_at=consistent_at,
            busy_until_ns=self._after_disk_work(),
            checkpoint_due_ns=self._heap.now + self._rng.randrange(CHECKPOINT_NS),
            has_list=bool(self.standby_names) and not self.start_window_ns,
            started_ns=self._heap.now,
            loaded_ns=self._heap.now,
            checkpointer_starts_ns=self._heap.now + self.start_window_ns,
            checkpointer_busy_until_ns=self._heap.now + self.start_window_ns,
        )
        self.trace("started")
        self._heap.after(MS, self._step, self.instance)

    def kill(self) -> None:
        """All of its processes exit at once."""
        if self.instance is not None:
            self._disconnect_clients()
            self.instance.receiver = self.instance = None
            self.trace("exited")

    def crash_backend(self) -> None:
        """The postmaster survives, resets shared memory and runs recovery again."""
        run = self.instance
        self.kill()
        if run.stop_at_ns is None:
            self.start(run.pid)

    def signal_postmaster(self, handler: Callable[[], None]) -> None:
        """Run `handler` now, or when a stopped postmaster continues."""
        if self.instance is not None and self.instance.is_hung:
            self.instance.pending_signals.append(handler)
        elif self.instance is not None:
            handler()

    def continue_postmaster(self) -> None:
        """SIGCONT."""
        if (run := self.instance) is not None:
            run.is_hung = False
            while run.pending_signals and run is self.instance:
                run.pending_signals.pop(0)()

    def shut_down(self) -> None:
        """Begin a fast shutdown."""
        if self.instance.stop_at_ns is None:
            self.instance.stop_at_ns = self._after_disk_work()
            self.stop_receiver()
            self._disconnect_clients()
            self.trace("shutting down")

    def request_promotion(self) -> None:
        """The signal of `pg_promote`."""
        run = self.instance
        if run.in_recovery and run.promotion_requested_ns is None:
            run.promotion_requested_ns, run.retry_at_ns = self._heap.now, 0
            self.trace("promotion requested")

    def reload(self) -> None:
        """SIGHUP wakes a startup process that waits for its next connection attempt."""
        run = self.instance
        run.retry_at_ns, run.has_reloaded, run.loaded_ns = 0, True, self._heap.now
        is_changed = run.has_list != bool(self.standby_names)
        if is_changed and not run.in_recovery and self.names_override is None:
            self.occupy_checkpointer(self._rng.randrange(5 * SECOND))

    def occupy_checkpointer(self, duration_ns: int) -> None:
        """As by a late checkpoint, or by SIGSTOP."""
        run, until_ns = self.instance, self._heap.now + duration_ns
        run.checkpointer_busy_until_ns = max(run.checkpointer_busy_until_ns, until_ns)

    def stop_receiver(self) -> None:
        """The WAL receiver flushes what it has written, and exits (`WalRcvDie`)."""
        run = self.instance
        if run.receiver is not None:
            self._flush_received(run)
            if run.receiver.sender is not None:
                self.trace("stopped streaming")
            run.receiver = None

    def request_checkpoint(self) -> None:
        """The command CHECKPOINT, from a client that does not wait for it."""
        self.occupy_checkpointer(self.fast_checkpoint_ns)
        if self.is_checkpointer_busy:
            self.instance.checkpoint_due_ns = 0
        else:
            self.checkpoint()

    def checkpoint(self) -> None:
        """A checkpoint, or a restartpoint on a standby."""
        run, data = self.instance, self.data
        run.checkpoint_due_ns = self._heap.now + CHECKPOINT_NS
        run.has_list = bool(self.standby_names)
        position = run.replayed if run.in_recovery else self._append(RECORD)
        data.checkpoint = data.min_recovery = (run.target.at(position), position)

    def _disconnect_clients(self) -> None:
        while self.instance.on_disconnect:
            self.instance.on_disconnect.pop()()

    def _new_pid(self) -> int:
        self._last_pid += 1
        return self._last_pid

    def _after_disk_work(self) -> int:
        return self._heap.now + self._rng.randrange(10 * MS, 200 * MS) + self.slowness_ns

    def _step(self, run: Instance) -> None:
        if run is not self.instance:
            return
        self._heap.after(10 * MS + int(self._rng.random() * 60 * MS), self._step, run)
        if self.machine.kernel.suspended or self.is_disk_hung:
            return
        if run.stop_at_ns is not None:
            self._continue_shutdown(run)
            return
        if not self.is_checkpointer_busy:
            run.has_list = bool(self.standby_names)
            if run.is_consistent and self._heap.now >= run.checkpoint_due_ns:
                self.checkpoint()
        if run.has_deferred_checkpoint and not self.is_test_commit_waiting:
            run.has_deferred_checkpoint = False
            self.request_checkpoint()
        if not run.in_recovery:
            self._serve_clients(run)
            return
        if run.receiver is not None:
            self._stream(run, run.receiver)
        if self._heap.now >= run.busy_until_ns:
            self._recover(run)

    def _continue_shutdown(self, run: Instance) -> None:
        """WAL senders exit only when their standbys have confirmed the shutdown checkpoint."""
        data, now = self.data, self._heap.now
        if now < run.stop_at_ns or run.is_hung:
            return
        if run.in_recovery:
            if run.is_consistent:
                data.min_recovery = (run.target.at(run.replayed), run.replayed)
                data.cluster_state = "shut down in recovery"
            self.kill()
            return
        if data.cluster_state != "shut down":
            self.checkpoint()
            data.cluster_state = "shut down"
        if not any(one.confirmed < data.checkpoint[1] for one in self.wal_senders().values()):
            self.kill()

    # --- a primary

    def wal_senders(self) -> dict[str, WalReceiver]:
        """The connected standbys. One that vanished silently stays until the timeout."""

        def is_connected(peer: PostgresServer, receiver: WalReceiver) -> bool:
            if peer._reaches(self):
                return peer.instance is not None and peer.instance.receiver is receiver
            return self._heap.now - receiver.heard_ns < STREAM_TIMEOUT_NS

        standbys = self.instance.standbys.items()
        return {name: one for name, one in standbys if is_connected(self.peer(name), one)}

    def _append(self, size: int) -> int:
        data, timeline = self.data, self.instance.target
        end = data.written.get(timeline, timeline.begin) + size
        data.written[timeline] = data.flushed[timeline] = end
        return end

    def _serve_clients(self, run: Instance) -> None:
        if not self.is_port_open:
            return
        self._observer.on_writable(self)
        if self.has_clients:
            end = self._append(RECORD * self._rng.randint(1, WRITE_MAX // RECORD))
            run.target.commits.append((end, self._heap.now))
            run.awaited_commit = end
            self._acknowledge(run)

    def commit_for_keeper(self) -> None:
        end = self._append(RECORD)
        self.instance.test_commit = end if self.instance.has_list else 0

    @property
    def is_test_commit_waiting(self) -> bool:
        run = self.instance
        confirmed = max((one.confirmed for one in run.standbys.values()), default=0)
        return run.has_list and confirmed < run.test_commit

    def _acknowledge(self, run: Instance) -> None:
        awaits_replay = self.machine.database.synchronous_commit == "remote_apply"
        listed = self.machine.database.listed
        standbys = (one for name, one in run.standbys.items() if "*" in listed or name in listed)
        reports = (one.applied if awaits_replay else one.confirmed for one in standbys)
        confirmed = sorted(reports, reverse=True)
        need = self.need if self.names_override is None else 1
        if not (run.has_list and self.machine.database.awaits_standbys):
            need = 0
        elif not self.standby_names:
            return  # no WAL sender releases the commits
        if len(confirmed) < need or not self.accepts_writes:
            return
        limit = confirmed[need - 1] if need else self.data.flushed[run.target]
        if limit >= run.awaited_commit:
            run.awaited_commit = 0
        if end := run.target.last_commit_within(limit):
            self._observer.on_acknowledged(self, run.target, end)

    # --- the startup process

    def _recover(self, run: Instance) -> None:
        if run.has_left_redo:
            self._open_for_writes(run)
            return
        end = self.data.readable_end(run.target)
        if run.receiver is not None:
            end = min(end, max(run.replayed, run.received[1]))
        run.wait_event = self._replay(run, end)
        if run.replayed >= run.consistent_at and self.data.has_standby_signal:
            self._reach_consistency(run)
        if run.wait_event is None and run.replayed >= end:
            run.wait_event = self._wait_for_wal(run)

    def _reach_consistency(self, run: Instance) -> None:
        if not run.is_consistent:
            run.is_consistent, self.data.cluster_state = True, "in archive recovery"
            self.data.min_recovery = (run.target.at(run.replayed), run.replayed)
            self.trace("consistent")

    def _replay(self, run: Instance, end: int) -> str | None:
        """Replay towards `end`. Return the wait event if something holds replay up."""
        now, is_promoting = self._heap.now, run.promotion_requested_ns is not None
        if run.replayed < end and now < run.query_until_ns:
            return "RecoveryConflictSnapshot"
        run.is_paused &= not is_promoting
        if run.is_paused:
            return "RecoveryPause"
        if not run.is_consistent and self.data.has_standby_signal:
            run.replayed = min(run.consistent_at, run.replayed + FULL_SPEED)
            return None
        if run.is_replay_stuck:
            return None
        end = min(end, run.replayed + self.replay_speed)
        if self.apply_delay_ns and run.is_consistent and not is_promoting:
            held = run.target.first_commit_after(run.replayed, now - self.apply_delay_ns)
            if held is not None and held < end:
                run.replayed = held
                return "RecoveryApplyDelay"
        run.replayed = end
        return None

    def _wait_for_wal(self, run: Instance) -> str | None:
        now = self._heap.now
        if run.promotion_requested_ns is not None and run.hangs_in_archive:
            return None
        if run.promotion_requested_ns is not None or not self.data.has_standby_signal:
            self.stop_receiver()
            if run.replayed >= self.data.readable_end(run.target):
                self._leave_redo(run)
            return None
        if run.receiver is not None:
            if run.receiver.host == self.upstream:
                return "RecoveryWalStream"
            self.stop_receiver()
            self._rescan_timelines(run)
        elif run.is_streaming_source:
            run.is_streaming_source = False
            if self._rescan_timelines(run):
                return None
            run.retry_at_ns = run.last_failure_ns + RETRY_NS
        if now < run.retry_at_ns:
            return "RecoveryRetrieveRetryInterval"
        timeline = run.target.at(run.replayed + 1)
        if run.received is None or run.received[0] is not timeline:  # RequestXLogStreaming
            run.received = (timeline, run.replayed - run.replayed % SEGMENT)
        run.is_streaming_source, run.last_failure_ns = True, now
        if self.upstream and not run.is_hung:
            run.receiver = WalReceiver(self._new_pid(), self.upstream, timeline, now)
        return "RecoveryWalStream"

    def _rescan_timelines(self, run: Instance) -> bool:
        newest = self.data.newest_timeline(run.target)
        if newest is run.target or not newest.includes(run.target, run.replayed):
            return False
        run.target = newest
        return True

    def _leave_redo(self, run: Instance) -> None:
        run.has_left_redo, run.busy_until_ns = True, self._after_disk_work()

    def _open_for_writes(self, run: Instance) -> None:
        data = self.data
        if data.has_standby_signal:
            number = data.newest_timeline(run.target).number + 1
            run.target = Timeline(number, run.target.at(run.replayed), run.replayed)
            data.histories[number] = run.target
        data.has_standby_signal, data.cluster_state = False, "in production"
        run.in_recovery, run.is_consistent = False, True
        data.min_recovery = (run.target, self._append(RECORD))
        self.trace("accepts writes")
        if self.is_port_open:
            self._observer.on_writable(self)

    # --- the WAL receiver

    def peer(self, name: str) -> "PostgresServer":
        """The server of another machine."""
        return next(one.postgres for one in self.machine.context.machines if one.name == name)

    def _reaches(self, other: "PostgresServer") -> bool:
        here, there, network = self.machine, other.machine, self.machine.context.network
        is_open = network.up[here.index][there.index] and network.up[there.index][here.index]
        is_stalled = self.is_cut_off or network.is_tcp_stalled or not other.is_port_open
        return is_open and here.power and there.power and not is_stalled

    def can_connect_to(self, other: "PostgresServer") -> bool:
        """Whether a new connection from this machine succeeds."""
        return self._reaches(other) and other.accepts_connections and not other.instance.is_hung

    def _flush_received(self, run: Instance) -> None:
        timeline = run.receiver.timeline
        if run.receiver.sender is not None and timeline in self.data.written:
            self.data.flushed[timeline] = self.data.written[timeline]
            run.received = (timeline, self.data.flushed[timeline])

    def _stream(self, run: Instance, receiver: WalReceiver) -> None:
        """Flush and confirm what the last step received, then receive more."""
        source, timeline, data = self.peer(receiver.host), receiver.timeline, self.data
        self._flush_received(run)
        if not self._reaches(source):
            if self._heap.now - receiver.heard_ns > STREAM_TIMEOUT_NS:
                self.stop_receiver()
            return
        if receiver.sender is None:
            self._connect(run, receiver, source)
        if receiver.sender is None or receiver.sender is not source.instance:
            self.stop_receiver()
            return
        receiver.heard_ns, receiver.confirmed = self._heap.now, run.received[1]
        current, end = source.flush_position
        end = current.switch_points.get(timeline, end)
        receiver.confirmed = min(receiver.confirmed, end)
        receiver.applied = min(receiver.confirmed, run.replayed)
        source._acknowledge(receiver.sender)
        if end > data.written.get(timeline, timeline.begin):
            data.written[timeline] = end
        elif current is not timeline:
            self._fetch_histories(source, timeline)
            self.stop_receiver()
            run.is_streaming_source = run.target is timeline  # else it goes on at once

    def _connect(self, run: Instance, receiver: WalReceiver, source: "PostgresServer") -> None:
        if not self.can_connect_to(source):
            return
        self._fetch_histories(source, receiver.timeline)
        if source.flush_position[0].includes(receiver.timeline, run.replayed):
            receiver.sender = source.instance
            source.instance.standbys[self.name] = receiver
            self.trace(f"streams timeline {receiver.timeline.number}")

    def _fetch_histories(self, source: "PostgresServer", first: Timeline) -> None:
        """An existing history file is never replaced."""
        for number, timeline in source.data.histories.items():
            if first.number <= number <= source.flush_position[0].number:
                self.data.histories.setdefault(number, timeline)
