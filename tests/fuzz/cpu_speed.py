"""Scales the fuzzer's time limits, so that a slow or busy CPU does not make a parser look slow."""

import time
from typing import Final

REFERENCE_NS: Final = 500_000
"""The CPU time of `reference_work` on the machine for which the limits are stated."""
SLOWDOWN_MAX: Final = 6.0


def reference_work() -> int:
    return sum(number * number for number in range(20_000))


def slowdown() -> float:
    """Return how many times slower than the reference machine this one is now; at least 1."""
    began = time.thread_time_ns()
    reference_work()
    return min(max(1.0, (time.thread_time_ns() - began) / REFERENCE_NS), SLOWDOWN_MAX)


def burn(reference_ns: int) -> None:
    """Do the work for which the reference machine needs this much CPU time."""
    for _ in range(reference_ns // REFERENCE_NS):
        reference_work()
