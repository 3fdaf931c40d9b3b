"""Looks at the server, stores the line, and reports to the node process.

`judge` decides. Here are the order and the waits: a line is on the disk before a note says so.
"""

import asyncio
import contextlib
import signal
from collections.abc import Callable
from typing import Any, Final, Protocol

from watchdog.child.node_link import NodeLink
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import PlanFeed, PlanUpdate
from watchdog.plan.model import IpcPlan
from watchdog.resources.api import ClusterView, PeerView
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
from watchdog.resources.postgresql.rules.validator import EligibilityReport, PrimaryValidator
from watchdog.resources.postgresql.state_file import KeeperStateFile
from watchdog.resources.postgresql.tasks.cluster_state import ClusterState, ReadinessProblem
from watchdog.timing import clock

NAME: Final = "keeper"
"""Under this name the node process knows it."""
EVERY_S: Final = 1.0
"""Time between two looks. The end of the server is noticed at once."""
SOON_S: Final = 0.05
"""The same during a planned switchover."""
REPEAT_S: Final = 5.0
VALID_MS: Final = 15_000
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
    ) -> None:
        self._state = state or ClusterState()
        self._state.on_publish = self._report
        self._servers = servers or ServerMembers()
        self._judge = judge
        self._file = file
        self._eyes = eyes
        self._hand = hand
        self._surveyor = surveyor
        self._log = log
        self._link: NodeLink | None = None
        self._has_looked = eyes is None
        self._reported: EligibilityReport | None = None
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

    async def run(self, ipc: IpcPlan, feed: PlanFeed | None = None) -> None:
        """Work until SIGTERM."""
        stopped = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopped.set)
        self._link = NodeLink(ipc.path, ipc.authkey_file, REPEAT_S, self, self._log, NAME)
        if feed is not None:
            feed.listen(asyncio.get_running_loop(), self._take_plan)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(work) for work in (self._link.run(), self._remember())]
            if self._eyes is not None:
                tasks.append(group.create_task(self._watch(self._eyes)))
            if self._hand is not None:
                tasks.append(group.create_task(self._obey(self._hand)))
                tasks.append(group.create_task(self._allow_vips(self._hand)))
            if self._surveyor is not None:
                tasks.append(group.create_task(self._tell(self._surveyor)))
            await stopped.wait()
            for task in tasks:
                task.cancel()
        self._log.info("stopped")

    def _take_plan(self, delivery: PlanUpdate) -> None:
        assert self._link is not None, "a reload before the start"
        self._link.change(delivery.plan.node.ipc.authkey_file, REPEAT_S)
        self._log.use_json(is_json=delivery.plan.node.log_json)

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

    async def _tell(self, surveyor: StatsSource) -> None:
        """Send what `status` shows of the server, as an answer that needs no question."""
        while True:
            found = await surveyor.look(clock.now_ms())
            if self._link is not None:
                self._link.send({"verb": "answer", "rid": 0, "ok": True, "body": found})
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

    def _report(self, *, is_repeat: bool = False) -> None:
        if not self._has_looked:
            return  # the last report of an earlier keeper stays valid, so a coordinator leads on
        said = self._judge.decide(self._state.published)
        if said.confirmed != self._confirmed:
            self._confirmed = said.confirmed
            self._may_allow_vips.set()
        work = self._progress()
        if work and not said.warning:
            said = said._replace(warning=f"PostgreSQL: {work}")
        if said == self._reported and not is_repeat:
            return
        if self._reported is None or said.elsewhere != self._reported.elsewhere:
            self._log.info("place", elsewhere=said.elsewhere)
        if self._link is not None and self._link.send(body_of(said)):
            self._reported = said

    def _take_over(self, push: dict[str, Any]) -> None:
        is_accepted = push.get("accept_loss") is True
        is_done, text = self._judge.take_over(is_accepted=is_accepted)
        self._log.warning("takeover_ordered", is_done=is_done, why=text)
        if self._link is not None:
            body = {"MESSAGE": text}
            self._link.send({"verb": "answer", "rid": push["rid"], "ok": is_done, "body": body})
        self._go_on()

    # --- messages of the node process (watchdog.child.node_link)

    def registered(self) -> None:
        """Send the report: the node process may have been restarted."""
        self._report(is_repeat=True)

    def repeat(self) -> None:
        """Send the report again before it expires."""
        self._report(is_repeat=True)

    def pushed(self, push: dict[str, Any]) -> None:
        """The facts of the election have changed, or an operator wants something.

        Other messages are for lifecheck.
        """
        if push.get("verb") == "takeover":
            self._take_over(push)
        if push.get("event") == "council":
            if "servers" in push:
                self._servers.use(push["servers"])
            self._judge.convened(council_of(push))
            self._go_on()


def council_of(push: dict[str, Any]) -> ClusterView:
    """Return the facts in a message of the node process."""
    others = tuple(
        PeerView(**{key: row[key] for key in PeerView._fields}) for row in push["others"]
    )
    facts = {key: push[key] for key in ClusterView._fields if key in push and key != "others"}
    facts["coming"] = tuple((name, weight) for name, weight in push.get("coming", ()))
    return ClusterView(others=others, **facts)


def body_of(said: EligibilityReport) -> dict[str, object]:
    """Return the native request that carries the report."""
    own = {
        "verdict": "alive",
        "reason": said.warning,
        "elsewhere": said.elsewhere,
        "note": said.note,
        "consent": said.consent,
        "preparation": said.preparation._asdict(),
    }
    return {"verb": "report", "own": own, "peers": {}, "valid_ms": VALID_MS}
