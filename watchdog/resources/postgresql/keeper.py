"""The main loop of the *keeper*, the process that manages the local PostgreSQL server.

The loop polls the server, runs actions and reports to the election. `rules.machine` makes the
decisions; this module does the I/O and the waiting. The record of which node is the primary is
always on disk before it is announced to the peers.
"""

import asyncio
import contextlib
import itertools
import json
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, Protocol, assert_never

from watchdog.child.resource_api import ElectionView, NodeChannel, ResourceReport
from watchdog.conditions import postgresql as conditions
from watchdog.log.phase_name import phase_name
from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.resources.postgresql.controller import while_wanted
from watchdog.resources.postgresql.phase_log import KeeperPhaseLog
from watchdog.resources.postgresql.rules import actions, summary, task_update
from watchdog.resources.postgresql.rules.actions import Action, DetachResult, describe_action
from watchdog.resources.postgresql.rules.machine import (
    commands,
    commit_policy,
    events,
    eviction,
    preemption,
    report,
    restart,
    schedule,
    storage,
)
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.machine.view import TakeoverTimes
from watchdog.resources.postgresql.rules.readiness import prevents_start
from watchdog.resources.postgresql.rules.server import (
    RECORD_KEY,
    KeeperRecord,
    PrimaryRecord,
    Provenance,
    ServerRole,
    ServerState,
    describe_record,
)
from watchdog.resources.postgresql.rules.server_members import ServerMembers
from watchdog.resources.postgresql.rules.steadiness import Steadiness
from watchdog.resources.postgresql.rules.synchronous import encoded_policy, policy_of
from watchdog.resources.postgresql.rules.task_channel import TaskChannel, TaskRequest
from watchdog.resources.postgresql.rules.task_events import WalFlushed
from watchdog.resources.postgresql.rules.task_findings import TaskFindings
from watchdog.resources.postgresql.rules.task_view import TaskView
from watchdog.resources.postgresql.session import PG_ERRORS
from watchdog.resources.postgresql.settings_watch import SettingsWatch
from watchdog.resources.postgresql.tasks.resting import rest
from watchdog.status import postgresql
from watchdog.status.drill import INCOMPLETE, unproven_start
from watchdog.system.slot_file import SlotFile
from watchdog.timing import clock
from watchdog.timing.instant import MS


class KeeperStateFile:
    """The keeper's state file. Writes alternate between two copies to survive a crash.

    The privileged guardian process opens the file, because the keeper cannot access `data_dir`.
    """

    def __init__(self, descriptor: int, cluster_id: bytes, node: str) -> None:
        self._file = SlotFile(descriptor, cluster_id, node)

    def load(self) -> tuple[KeeperRecord, str]:
        """Return the stored state, and a description of any damage to the file. Raises OSError."""
        payload, error = self._file.read()
        return _decode_state(payload), error

    def save(self, stored: KeeperRecord) -> None:
        """Write the state durably. Raises OSError."""
        values = stored._asdict() | {"policy": encoded_policy(stored.policy)}
        *values["provenance"], values["is_split"] = stored.provenance  # the list keeps its length
        values = {RECORD_KEY: values.pop("record"), **values}
        self._file.write(json.dumps(values, ensure_ascii=False).encode())


def _decode_state(payload: bytes | None) -> KeeperRecord:
    if payload is None:
        return KeeperRecord()
    values: dict[str, Any] = json.loads(payload)
    known = {key: values[key] for key in KeeperRecord._fields if key in values}  # may be missing
    known["policy"] = policy_of(values.get("policy"))
    known["record"] = PrimaryRecord(*values[RECORD_KEY]) if values[RECORD_KEY] else None
    provenance = Provenance(*values.get("provenance", ())[: len(Provenance._fields)])
    known["provenance"] = provenance._replace(is_split=values.get("is_split", False))
    known["declared_off"] = tuple(values.get("declared_off", ()))
    return KeeperRecord(**known)


POLL_INTERVAL_S: Final = 1.0
"""The interval between polls. A server exit is noticed immediately."""
STALL_MS: Final = 5_000
"""A longer gap between reports means that this process was frozen: even a hung poll causes some."""
VERIFY_INTERVAL_MAX_S: Final = 30.0
"""How often a primary's configuration files are read while it does not reload them."""
URGENT_INTERVAL_S: Final = 0.05
"""The interval between polls of the server while a switchover or failover waits for its state."""
RETRY_S: Final = 0.2
"""The delay before an action is repeated. It doubles with each failure."""
RETRY_MAX_S: Final = 30.0
SAVE_RETRY_MAX_S: Final = 2.0
"""The longest delay before a failed write of the state file is repeated. It is short, because the
VIPs may be waiting for that write."""
NOTICE_POLLS: Final = 40
"""How many urgent polls try to withdraw an unlock notice, which blocks every failover."""
OVERTAKEN: Final = "it was interrupted by something more urgent, such as the loss of a server"
RETESTS_MAX: Final = 4
ERROR_SIZE_MAX: Final = 200
ANSWER_S: Final = 2.0
"""How long a failover waits for a reachable node to report its WAL position."""
ANSWER_SYNCS: Final = 25
"""On a slow disk, a failover waits for a node's WAL position for as long as this many fsync calls
take, if that exceeds ANSWER_S. The slow standby may be the one with the most WAL."""


class Monitor(Protocol):
    async def poll(self) -> ServerState:
        """Return the server's current state."""

    async def with_files(self, server: ServerState) -> ServerState:
        """Add what the files show of a server that has not answered."""

    async def sleep(self, seconds: float) -> None:
        """Wait until the next poll is due."""


class Controller(Protocol):
    async def poll(self) -> ServerState:
        """Poll the server outside the regular schedule."""

    async def execute(self, action: Action, is_wanted: Callable[[], bool]) -> DetachResult | None:
        """Run `action`. Raises OSError, PgRefusedError, PgProtocolError or ValueError."""

    async def test_list(self, test: actions.ListTest) -> bool:
        """Commit or checkpoint; True if the commit has ignored the list. Raises like `execute`."""

    async def has_lease(self, epoch: int) -> bool:
        """Return True if the guardian will kill the confirmed primary when `epoch` ends."""

    async def allow_vips(self, epoch: int) -> None:
        """Let the guardian process add the VIPs, which it withholds during a promotion."""

    @property
    def progress(self) -> str:
        """The progress of the current action; "" if there is none."""


class StatsSource(Protocol):
    is_retest_complete: bool
    """The login and drift probes of the last `retest` had a result."""

    async def poll(self, now_ms: int) -> dict[str, Any]:
        """Return the current statistics."""

    async def retest(self) -> str:
        """Run the infrequent tests for the next poll. Return why one had no result, if any."""

    async def survey(self) -> dict[str, object]:
        """Return what a restart would change."""


class BackgroundTask(Protocol):
    """A task that runs for as long as the PostgreSQL manager does."""

    async def run(self) -> None: ...


class Keeper:
    """The resource manager for PostgreSQL.

    `monitor` is None on a witness (a node without a server), and `controller` is None if this node
    never promotes a server.
    """

    def __init__(
        self,
        machine: KeeperState,
        file: KeeperStateFile,
        monitor: Monitor | None,
        log: LogWriter,
        controller: Controller | None = None,
        stats_source: StatsSource | None = None,
        servers: ServerMembers | None = None,
        channel: TaskChannel | None = None,
        background: Sequence[BackgroundTask] = (),
    ) -> None:
        self._retests: asyncio.Queue[Mapping[str, Any]] = asyncio.Queue(RETESTS_MAX)
        self._restart_error = ""
        self._eviction_timer: asyncio.TimerHandle | None = None
        self._sampling = asyncio.Lock()
        self._fact: postgresql.ServerFact | None = None
        self._samples = itertools.count()
        self._background = background
        self._channel = channel or TaskChannel()
        self._channel.connect(self._on_request)
        self._steadiness = Steadiness()
        self.has_job: Callable[[], bool] = lambda: False
        """Whether the admin program is running a job for this keeper."""
        self._notice_polls = 0
        self._servers = servers or ServerMembers()
        self.machine = machine
        """Only `_step` replaces this."""
        self._file = file
        self._monitor = monitor
        self._controller = controller
        self._stats_source = stats_source
        self._log = log
        self._phase_log = KeeperPhaseLog(log, int(POLL_INTERVAL_S * 1000))
        self._node: NodeChannel | None = None
        self._has_polled = monitor is None
        if not self._has_polled:
            self._channel.show(self._channel.view._replace(is_held=True, is_unprepared=True))
        self._logged_reason: str | None = None
        self._action: Action | None = None
        """The action that is running."""
        self._may_save = asyncio.Event()
        self._may_act = asyncio.Event()
        self._may_test_list = asyncio.Event()
        self._may_allow_vips = asyncio.Event()
        self._is_overdue = asyncio.Event()
        self._polling = asyncio.Lock()
        """A lock that keeps a slow poll from overwriting the result of a later one."""
        self._sleep_timeout: asyncio.Timeout | None = None
        """The wait for the next poll, which an urgent change cuts short."""
        self._is_sleep_short = False
        self._requested_poll: asyncio.Event | None = None
        """A pending request for an immediate poll. The event is set when a poll that began after
        the request has finished."""
        self._awake_ms = clock.now_ms()
        self._poll_after_stall: asyncio.Event | None = None
        self.settings_watch: SettingsWatch | None = None
        self._settings: object = None
        self._settings_changed = asyncio.Event()
        self._checked_ms, self._is_verified = 0, False

    @property
    def _findings(self) -> TaskFindings:
        return self._channel.findings

    async def run(self, node: NodeChannel) -> None:
        self._node = node
        async with asyncio.TaskGroup() as group:
            for task in self._background:
                group.create_task(task.run())
            group.create_task(self._save_loop())
            if self._monitor is not None:
                group.create_task(self._poll_loop(self._monitor))
                group.create_task(self._overdue_loop(self._monitor))
            if self._controller is not None:
                group.create_task(self._action_loop(self._controller))
                group.create_task(self._list_test_loop(self._controller))
                group.create_task(self._allow_vips(self._controller))
            if self._stats_source is not None:
                group.create_task(self._status_loop(self._stats_source, node))
            if self.settings_watch is not None:
                group.create_task(self._verify_loop(self.settings_watch))
            group.create_task(self._retest_loop(node))

    def update_cluster(self, view: ElectionView) -> None:
        if view.servers:
            self._servers.use(view.servers)
        awaited = self.machine.view.awaited_position
        self._step(events.ClusterChanged(view))
        if self.machine.view.awaited_position not in (None, awaited):
            self._request_poll()
        self._on_change()

    def report(self) -> ResourceReport | None:
        if not self._check_freshness():
            return None  # the previous report stays valid until then
        current = report.report_of(self.machine, self._findings.published)
        if current.ineligible_text != self._logged_reason:
            self._logged_reason = current.ineligible_text
            self._log.info("place", elsewhere=current.ineligible_text)
        holds = self._is_verified or not self.machine.view.policy.is_synchronous
        verified_ms = self._checked_ms if holds else 0
        return current._replace(postmaster=self._findings.postmaster, verified_ms=verified_ms)

    def _check_freshness(self) -> bool:
        """Return True if a whole poll has run since this process started or was last frozen.

        An earlier message would make the node process forget that the primary has outlived the
        last report of its settings. After a freeze, this also requests that poll.
        """
        before_ms, self._awake_ms = self._awake_ms, clock.now_ms()
        if self._monitor is not None and self._awake_ms - before_ms > STALL_MS:
            self._poll_after_stall = self._request_poll()
        return self._has_polled and self._poll_after_stall is None

    def execute(self, command: Mapping[str, Any]) -> None:
        verb, is_accepted = command.get("verb"), command.get("accept_loss") is True
        if verb in ("retest", "survey") and not self._retests.full():
            self._retests.put_nowait(command)
        if verb == "restart" and self._node is not None:
            self._request_restart(command, self._node)
        if verb == "verify" and self._node is not None:
            if command["changed_ms"] >= self._checked_ms:
                self._settings_changed.set()
            self._node.reply(command, "", ok=True)
        if verb == "evict" and self._node is not None:
            self._request_eviction(command["node"])
            self._node.reply(command, "", ok=True)
        if verb not in ("takeover", "rejoin") or self._node is None:
            return
        reply = (commands.take_over if verb == "takeover" else commands.rejoin)(self.machine)
        if isinstance(reply, commands.Offer) and is_accepted:
            self._step(reply.consent)
            if reply.consent is events.Consent.EVICT_PRIMARY:
                self._expire_eviction_later()
        is_done, why = isinstance(reply, commands.Offer), reply.text.replace("\n", "; ")
        if verb == "takeover":
            self._log.warning("takeover_ordered", is_done=is_done, is_accepted=is_accepted, why=why)
        else:
            self._log.warning("rejoin_ordered", is_done=is_done, is_accepted=is_accepted, why=why)
        self._node.reply(command, reply.text, ok=is_done)
        self._on_change()

    def _request_eviction(self, node: str) -> None:
        record = self.machine.view.last_record
        if record is not None and record.node == node:
            self._step(events.SwitchoverForced(record.epoch))
            if (request := self.machine.eviction) and not request.accepts_loss:
                self._expire_eviction_later()  # --force must not prolong an accepted loss
            self._on_change()

    def _expire_eviction_later(self) -> None:
        """This needs a timer, because a witness has no polls that would advance the rules' time."""

        def expire() -> None:
            self._step(events.EvictionExpired())
            self._on_change()

        if self._eviction_timer is not None:
            self._eviction_timer.cancel()
        self._eviction_timer = asyncio.get_running_loop().call_later(eviction.VALID_S, expire)

    def _request_restart(self, command: Mapping[str, Any], node: NodeChannel) -> None:
        view = self.machine.view
        action = actions.Restart(command["pid"], view.is_primary, view.config.drain_ms)
        blocker = restart.blocker(self.machine, action)
        if blocker is None and not restart.is_under_way(self.machine):
            self._restart_error = ""
            self._step(events.RestartWanted(action))
            self._on_change()
        node.reply(command, blocker.text if blocker else "", ok=blocker is None)

    async def _survey(self, command: Mapping[str, Any], node: NodeChannel) -> None:
        """Reply with a `ServerSurvey` as JSON."""
        if self._stats_source is None or not self.machine.view.config.is_automatic:
            node.reply(command, restart.MANUAL.text, ok=False)
            return
        own = {"is_restarting": restart.is_under_way(self.machine), "error": self._restart_error}
        node.reply(command, json.dumps(own | await self._stats_source.survey()), ok=True)

    def apply_plan(self, plan: Plan) -> None:
        """Apply reloaded VIPs, members and timing. A change of `[postgresql]` needs a restart."""
        vips = [vip.address for vip in plan.vips]
        view = self._channel.view._replace(
            vips=vips,
            database_vips=[] if plan.vip_probes else vips,
            configured=plan.node.file_members,
            lease_ms=plan.timing.soft_ns // MS,
        )
        self._channel.show(view)
        node, promise_ms = plan.node, plan.timing.promise_ns // MS
        timeout_ms = node.fence.timeout_ms if node.fence else 0
        self._step(events.TimesChanged(TakeoverTimes(promise_ms, node.fence_delay_ms, timeout_ms)))

    def _step(self, event: events.Event) -> None:
        before, self.machine = self.machine, step(self.machine, event)
        self._phase_log.observe(before, self.machine, event, clock.now_ms())
        if self.machine.confirmed_epoch != before.confirmed_epoch:
            self._may_allow_vips.set()
        view = self.machine.view
        settings = view.poll.role, view.poll.loaded_us, view.stored.policy, view.cluster.incarnation
        if settings != self._settings:
            self._settings = settings
            self._settings_changed.set()

    async def _verify_loop(self, watch: SettingsWatch) -> None:
        """Keep `ResourceReport.verified_ms` ahead of the last change of a configuration file."""
        pause_s, settings = POLL_INTERVAL_S, self._settings
        while True:
            try:
                async with asyncio.timeout(pause_s):
                    await self._settings_changed.wait()
            except TimeoutError:
                pause_s = min(4 * pause_s, VERIFY_INTERVAL_MAX_S)
            await asyncio.sleep(URGENT_INTERVAL_S)  # the node process first notes the change
            self._settings_changed.clear()
            if settings != self._settings:
                pause_s, settings = POLL_INTERVAL_S, self._settings
            if self.machine.view.poll.role is not ServerRole.PRIMARY:
                continue
            began_ms, policy = clock.now_ms(), self.machine.view.policy
            is_upheld = await watch.upholds(policy)
            await self._request_poll().wait()
            view = self.machine.view
            if view.poll.role is ServerRole.PRIMARY and view.policy == policy:
                self._is_verified = commit_policy.is_verified(view, is_upheld_by_files=is_upheld)
                self._checked_ms = began_ms
                self._on_change()

    async def _poll_loop(self, monitor: Monitor) -> None:
        while True:
            requested, self._requested_poll = self._requested_poll, None
            await self._poll(monitor)
            self._has_polled = True
            if requested is self._poll_after_stall:
                self._poll_after_stall = None
            self._on_change()
            if requested is not None:
                requested.set()
            if self._requested_poll is None:
                await self._sleep(monitor)

    async def _poll(self, source: Monitor | Controller) -> None:
        async with self._polling:
            timer = asyncio.get_running_loop().call_later(POLL_INTERVAL_S, self._is_overdue.set)
            server = await source.poll()
            self._on_poll(server, is_bound=await self._is_bound(server))
            timer.cancel()
            self._is_overdue.clear()

    async def _is_bound(self, server: ServerState) -> bool:
        """Ask the guardian about the primary that a poll has registered, if a notice needs that."""
        machine, epoch = self.machine, self.machine.view.epoch
        is_needed = machine.unlock_notice is not None and server.role is ServerRole.PRIMARY
        if is_needed and self._controller and epoch and epoch == machine.confirmed_epoch:
            with contextlib.suppress(OSError):
                async with asyncio.timeout(POLL_INTERVAL_S):
                    return await self._controller.has_lease(epoch)
        return False

    async def _overdue_loop(self, monitor: Monitor) -> None:
        """Read the files while a poll hangs, because open sessions may still commit."""
        while await self._is_overdue.wait():
            server = await monitor.with_files(ServerState(ServerRole.STARTING))
            if self._is_overdue.is_set():
                self._step(
                    events.PollOverdue(server._replace(disk=self._findings.disk), clock.now_ms())
                )
                self._on_change()
                self._announce_hang()
            await asyncio.sleep(POLL_INTERVAL_S)

    def _on_request(self, request: TaskRequest) -> None:
        match request:
            case TaskRequest.REPORT:
                self._report()
            case TaskRequest.ANNOUNCE_UNLOCK:
                self._announce_unlock()
            case TaskRequest.POLL:
                self._request_poll()
            case _:
                assert_never(request)

    def _announce_unlock(self) -> None:
        before = self.machine.unlock_notice
        self._step(events.UnlockWanted(clock.now_ms()))
        if self.machine.unlock_notice != before:
            self._on_change()

    def _request_poll(self) -> asyncio.Event:
        self._requested_poll = self._requested_poll or asyncio.Event()
        self._end_sleep()
        return self._requested_poll

    def _end_sleep(self) -> None:
        if self._sleep_timeout is not None:
            self._sleep_timeout.reschedule(0)
            self._sleep_timeout = None

    def _on_poll(self, server: ServerState, *, is_bound: bool) -> None:
        if server.position:
            self._channel.send(WalFlushed(server.position))
        found = self._findings
        server = server._replace(
            disk=found.disk, announced_lists=found.announced_lists, is_unlocked=found.is_unlocked
        )
        self._step(events.Polled(server, clock.now_ms(), is_bound))
        self._count_notice_poll(server)

    def _count_notice_poll(self, server: ServerState) -> None:
        """Count the polls that find the server locked again, but cannot withdraw the notice."""
        machine = self.machine
        is_up = server.role in (ServerRole.STARTING, ServerRole.PRIMARY)
        is_waiting = is_up and machine.unlock_notice is not None and not server.is_unlocked
        self._notice_polls = self._notice_polls + 1 if is_waiting else 0
        is_stuck = self._notice_polls > NOTICE_POLLS and machine.is_confirmed
        problems = [conditions.PRIMARY_NOT_FENCED.report()] if is_stuck else []
        self._channel.set_problems("unlock_notice", problems)

    async def _sleep(self, monitor: Monitor) -> None:
        """Wait for the next poll of the server, which comes sooner if other nodes wait for it."""
        is_withdrawing = 0 < self._notice_polls <= NOTICE_POLLS
        self._is_sleep_short = is_withdrawing or schedule.is_poll_urgent(self.machine)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None) as self._sleep_timeout:
                await monitor.sleep(URGENT_INTERVAL_S if self._is_sleep_short else POLL_INTERVAL_S)
        self._sleep_timeout = None

    async def _status_loop(self, stats_source: StatsSource, node: NodeChannel) -> None:
        channel, positions = self._channel, (0, 0)
        while True:
            await self._send_status(stats_source, node)
            before, positions = positions, (channel.findings.flushed, channel.view.reached)
            if channel.view.is_steady and positions == before:
                await rest(channel, 2 * POLL_INTERVAL_S)
                next(self._samples)  # the pulse keeps its pace
            else:
                await asyncio.sleep(POLL_INTERVAL_S)

    async def _send_status(self, source: StatsSource, node: NodeChannel) -> None:
        async with self._sampling:
            stats, count = await source.poll(clock.now_ms()), next(self._samples)
            if self._has_polled:
                self._fact = summary.with_paced_lags(self._summary(stats), self._fact, count)
            pulse = count // postgresql.PULSE_POLLS
            self._send_with_fact(node, {**stats, postgresql.PULSE_KEY: pulse})

    def _announce_hang(self) -> None:
        """Update the countdown in `status` while the query for statistics hangs too."""
        machine, node = self.machine, self._node
        if node and self._sampling.locked() and eviction.is_hung(machine, machine.view.poll):
            self._fact = self._summary({})
            self._send_with_fact(
                node, {postgresql.KEY: self._findings.published.get(postgresql.KEY)}
            )

    def _send_with_fact(self, node: NodeChannel, stats: Mapping[str, Any]) -> None:
        # A pid ends the silence, after which the node process trusts the last report again.
        pid = self._findings.postmaster if self._check_freshness() else 0
        node.send_status({**stats, postgresql.FACT_KEY: self._fact, postgresql.PID_KEY: pid})

    async def _retest_loop(self, node: NodeChannel) -> None:
        """Tell a drill whether the server could start again, after publishing fresh findings."""
        while True:
            command = await self._retests.get()
            if command["verb"] == "survey":
                await self._survey(command, node)
                continue
            doubt = await self._stats_source.retest() if self._stats_source else ""
            if self._stats_source is not None:
                for _ in range(2):  # a problem clears only after two polls without it
                    await self._send_status(self._stats_source, node)
            problems = postgresql.decode(self._findings.published.get(postgresql.KEY))
            if fault := next(filter(prevents_start, problems), None):
                node.reply(command, f"{fault.cause}; {fault.remedy}", ok=False)
            elif not doubt and self._stats_source and not self._stats_source.is_retest_complete:
                node.reply(command, INCOMPLETE, ok=True)
            else:
                node.reply(command, doubt and unproven_start(doubt), ok=not doubt)

    def _summary(self, stats: Mapping[str, Any]) -> postgresql.ServerFact:
        machine, action = self.machine, self._action
        return summary.summarize(
            machine.view.poll._replace(disk=self._findings.disk),
            stats,
            action,
            self._controller.progress if self._controller and action is not None else "",
            is_held=machine.hold.problem(machine.view) is not None,
            has_successor=machine.disks.will_replace_primary(machine.view),
            given_up_in_s=report.given_up_in_s(machine, clock.now_ms()),
            phase=phase_name(type(machine.phase)),
        )

    async def _save_loop(self) -> None:
        """Write each change of the durable state to disk, and only then report it."""
        retry_s: float | None = None
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(retry_s):
                    await self._may_save.wait()
            self._may_save.clear()
            wanted = storage.record_to_save(self.machine)
            if wanted is None or await self._save(wanted):
                retry_s = None
            else:  # a witness polls no server, so nothing else may wake this task
                retry_s = min(2 * retry_s, SAVE_RETRY_MAX_S) if retry_s else RETRY_S

    async def _save(self, wanted: KeeperRecord) -> bool:
        is_routine = storage.is_routine(self.machine.view.stored, wanted)
        self._step(events.SaveBegun(wanted))
        try:
            await asyncio.to_thread(self._file.save, wanted)
        except OSError as error:
            self._log.error("line_not_stored", why=error.strerror or str(error))
            return False
        self._step(events.Saved(wanted))
        record, pair = describe_record(wanted.record), self.machine.view.cluster.two_node
        more = {"alone": wanted.is_alone} if pair or wanted.fallback_no is not None else {}
        if not is_routine:
            self._log.info("line_stored", line=record, fork=wanted.fork, **more)
        self._on_change()  # the state may have changed during the write
        return True

    async def _action_loop(self, controller: Controller) -> None:
        """Execute due actions one at a time. The backoff of one action never delays another."""
        loop = asyncio.get_running_loop()
        last: Action | None = None
        pause_s, repeat_at = RETRY_S, 0.0
        while True:
            await self._may_act.wait()
            self._may_act.clear()
            action = schedule.next_action(self.machine)
            if action is None:
                self._channel.set_problems("orders", [])
                continue
            if (type(action), action) != (type(last), last):  # tuples compare by their fields only
                last, pause_s = action, RETRY_S
            elif loop.time() < repeat_at:
                continue
            if await self._execute(controller, action):
                pause_s = RETRY_S
            repeat_at = loop.time() + pause_s
            loop.call_at(repeat_at, self._may_act.set)
            pause_s = min(2 * pause_s, RETRY_MAX_S)
            if isinstance(action, actions.Detach):
                answer_s = max(ANSWER_S, ANSWER_SYNCS * self.machine.disks.sync_ms / 1000)
                loop.call_later(answer_s, self._wait_no_longer, action.epoch)
            self._on_change()

    async def _execute(self, controller: Controller, action: Action) -> bool:
        """Run `action`, then poll the server and record the outcome. Return True on success."""
        before = self.machine.view

        def is_wanted() -> bool:
            return preemption.is_wanted(self.machine, action, before)

        self._step(events.ActionBegun(action))
        self._action = action
        outcome: events.ActionDone | events.ActionFailed
        try:
            outcome = events.ActionDone(action, await controller.execute(action, is_wanted))
        except PG_ERRORS as error:
            why = str(error) or type(error).__name__
            is_interrupted = isinstance(error, InterruptedError)
            if is_interrupted and preemption.is_overtaken(self.machine, action, before):
                why = OVERTAKEN
            if isinstance(action, actions.Restart):
                self._restart_error = why.encode("ascii", "replace").decode()[:ERROR_SIZE_MAX]
            outcome = events.ActionFailed(action, why, isinstance(error, TimeoutError))
        self._action, is_done = None, isinstance(outcome, events.ActionDone)
        self._log_outcome(outcome)
        if isinstance(action, actions.Detach | actions.Promote) and is_done:
            # Clients are waiting, and the monitor's open session saves the start of a backend.
            await self._request_poll().wait()
        elif not isinstance(action, actions.RegisterPromotion | actions.AwaitLease):
            # Those two do not change the server. Only a new session surely has reloaded settings.
            await self._poll(controller)
        self._step(outcome)
        return is_done

    def _log_outcome(self, outcome: events.ActionDone | events.ActionFailed) -> None:
        action, order = outcome.action, describe_action(outcome.action)
        if isinstance(outcome, events.ActionFailed):
            problem = conditions.ORDER_FAILED.report(action=order, error=outcome.why)
            self._channel.set_problems("orders", [problem])
            self._log.warning("order_failed", order=order, why=outcome.why)
            return
        self._channel.set_problems("orders", [])
        more = {}
        if isinstance(action, actions.Promote):
            more = {"why": action.why, "lost": action.lost, "action": "promote"}
            if action.lost == 0 and action.assumes_policy:
                more["synchronous"] = True
        self._log.info("order_done", order=order, **more)

    async def _list_test_loop(self, controller: Controller) -> None:
        """A test has no deadline: it delays no action, and the rules assume that it fails."""

        def is_due(test: actions.ListTest) -> bool:
            return test == schedule.due_list_test(self.machine)

        while await self._may_test_list.wait():
            self._may_test_list.clear()
            if (test := schedule.due_list_test(self.machine)) is not None:
                with contextlib.suppress(InterruptedError):
                    await while_wanted(self._test_list(controller, test), partial(is_due, test))

    async def _test_list(self, controller: Controller, test: actions.ListTest) -> None:
        pause_s = RETRY_S
        while True:
            with contextlib.suppress(*PG_ERRORS):
                if await controller.test_list(test):
                    self._step(events.ListIgnored())
                    self._request_poll()
                if not test.by_commit:  # a commit that returns proves no effect
                    break
            await asyncio.sleep(pause_s)
            pause_s = RETRY_S if test.by_commit else min(2 * pause_s, RETRY_MAX_S)
        async with self._polling:
            self._step(events.Checkpointed(test.change_no))
        self._request_poll()

    async def _allow_vips(self, controller: Controller) -> None:
        while True:
            await self._may_allow_vips.wait()
            self._may_allow_vips.clear()
            if (epoch := self.machine.confirmed_epoch) is not None:
                await controller.allow_vips(epoch)

    def _wait_no_longer(self, epoch: int) -> None:
        self._step(events.AnswersOverdue(epoch))
        self._on_change()

    def _on_change(self) -> None:
        """Publish the new state, and wake the tasks that save it and act on it."""
        if schedule.is_poll_urgent(self.machine) and not self._is_sleep_short:
            self._end_sleep()
        self._report()
        self._inform_tasks()
        if schedule.due_list_test(self.machine) is not None:
            self._may_test_list.set()
        self._may_save.set()
        self._may_act.set()

    def _inform_tasks(self) -> None:
        machine, channel = self.machine, self._channel
        shown = task_update.updated_view(channel.view, machine, has_polled=self._has_polled)
        is_idle = shown.is_paused and machine.hold.decision is None and not self.has_job()
        channel.publish(postgresql.PAUSED_KEY, machine.view.node if is_idle else None)
        self._update_steadiness(shown)
        channel.show(shown._replace(is_steady=self._steadiness.is_steady))

    def _update_steadiness(self, shown: TaskView) -> None:
        view, found, poll = self.machine.view, self._findings, self.machine.view.poll
        local = (
            (poll.role, poll.why, poll.is_streaming, poll.policy, poll.origin, poll.unreadable),
            (shown.primary, shown.is_paused, shown.is_held, shown.known_lists, shown.pair),
            (shown.configured, shown.vips, view.cluster.servers, found.problems),
            (shown.is_recovery_unsafe, shown.removed_standbys),
        )
        published = {**shown.peers, view.node: found.published}
        # A pause hides problems, and an operator may be working on the servers.
        is_managed = poll.is_known and shown.primary is not None and not shown.is_paused
        servers = [published.get(node, {}) for node in view.config.members] if is_managed else [{}]
        self._steadiness.update(local, servers, view.now_ms)

    def _report(self) -> None:
        if self._node is not None:
            self._node.publish()
