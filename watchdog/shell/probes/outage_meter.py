"""Measures the outage of a planned move as the other nodes see it, for `quorumdog drill`.

One node publishes a request as a fact. Every node then probes one target continuously until it
answers under the next coordinator, and publishes the longest time between two answers.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Callable
from typing import Final

from watchdog.core.readiness.probe_facts import ADDRESS, POSTGRESQL, Outage, ProbeOutcome
from watchdog.core.status import CoreStatus
from watchdog.shell.probes import services
from watchdog.shell.probes.observer import WAITS_MS, Observer, Survey
from watchdog.shell.probes.prober import Prober
from watchdog.timing import clock

SAMPLE_S: Final = 0.1
SAMPLE_CONNECT_S: Final = 0.25
MEASURE_MAX_S: Final = 180.0


class OutageMeter:
    """Measures for how long a VIP does not answer this node during a planned move."""

    def __init__(self, observer: Observer, prober: Prober, core: Callable[[], CoreStatus]) -> None:
        self._observer = observer
        self._prober = prober
        self._core = core

    def start(self) -> None:
        """Have all nodes measure the next move."""
        self._prober.request_measurement(1 + secrets.randbits(31))

    async def run(self) -> None:
        measuring: asyncio.Task[None] | None = None
        async with asyncio.TaskGroup() as tasks:
            while True:
                await self._prober.has_request.wait()
                self._prober.has_request.clear()
                if measuring:
                    measuring.cancel()
                measuring = tasks.create_task(self._measure())

    async def _measure(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(MEASURE_MAX_S):
                if (survey := self._prober.survey) and (outage := await self._longest_gap(survey)):
                    self._prober.report_outage(outage)

    async def _longest_gap(self, first: Survey) -> Outage | None:
        """Sample the first target that works now. Return None if this node takes over."""
        vip = min(first.probed, key=lambda vip: not first.configured(vip), default=None)
        if vip is None:
            return None
        for target in first.targets(vip):
            if await self._answers(first, vip, target):
                break
        else:
            return None
        answered_s, gap_s = clock.boot_s(), 0.0
        while True:
            await asyncio.sleep(SAMPLE_S)
            survey, asked_s = self._prober.survey or first, clock.boot_s()
            has_moved = survey.id != first.id
            if survey.vips != first.vips or (has_moved and survey.is_holder):
                return None
            if await self._answers(survey, vip, target):
                answered_s, gap_s = asked_s, max(gap_s, asked_s - answered_s)
                if has_moved:
                    return Outage(vip=vip, target=services.label_of(target), ms=round(gap_s * 1000))

    async def _answers(self, survey: Survey, vip: int, target: str) -> bool:
        if target == ADDRESS:
            is_here = self._core()["escalated"]
            return is_here or bool(await self._observer.resolve(survey.vips[vip], WAITS_MS[0]))
        port = str(survey.offer["postgresql_port"]) if target == POSTGRESQL else target
        return (
            await services.probe(survey.vips[vip], port, connect_s=SAMPLE_CONNECT_S)
            == ProbeOutcome.OK
        )
