"""Measures stalls of this machine by sampling CPU steal time ten times a second.

What counts is the time that one CPU loses within one second, because only a long gap lets a lease
expire. The same loss spread over a minute is harmless. See watchdog/system/procfs.py.
"""

import math
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, Self

from watchdog.system import procfs

EVERY_S: Final = 0.1
WITHIN_S: Final = 1.0
STALL_MS: Final = 100
"""A stall of this length can make a daemon miss a deadline."""
Counters = dict[bytes, int]


class Sample(NamedTuple):
    """The stolen time since the boot, by CPU, and when it was read."""

    at_s: float
    stolen: Counters


def lost_ms(before: Sequence[Sample], now: Sample) -> int:
    """The largest loss of one CPU within the second that ends now.

    An older sample does not show in which second the loss was. Then a proportional part counts.
    """
    return max(
        (
            procfs.most_steal_ms(one.stolen, now.stolen) // max(1, math.ceil(now.at_s - one.at_s))
            for one in before
        ),
        default=0,
    )


class Sampler:
    """Reads the counters during a `with` block, and whenever it is asked."""

    def __init__(self, read: Callable[[], Counters] = procfs.read_steal) -> None:
        self._read = read
        self._kept: list[Sample] = []
        self._worst = 0
        self._overslept_s = 0.0
        self._turn = threading.Lock()
        self._end = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        self._look()
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._end.set()
        self._thread.join()

    def worst_ms(self) -> int:
        """The largest loss of one CPU within one second so far.

        Waits a moment, because the kernel counts stolen time only when the CPU is back.
        """
        time.sleep(EVERY_S)
        self._look()
        return self._worst

    def stalled_ms(self) -> int:
        """The longest stall so far: stolen time, or a wake-up that local load has delayed."""
        return max(self.worst_ms(), round(self._overslept_s * 1000))

    def _run(self) -> None:
        due_s = time.monotonic() + EVERY_S
        while not self._end.wait(EVERY_S):
            self._overslept_s = max(self._overslept_s, time.monotonic() - due_s)
            due_s = time.monotonic() + EVERY_S
            self._look()

    def _look(self) -> None:
        with self._turn:
            now = Sample(time.monotonic(), self._read())
            self._worst = max(self._worst, lost_ms(self._kept, now))
            recent = [one for one in self._kept if now.at_s - one.at_s <= WITHIN_S]
            self._kept = [*recent, now]
