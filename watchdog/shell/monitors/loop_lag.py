"""Measures the scheduling delay of this process's timers, for `status`.

The core receives the delay too, so that it can explain why a lease was lost.
"""

from collections.abc import Callable

from watchdog.core.events import Stalled, Ticked
from watchdog.log.writer import LogWriter
from watchdog.system.cpu_steal import StealMeter


class LoopLagMonitor:
    """Detects, logs and counts stalls of the event loop."""

    def __init__(self, meter: StealMeter, log: LogWriter, boot_ns: Callable[[], int]) -> None:
        self._meter = meter
        self._log = log
        self._boot_ns = boot_ns
        self._stalls = self._worst_ms = self._stolen_ms = 0

    def tick(self, due_ns: int) -> Ticked | Stalled:
        """Return Ticked for a timer that was due at `due_ns`, or Stalled if it fired late."""
        now_ns = self._boot_ns()
        stall = self._meter.sample(now_ns, now_ns - due_ns)
        if stall is None:
            return Ticked()
        late_ms, stolen_ms = stall
        self._stalls += 1
        self._worst_ms = max(self._worst_ms, late_ms)
        self._stolen_ms += stolen_ms
        self._log.warning("node_stalled", late_ms=late_ms, stolen_ms=stolen_ms)
        return Stalled(late_ms, stolen_ms)

    def stats(self) -> dict[str, int]:
        return {
            "count": self._stalls,
            "worst_ms": self._worst_ms,
            "stolen_ms": self._stolen_ms,
        }
