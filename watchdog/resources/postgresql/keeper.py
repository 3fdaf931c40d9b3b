"""Looks at the server, stores the line, and reports to the node process.

`judge` decides. Here are the order and the waits: a line is on the disk before a note says so.
"""

import asyncio
import contextlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, Protocol

from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.resources.api import ClusterView, NodeChannel, ResourceReport
from watchdog.resources.postgresql.client.protocol import PgProtocolError
from watchdog.resources.postgresql.client.session import PgRefusedError
from watchdog.resources.postgresql.members import ServerMembers
from watchdog.resources.postgresql.rules.actions import (
    AwaitLease,
    Detach,
    DetachResult,
    Order,
    Promote,
    RegisterPromotion,
    Rejoin,
    RestartPrimary,
    ShutDown,
    StartStandby,
)
from watchdog.resources.postgresql.rules.actions import words as words_of
from watchdog.resources.postgresql.rules.record import KeeperRecord, words
from watchdog.resources.postgresql.rules.server import ServerState
from watchdog.resources.postgresql.rules.validator import PrimaryValidator
from watchdog.resources.postgresql.state_file import KeeperStateFile
from watchdog.resources.postgresql.tasks.cluster_state import ClusterState, ReadinessProblem
from watchdog.timing import clock

EVERY_S: Final = 1.0
"""Time between two looks. The end of the server is noticed at once."""
SOON_S: Final = 0.05
"""The same during a planned switchover."""
AGAIN_S: Final = 0.2
"""Pause before the same order is repeated. It doubles with each failure."""
AGAIN_MAX_S: Final = 30.0
LONG: Final = (ShutDown, RestartPrimary, StartStandby, Rejoin)
"""Orders that may take long, or need an operator after a failure."""
LOG_REMEDY: Final = "it is retried; see the logs of quorumdog and PostgreSQL"
ANSWER_S: Final = 2.0
"""How long a standby is waited for that has a keeper, but does not answer."""


class Monitor(Protocol):
    """What looks at the server."""

    async def look(self) -> ServerState:
        """Look once."""

    async def rest(self, seconds: float) -> None:
        """Wait for the next look."""


class Controller(Protocol):
    """What acts on the server."""

    async def look(self) -> ServerState:
        """Look once, beside the regular looks."""

    async def carry_out(self, order: Order, is_wanted: Callable[[], bool]) -> DetachResult | None:
        """Run `order` and wait for it. Raises OSError, RefusedError, ProtocolError, ValueError."""

    async def allow_vips(self, epoch: int) -> None:
        """Let the guardian add the VIPs that it held back during a promotion."""

    @property
    def progress(self) -> str:
        """What is being done now; "" if there is nothing to say."""


class StatsSource(Protocol):
    """What collects the facts for `status`."""

    async def look(self, now_ms: int) -> dict[str, Any]:
        """Look once."""


class BackgroundTask(Protocol):
    """Work that runs for as long as the keeper does."""

    async def run(self) -> None: ...


class Keeper:
    """One keeper. `eyes` is None on a witness, `hand` if this node promotes nothing."""

    def __init__(
        self,
        judge: PrimaryValidator,
        file: KeeperStateFile,
        eyes: Monitor | None,
        log: LogWriter,
        hand: Controller | None = None,
        surveyor: StatsSource | None = None,
        servers: ServerMembers | None = None,
        state: ClusterState | None = None,
        background: Sequence[BackgroundTask] = (),
    ) -> None:
        self._background = background
        self._state = state or ClusterState()
        self._state.on_publish = self._report
        self._servers = servers or ServerMembers()
        self._judge = judge
        self._file = file
        self._eyes = eyes
        self._hand = hand
        self._surveyor = surveyor
        self._log = log
        self._node: NodeChannel | None = None
        self._has_looked = eyes is None
        self._logged_reason: str | None = None
        self._progress: Callable[[], str] = str
        """What a long order does, for `status`."""
        self._may_save = asyncio.Event()
        self._may_act = asyncio.Event()
        self._may_allow_vips = asyncio.Event()
        self._confirmed = 0
        self._polling = asyncio.Lock()
        """Keeps a slow poll from overwriting the result of a later one."""
        self._nap: asyncio.Timeout | None = None
        """The present wait for the next look."""

    async def run(self, node: NodeChannel) -> None:
        self._node = node
        async with asyncio.TaskGroup() as group:
            for task in self._background:
                group.create_task(task.run())
            group.create_task(self._remember())
            if self._eyes is not None:
                group.create_task(self._watch(self._eyes))
            if self._hand is not None:
                group.create_task(self._obey(self._hand))
                group.create_task(self._allow_vips(self._hand))
            if self._surveyor is not None:
                group.create_task(self._tell(self._surveyor, node))

    def update_cluster(self, view: ClusterView) -> None:
        if view.servers:
            self._servers.use(view.servers)
        self._judge.convened(view)
        self._go_on()

    def report(self) -> ResourceReport | None:
        if not self._has_looked:
            return None  # the last report of an earlier keeper stays valid until then
        report = self._judge.decide(self._state.published)
        if self._judge.confirmed_epoch != self._confirmed:
            self._confirmed = self._judge.confirmed_epoch
            self._may_allow_vips.set()
        if report.ineligible_text != self._logged_reason:
            self._logged_reason = report.ineligible_text
            self._log.info("place", elsewhere=report.ineligible_text)
        work = self._progress()
        return report._replace(warning=report.warning or (work and f"PostgreSQL: {work}"))

    def execute(self, command: Mapping[str, Any]) -> None:
        if command.get("verb") != "takeover" or self._node is None:
            return
        is_done, text = self._judge.take_over(is_accepted=command.get("accept_loss") is True)
        self._log.warning("takeover_ordered", is_done=is_done, why=text)
        self._node.reply(command, text, ok=is_done)
        self._go_on()

    def apply_plan(self, plan: Plan) -> None:
        """Do nothing: a change of `[postgresql]` needs a restart."""

    async def _watch(self, eyes: Monitor) -> None:
        """Look at the server again and again."""
        while True:
            async with self._polling:
                self._judge.looked(await eyes.look(), clock.now_ms())
            self._has_looked = True
            self._go_on()
            await self._rest(eyes)

    async def _rest(self, eyes: Monitor) -> None:
        """Wait for the next look: less if a successor must prove its position meanwhile."""
        if self._judge.is_urgent:
            await eyes.rest(SOON_S)
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None) as self._nap:
                await eyes.rest(EVERY_S)
        self._nap = None

    async def _tell(self, surveyor: StatsSource, node: NodeChannel) -> None:
        """Send what `status` shows of the server, as an answer that needs no question."""
        while True:
            node.send_status(await surveyor.look(clock.now_ms()))
            await asyncio.sleep(EVERY_S)

    async def _remember(self) -> None:
        """Store what must be stored, and report after that."""
        while True:
            await self._may_save.wait()
            self._may_save.clear()
            wanted = self._judge.to_save()
            if wanted is not None:
                await self._save(wanted)

    async def _save(self, wanted: KeeperRecord) -> None:
        try:
            await asyncio.to_thread(self._file.save, wanted)
        except OSError as error:
            self._log.error("line_not_stored", why=error.strerror or str(error))
            return
        self._judge.saved(wanted)
        self._log.info("line_stored", line=words(wanted.line), fork=wanted.fork)
        self._go_on()  # newer facts may have come meanwhile

    async def _obey(self, hand: Controller) -> None:
        """Carry out one order after the other. The backoff of one never delays another."""
        loop = asyncio.get_running_loop()
        last: Order | None = None
        pause_s, repeat_at = AGAIN_S, 0.0
        while True:
            await self._may_act.wait()
            self._may_act.clear()
            order = self._judge.order()
            if order is None:
                self._state.set_problems("orders", [])
                continue
            if (type(order), order) != (type(last), last):  # tuples compare by their fields only
                last, pause_s = order, AGAIN_S
            elif loop.time() < repeat_at:
                continue
            if await self._execute(hand, order):
                pause_s = AGAIN_S
            repeat_at = loop.time() + pause_s
            loop.call_at(repeat_at, self._may_act.set)
            pause_s = min(2 * pause_s, AGAIN_MAX_S)
            if isinstance(order, Detach):
                loop.call_later(ANSWER_S, self._wait_no_longer, order.epoch)
            self._go_on()

    async def _execute(self, hand: Controller, order: Order) -> bool:
        """Return True if the order succeeded. The rules get its outcome together with a poll."""
        before, result, failure = self._judge.council, None, ""

        def is_wanted() -> bool:
            now = self._judge.council
            return now.epoch == before.epoch and bool(
                now.preparation or not isinstance(order, ShutDown)
            )

        self._judge.begun(order)
        self._progress = (lambda: hand.progress) if isinstance(order, LONG) else str
        try:
            result = await hand.carry_out(order, is_wanted)
        except (OSError, PgRefusedError, PgProtocolError, ValueError) as error:
            failure = str(error) or type(error).__name__
        self._progress = str
        self._log_outcome(order, failure)
        if not isinstance(order, RegisterPromotion | AwaitLease):  # these do not change the server
            async with self._polling:
                self._judge.looked(await hand.look(), clock.now_ms())
        if failure:
            self._judge.failed(order, failure)
        else:
            self._judge.done(order, result)
        return not failure

    def _log_outcome(self, order: Order, failure: str) -> None:
        problem = ReadinessProblem(
            "order_failed", f"cannot {words_of(order)}: {failure}", LOG_REMEDY
        )
        self._state.set_problems("orders", [problem] if failure else [])
        if failure:
            self._log.warning("order_failed", order=words_of(order), why=failure)
            return
        more = {}
        if isinstance(order, Promote):
            more = {"why": order.why, "lost": order.lost, "action": "promote"}
        self._log.info("order_done", order=words_of(order), **more)

    async def _allow_vips(self, hand: Controller) -> None:
        while True:
            await self._may_allow_vips.wait()
            self._may_allow_vips.clear()
            await hand.allow_vips(self._confirmed)

    def _wait_no_longer(self, epoch: int) -> None:
        self._judge.wait_no_longer(epoch)
        self._go_on()

    def _go_on(self) -> None:
        """Something has changed: report it, and do what follows."""
        if self._judge.is_urgent and self._nap is not None:
            self._nap.reschedule(0)
            self._nap = None
        self._report()
        self._state.primary, self._state.peers = self._judge.primary, self._judge.published
        self._state.is_paused = self._judge.is_paused
        self._may_save.set()
        self._may_act.set()

    def _report(self) -> None:
        if self._node is not None:
            self._node.publish()
