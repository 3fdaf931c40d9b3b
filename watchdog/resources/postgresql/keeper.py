"""The main loop of the *keeper*, the process that manages the local PostgreSQL server.

The loop polls the server, runs actions and reports to the election. `PrimaryValidator` makes the
decisions; this module does the I/O and the waiting. The record of which node is the primary is
always on disk before it is announced to the peers.
"""

import asyncio
import contextlib
import itertools
import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Protocol

from watchdog.child.resource_api import ClusterView, NodeChannel, ResourceReport
from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.actions import Action, DetachResult, describe_action
from watchdog.resources.postgresql.rules.cluster_state import ClusterState, ServerMembers
from watchdog.resources.postgresql.rules.pair import TakeoverTimes
from watchdog.resources.postgresql.rules.readiness import UNPREPARED
from watchdog.resources.postgresql.rules.requirements import ReadinessProblem
from watchdog.resources.postgresql.rules.server import (
    RECORD_KEY,
    KeeperRecord,
    PrimaryRecord,
    Provenance,
    ServerState,
    describe_record,
)
from watchdog.resources.postgresql.rules.synchronous import policy_of
from watchdog.resources.postgresql.rules.validator import PrimaryValidator
from watchdog.resources.postgresql.session import PG_ERRORS
from watchdog.status import postgresql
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
        values = stored._asdict()
        values = {RECORD_KEY: values.pop("record"), **values}
        self._file.write(json.dumps(values, ensure_ascii=False).encode())


def _decode_state(payload: bytes | None) -> KeeperRecord:
    if payload is None:
        return KeeperRecord()
    values: dict[str, Any] = json.loads(payload)
    known = {key: values[key] for key in KeeperRecord._fields if key in values}  # may be missing
    known["policy"] = policy_of(values.get("policy"))
    known["record"] = PrimaryRecord(*values[RECORD_KEY]) if values[RECORD_KEY] else None
    known["provenance"] = Provenance(*values.get("provenance", ())[: len(Provenance._fields)])
    return KeeperRecord(**known)


POLL_INTERVAL_S: Final = 1.0
"""The interval between polls. A server exit is noticed immediately."""
URGENT_INTERVAL_S: Final = 0.05
"""The interval between polls of the server while a switchover or failover waits for its state."""
RETRY_S: Final = 0.2
"""The delay before an action is repeated. It doubles with each failure."""
RETRY_MAX_S: Final = 30.0
SAVE_RETRY_MAX_S: Final = 2.0
"""The longest delay before a failed write of the state file is repeated. It is short, because the
VIPs may be waiting for that write."""
LOG_REMEDY: Final = "it is retried; see the logs of quorumdog and PostgreSQL"
ANSWER_S: Final = 2.0
"""How long a failover waits for a reachable node to report its WAL position."""
ANSWER_SYNCS: Final = 25
"""On a slow disk, a failover waits for a node's WAL position for as long as this many fsync calls
take, if that exceeds ANSWER_S. The slow standby may be the one with the most WAL."""


class Monitor(Protocol):
    async def poll(self) -> ServerState:
        """Return the server's current state."""

    async def sleep(self, seconds: float) -> None:
        """Wait until the next poll is due."""


class Controller(Protocol):
    sync_s: float
    """How long the disk has recently needed for a sync; 0 if it is not slow."""

    async def poll(self) -> ServerState:
        """Poll the server outside the regular schedule."""

    async def execute(self, action: Action, is_wanted: Callable[[], bool]) -> DetachResult | None:
        """Run `action`. Raises OSError, PgRefusedError, PgProtocolError or ValueError."""

    async def allow_vips(self, epoch: int) -> None:
        """Let the guardian process add the VIPs, which it withholds during a promotion."""

    @property
    def progress(self) -> str:
        """The progress of the current action; "" if there is none."""


class StatsSource(Protocol):
    async def poll(self, now_ms: int) -> dict[str, Any]:
        """Return the current statistics."""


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
        validator: PrimaryValidator,
        file: KeeperStateFile,
        monitor: Monitor | None,
        log: LogWriter,
        controller: Controller | None = None,
        stats_source: StatsSource | None = None,
        servers: ServerMembers | None = None,
        state: ClusterState | None = None,
        background: Sequence[BackgroundTask] = (),
    ) -> None:
        self._background = background
        self._state = state or ClusterState()
        self._state.on_publish = self._report
        self._servers = servers or ServerMembers()
        self._validator = validator
        self._file = file
        self._monitor = monitor
        self._controller = controller
        self._stats_source = stats_source
        self._log = log
        self._node: NodeChannel | None = None
        self._has_polled = monitor is None
        self._state.is_held = self._state.is_unprepared = not self._has_polled
        self._logged_reason: str | None = None
        self._action: Action | None = None
        """The action that is running."""
        self._may_save = asyncio.Event()
        self._may_act = asyncio.Event()
        self._may_allow_vips = asyncio.Event()
        self._confirmed = 0
        self._polling = asyncio.Lock()
        """A lock that keeps a slow poll from overwriting the result of a later one."""
        self._sleep_timeout: asyncio.Timeout | None = None
        """The wait for the next poll, which an urgent change cuts short."""
        self._is_sleep_short = False
        self._requested_poll: asyncio.Event | None = None
        """A pending request for an immediate poll. The event is set when a poll that began after
        the request has finished."""

    async def run(self, node: NodeChannel) -> None:
        self._node = node
        async with asyncio.TaskGroup() as group:
            for task in self._background:
                group.create_task(task.run())
            group.create_task(self._save_loop())
            if self._monitor is not None:
                group.create_task(self._poll_loop(self._monitor))
            if self._controller is not None:
                group.create_task(self._action_loop(self._controller))
                group.create_task(self._allow_vips(self._controller))
            if self._stats_source is not None:
                group.create_task(self._status_loop(self._stats_source, node))

    def update_cluster(self, view: ClusterView) -> None:
        if view.servers:
            self._servers.use(view.servers)
        awaited = self._validator.awaited_position
        self._validator.on_cluster_view(view)
        if self._validator.awaited_position not in (None, awaited):
            self._request_poll()
        self._on_change()

    def report(self) -> ResourceReport | None:
        if not self._has_polled:
            return None  # the previous keeper process's report stays valid until then
        report = self._validator.decide(self._state.published)
        if self._validator.confirmed_epoch != self._confirmed:
            self._confirmed = self._validator.confirmed_epoch
            self._may_allow_vips.set()
            self._may_save.set()
        if report.ineligible_text != self._logged_reason:
            self._logged_reason = report.ineligible_text
            self._log.info("place", elsewhere=report.ineligible_text)
        return report

    def execute(self, command: Mapping[str, Any]) -> None:
        verb, is_accepted = command.get("verb"), command.get("accept_loss") is True
        if verb not in ("takeover", "rejoin") or self._node is None:
            return
        decide = self._validator.take_over if verb == "takeover" else self._validator.hold.discard
        is_done, text = decide(is_accepted=is_accepted)
        why = text.replace("\n", "; ")
        if verb == "takeover":
            self._log.warning("takeover_ordered", is_done=is_done, is_accepted=is_accepted, why=why)
        else:
            self._log.warning("rejoin_ordered", is_done=is_done, is_accepted=is_accepted, why=why)
        self._node.reply(command, text, ok=is_done)
        self._on_change()

    def apply_plan(self, plan: Plan) -> None:
        """Apply reloaded VIPs, members and timing. A change of `[postgresql]` needs a restart."""
        self._state.vips = [vip.address for vip in plan.vips]
        self._state.configured = plan.node.file_members
        node, promise_ms = plan.node, plan.timing.promise_ns // MS
        timeout_ms = node.fence.timeout_ms if node.fence else 0
        self._validator.use_times(TakeoverTimes(promise_ms, node.fence_delay_ms, timeout_ms))

    async def _poll_loop(self, monitor: Monitor) -> None:
        while True:
            requested, self._requested_poll = self._requested_poll, None
            async with self._polling:
                self._on_poll(await monitor.poll())
            self._has_polled = True
            self._on_change()
            if requested is not None:
                requested.set()
            if self._requested_poll is None:
                await self._sleep(monitor)

    def _request_poll(self) -> asyncio.Event:
        self._requested_poll = self._requested_poll or asyncio.Event()
        self._end_sleep()
        return self._requested_poll

    def _end_sleep(self) -> None:
        if self._sleep_timeout is not None:
            self._sleep_timeout.reschedule(0)
            self._sleep_timeout = None

    def _on_poll(self, server: ServerState) -> None:
        self._state.flushed = server.position or self._state.flushed
        server = server._replace(announced_lists=self._state.announced_lists)
        self._validator.on_poll(server._replace(disk=self._state.disk), clock.now_ms())

    async def _sleep(self, monitor: Monitor) -> None:
        """Wait for the next poll of the server, which comes sooner if other nodes wait for it."""
        self._is_sleep_short = self._validator.is_urgent
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None) as self._sleep_timeout:
                await monitor.sleep(URGENT_INTERVAL_S if self._is_sleep_short else POLL_INTERVAL_S)
        self._sleep_timeout = None

    async def _status_loop(self, stats_source: StatsSource, node: NodeChannel) -> None:
        fact: postgresql.ServerFact | None = None
        for count in itertools.count():
            stats = await stats_source.poll(clock.now_ms())
            if self._has_polled:
                fact = actions.with_paced_lags(self._summary(stats), fact, count)
            node.send_status({**stats, postgresql.FACT_KEY: fact})
            await asyncio.sleep(POLL_INTERVAL_S)

    def _summary(self, stats: Mapping[str, Any]) -> postgresql.ServerFact:
        validator, action = self._validator, self._action
        return actions.summarize(
            validator.last_poll._replace(disk=self._state.disk),
            stats,
            action,
            self._controller.progress if self._controller and action is not None else "",
            is_held=validator.hold.problem is not None,
            has_successor=validator.has_successor,
        )

    async def _save_loop(self) -> None:
        """Write each change of the durable state to disk, and only then report it."""
        retry_s: float | None = None
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(retry_s):
                    await self._may_save.wait()
            self._may_save.clear()
            wanted = self._validator.to_save()
            if wanted is None or await self._save(wanted):
                retry_s = None
            else:  # a witness polls no server, so nothing else may wake this task
                retry_s = min(2 * retry_s, SAVE_RETRY_MAX_S) if retry_s else RETRY_S

    async def _save(self, wanted: KeeperRecord) -> bool:
        try:
            await asyncio.to_thread(self._file.save, wanted)
        except OSError as error:
            self._log.error("line_not_stored", why=error.strerror or str(error))
            return False
        self._validator.on_saved(wanted)
        record, pair = describe_record(wanted.record), self._validator.cluster.two_node
        more = {"alone": wanted.is_alone} if pair else {}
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
            action = self._validator.next_action()
            if action is None:
                self._state.set_problems("orders", [])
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
                answer_s = max(ANSWER_S, ANSWER_SYNCS * self._validator.sync_ms / 1000)
                loop.call_later(answer_s, self._wait_no_longer, action.epoch)
            self._on_change()

    async def _execute(self, controller: Controller, action: Action) -> bool:
        """Run `action`, then poll the server and record the outcome. Return True on success."""
        before, result, failure = self._validator.cluster, None, ""

        def is_wanted() -> bool:
            now = self._validator.cluster
            is_cancelled = isinstance(action, actions.ShutDown) and not now.preparation
            return now.epoch == before.epoch and not is_cancelled

        self._validator.begun(action)
        self._action = action
        try:
            result = await controller.execute(action, is_wanted)
        except PG_ERRORS as error:
            failure = str(error) or type(error).__name__
            if isinstance(error, TimeoutError):
                self._validator.timed_out(action)
        self._action = None
        self._log_outcome(action, failure)
        if isinstance(action, actions.Detach | actions.Promote) and not failure:
            # Clients are waiting, and the monitor's open session saves the start of a backend.
            await self._request_poll().wait()
        elif not isinstance(action, actions.RegisterPromotion | actions.AwaitLease):
            # Those two do not change the server. Only a new session surely has reloaded settings.
            async with self._polling:
                self._on_poll(await controller.poll())
        if failure:
            self._validator.failed(action, failure)
        else:
            self._validator.done(action, result)
        return not failure

    def _log_outcome(self, action: Action, failure: str) -> None:
        order = describe_action(action)
        problem = ReadinessProblem("order_failed", f"cannot {order}: {failure}", LOG_REMEDY)
        self._state.set_problems("orders", [problem] if failure else [])
        if failure:
            self._log.warning("order_failed", order=order, why=failure)
            return
        more = {}
        if isinstance(action, actions.Promote):
            more = {"why": action.why, "lost": action.lost, "action": "promote"}
        self._log.info("order_done", order=order, **more)

    async def _allow_vips(self, controller: Controller) -> None:
        while True:
            await self._may_allow_vips.wait()
            self._may_allow_vips.clear()
            await controller.allow_vips(self._confirmed)

    def _wait_no_longer(self, epoch: int) -> None:
        self._validator.wait_no_longer(epoch)
        self._on_change()

    def _on_change(self) -> None:
        """Publish the new state, and wake the tasks that save it and act on it."""
        if self._validator.is_urgent and not self._is_sleep_short:
            self._end_sleep()
        self._report()
        self._state.primary, self._state.peers = self._validator.primary, self._validator.published
        cluster = self._validator.cluster
        self._state.is_paused = cluster.paused
        self._state.restart_epoch = cluster.epoch if self._validator.may_restart else 0
        if self._state.restart_epoch:
            self._state.on_restart_allowed()
        self._state.is_held = self._validator.hold.is_held or not self._has_polled
        is_unprepared = self._validator.is_unprepared
        self._state.is_unprepared = is_unprepared or not self._has_polled
        self._state.restore_problem = UNPREPARED if is_unprepared else self._validator.hold.problem
        self._state.pair = self._validator.pair_state
        self._state.known_lists = self._validator.known_lists
        self._state.reached = self._validator.reached
        self._state.sync_s = max(self._validator.cluster.sync_ms, self._validator.sync_ms) / 1000
        if self._controller is not None:
            self._controller.sync_s = self._state.sync_s
        self._may_save.set()
        self._may_act.set()

    def _report(self) -> None:
        if self._node is not None:
            self._node.publish()
