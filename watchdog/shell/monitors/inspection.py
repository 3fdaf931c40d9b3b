"""Publishes whether this node could run its scripts, and open new connections to its peers.

The guardian has the scripts inspected whenever one changes (`watchdog.scripts.inspection`). An
established connection survives a firewall rule that rejects new ones, so those are tested here.
The results are only reported: they close no connection and move no VIP.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Coroutine
from typing import Final

from watchdog.core.events import FactReported
from watchdog.core.readiness.drill import shortened
from watchdog.shell.inbox import Inbox
from watchdog.status import facts
from watchdog.status.drill import RETEST_S, Retest, unproven_start
from watchdog.status.inspection import TOPIC, InspectionFact, ProgramFault

PERIOD_S: Final = 20.0
CLOSED_PERIOD_S: Final = 2.0
RETRY_S: Final = 0.5
ATTEMPTS: Final = 3


class InspectionMonitor:
    """`heard` returns the nodes that are known to be alive, and `is_closed` tests one of them."""

    def __init__(
        self,
        inbox: Inbox,
        heard: Callable[[], Collection[str]],
        is_closed: Callable[[str], Awaitable[bool]],
    ) -> None:
        self._inbox = inbox
        self._heard = heard
        self._is_closed = is_closed
        self._fact = InspectionFact(programs=[], master_error="", closed_peers=[])
        self._published = b""

    def programs_inspected(self, faults: list[ProgramFault]) -> None:
        self._fact["programs"] = [
            one | {"error": shortened(one["error"]), "repair": shortened(one["repair"])}
            for one in faults
        ]
        self._publish()

    def master_scripts_ran(self, error: str) -> None:
        self._fact["master_error"] = shortened(error)
        self._publish()

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CLOSED_PERIOD_S if self._fact["closed_peers"] else PERIOD_S)
            await self.test_connections()

    async def retest(
        self,
        programs: Callable[[], Coroutine[None, None, bool]],
        server: Callable[[], Coroutine[None, None, Retest]],
    ) -> Retest:
        """Repeat the infrequent tests for a drill. Their findings are published as usual."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RETEST_S), asyncio.TaskGroup() as tasks:
                inspected, tested = tasks.create_task(programs()), tasks.create_task(server())
                tasks.create_task(self.test_connections())
        late = unproven_start(f"its test took more than {RETEST_S:g} s")
        result = (
            Retest(is_complete=False, objection=late) if tested.cancelled() else tested.result()
        )
        is_complete = not inspected.cancelled() and inspected.result() and result["is_complete"]
        return Retest(is_complete=is_complete, objection=shortened(result["objection"]))

    async def test_connections(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tests = {peer: tasks.create_task(self._stays_closed(peer)) for peer in self._heard()}
        self._fact["closed_peers"] = sorted(peer for peer, test in tests.items() if test.result())
        self._publish()

    async def _stays_closed(self, peer: str) -> bool:
        for _ in range(ATTEMPTS):
            if not await self._is_closed(peer):
                return False
            await asyncio.sleep(RETRY_S)
            if peer not in self._heard():
                return False
        return True

    def _publish(self) -> None:
        fact, data = self._fact, b""
        if any(fact.values()):
            first = {"programs": fact["programs"][:1]}
            data = facts.encode(fact) or facts.encode({**fact, **first}) or facts.encode(first)
        if data != self._published:
            self._published = data
            self._inbox.put_local(FactReported(TOPIC, data))
