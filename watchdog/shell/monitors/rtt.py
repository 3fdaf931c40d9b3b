"""Warns if the round trips to the peers are too long for the configured timing.

The kernel knows the shortest recent round trip of each connection. It must be too long at two looks
in a row, because the first packets of a connection are slow on a busy machine.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final

from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.timing.instant import MS
from watchdog.timing.round_trips import too_long

LOOK_S: Final = 5.0


class RttMonitor:
    """The round trips of one node. `links` is `Peers.stats`."""

    def __init__(
        self, plan: Plan, links: Callable[[], Mapping[str, Mapping[str, Any]]], log: LogWriter
    ) -> None:
        self._rtt_max_ms = plan.timing.rtt_max_ns // MS
        self._links = links
        self._log = log
        self._last_ms: dict[str, float | None] = {}
        self.warning = ""
        """For `status`; empty while the round trips are short enough."""

    async def run(self) -> None:
        """Look every LOOK_S until cancelled."""
        while True:
            await asyncio.sleep(LOOK_S)
            self.look()

    def look(self) -> None:
        """Compare the round trips with the timing, and log when they become too long."""
        now = {name: link["rtt_ms"] for name, link in self._links().items()}
        steady = {name: _least(now[name], self._last_ms.get(name)) for name in now}
        self._last_ms = now
        warning = too_long(steady, self._rtt_max_ms)
        if warning and not self.warning:
            self._log.warning("round_trips_long", why=warning)
        self.warning = warning


def _least(now_ms: float | None, last_ms: float | None) -> float | None:
    return None if now_ms is None or last_ms is None else min(now_ms, last_ms)
