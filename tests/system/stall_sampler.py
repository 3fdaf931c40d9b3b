"""Measures stalls of this machine: CPU steal, scheduling delay and the latency of the disk.

What counts is the time that is lost within one second, because only a long gap lets a lease expire.
The same loss spread over a minute is harmless. The kernel's pressure figures are of no use here: an
ordinary run keeps the CPUs busy, which looks like CPU pressure and masks full I/O pressure.
"""

import math
import os
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, Self

from watchdog.system import procfs

EVERY_S: Final = 0.1
WITHIN_S: Final = 1.0
SYNC_EVERY_S: Final = 0.25
Counters = dict[bytes, int]


class Stall(NamedTuple):
    ms: int
    cause: str

    def __str__(self) -> str:
        return f"{self.ms} ms of {self.cause}"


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
    """Measures during a `with` block. The disk is that of the tests' temporary directories."""

    def __init__(
        self,
        read: Callable[[], Counters] = procfs.read_steal,
        sync: Callable[[int], object] = os.fdatasync,
    ) -> None:
        self._read = read
        self._sync = sync
        self._kept: list[Sample] = []
        self._worst = 0
        self._overslept_s = 0.0
        self._synced_s = 0.0
        self._syncing_since_s = math.inf
        self._turn = threading.Lock()
        self._end = threading.Event()
        self._threads = [
            threading.Thread(target=self._probe_cpu, args=[time.monotonic()], daemon=True),
            threading.Thread(target=self._probe_disk, daemon=True),
        ]

    def __enter__(self) -> Self:
        self._read_steal()
        self._file = tempfile.TemporaryFile()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._end.set()
        for thread in self._threads:
            thread.join()
        self._file.close()

    def worst_ms(self) -> int:
        """The largest loss of one CPU within one second so far.

        Waits a moment, because the kernel counts stolen time only when the CPU is back.
        """
        time.sleep(EVERY_S)
        self._read_steal()
        return self._worst

    def longest(self) -> Stall:
        """The longest stall so far, including a write that has not returned yet."""
        stolen_ms = self.worst_ms()
        disk_s = max(time.monotonic() - self._syncing_since_s, self._synced_s)
        return max(
            Stall(stolen_ms, "CPU steal"),
            Stall(round(self._overslept_s * 1000), "scheduling delay"),
            Stall(round(disk_s * 1000), "disk latency"),
        )

    def _probe_cpu(self, woken_s: float) -> None:
        """Add up the late wake-ups of each second: an overloaded CPU delays all of them a bit."""
        delays: list[tuple[float, float]] = []
        while not self._end.wait(EVERY_S):
            due_s, woken_s = woken_s + EVERY_S, time.monotonic()
            delays = [one for one in delays if woken_s - one[0] <= WITHIN_S]
            delays.append((due_s, woken_s - due_s))
            self._overslept_s = max(self._overslept_s, sum(late_s for _, late_s in delays))
            self._read_steal()

    def _probe_disk(self) -> None:
        while not self._end.wait(SYNC_EVERY_S):
            self._syncing_since_s = time.monotonic()
            os.pwrite(self._file.fileno(), b"x", 0)
            self._sync(self._file.fileno())
            self._synced_s = max(self._synced_s, time.monotonic() - self._syncing_since_s)
            self._syncing_since_s = math.inf

    def _read_steal(self) -> None:
        with self._turn:
            now = Sample(time.monotonic(), self._read())
            self._worst = max(self._worst, lost_ms(self._kept, now))
            recent = [one for one in self._kept if now.at_s - one.at_s <= WITHIN_S]
            self._kept = [*recent, now]
