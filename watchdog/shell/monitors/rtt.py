"""Warns if round-trip times to the peers are too long for the configured timing.

The kernel tracks each connection's recent minimum RTT. It must exceed the limit in two consecutive
polls, because the first packets of a connection are slow on a busy host.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final

from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.timing.instant import MS
from watchdog.timing.intervals import round_trip_warning

POLL_S: Final = 5.0


class RttMonitor:
    """Warns if a peer's round-trip time is too long. `links` returns per-peer TCP statistics."""

    def __init__(
        self, plan: Plan, links: Callable[[], Mapping[str, Mapping[str, Any]]], log: LogWriter
    ) -> None:
        self._rtt_max_ms = plan.timing.rtt_max_ns // MS
        self._links = links
        self._log = log
        self._last_ms: dict[str, float | None] = {}
        self.warning = ""
        """The warning for `status`, or "" while all round-trip times are within the limit."""

    async def run(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            self.poll()

    def poll(self) -> None:
        now = {name: link["rtt_ms"] for name, link in self._links().items()}
        steady = {name: _least(now[name], self._last_ms.get(name)) for name in now}
        self._last_ms = now
        warning = round_trip_warning(steady, self._rtt_max_ms)
        if warning and not self.warning:
            self._log.warning("round_trips_long", why=warning)
        self.warning = warning


def _least(now_ms: float | None, last_ms: float | None) -> float | None:
    return None if now_ms is None or last_ms is None else min(now_ms, last_ms)
