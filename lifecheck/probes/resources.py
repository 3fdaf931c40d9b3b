"""Probes `load`, `memory` and `disk`: check that the host's resource usage is below a limit.

The limits have hysteresis. A value above the limit fails, and must then fall to `clear` to pass
again, so that a value near the limit does not move the VIP back and forth.
"""

import os
from collections.abc import Callable, Mapping
from typing import Any, Final

from lifecheck.probes import ProbeOutcome, outcomes
from lifecheck.probes.limits import HangingError, ThreadRunner

MEMINFO: Final = "/proc/meminfo"


class UsageLimit:
    """An upper limit with hysteresis: once exceeded, usage must fall to `clear` to pass again."""

    def __init__(self, maximum: float, clear: float) -> None:
        self._maximum, self._clear = maximum, clear
        self._failed = False

    def evaluate(self, value: float, text: str) -> ProbeOutcome:
        bound = self._clear if self._failed else self._maximum
        label = "recovers at" if self._failed else "at most"
        self._failed = value > bound
        return ProbeOutcome(not self._failed, outcomes.clean(f"{text}, {label} {bound:g}"))


class UsageProbe:
    def __init__(
        self, verb: str, subject: str, limit: UsageLimit, read: Callable[[], tuple[float, str]]
    ) -> None:
        """`verb` and `subject` form a phrase for messages, such as "checking /var"."""
        self.doing = f"{verb} {subject}"
        self._subject = subject
        self._limit, self._read = limit, read
        self._offload: ThreadRunner[tuple[float, str]] = ThreadRunner(self.doing)

    async def run(self) -> ProbeOutcome:
        try:
            value, text = await self._offload.call(self._read)
        except HangingError as error:
            return ProbeOutcome(False, str(error))
        except OSError as error:
            return ProbeOutcome(False, outcomes.describe_error(error, self._subject))
        except ValueError as error:
            return ProbeOutcome(False, outcomes.clean(f"{self.doing}: {error}"))
        return self._limit.evaluate(value, text)

    def close(self) -> None:
        """Do nothing; this probe holds no resources between runs."""


def memory_used_percent(meminfo: str) -> float:
    """Return the share of memory that is not available without swapping, from /proc/meminfo."""
    rows = {row[0]: row[1] for row in map(str.split, meminfo.splitlines()) if len(row) > 1}
    try:
        total, available = int(rows["MemTotal:"]), int(rows["MemAvailable:"])
    except KeyError as error:
        raise ValueError(f"no {error} there") from None
    return 100 * (1 - available / total) if total else 100.0


def disk_used_percent(blocks: int, free: int, available: int) -> int:
    """Return the percentage that df prints: used / (used + available to users), rounded up."""
    used = blocks - free
    if used + available <= 0:
        raise ValueError("a file system without a size")
    return -(-100 * used // (used + available))


def _load() -> tuple[float, str]:
    load = os.getloadavg()[0]
    return load, f"load {load:.2f}"


def _memory() -> tuple[float, str]:
    with open(MEMINFO, encoding="ascii") as file:
        percent = memory_used_percent(file.read(65536))
    return percent, f"memory {percent:.1f} % used"


def _disk(path: str) -> tuple[float, str]:
    usage = os.statvfs(path)
    percent = disk_used_percent(usage.f_blocks, usage.f_bfree, usage.f_bavail)
    return percent, f"{path} {percent} % used"


def _make_load(options: Mapping[str, Any]) -> UsageProbe:
    limit = UsageLimit(options["max"], _clear(options, "clear", "max"))
    return UsageProbe("reading", "the load", limit, _load)


def _make_memory(options: Mapping[str, Any]) -> UsageProbe:
    limit = UsageLimit(options["max_percent"], _clear(options, "clear_percent", "max_percent"))
    return UsageProbe("reading", MEMINFO, limit, _memory)


def _make_disk(options: Mapping[str, Any]) -> UsageProbe:
    path: str = options["path"]
    limit = UsageLimit(options["max_percent"], _clear(options, "clear_percent", "max_percent"))
    return UsageProbe("checking", outcomes.clean(path, 100), limit, lambda: _disk(path))


def _clear(options: Mapping[str, Any], key: str, instead: str) -> float:
    value = options.get(key)
    return float(options[instead] if value is None else value)


MAKERS: Final = {"load": _make_load, "memory": _make_memory, "disk": _make_disk}
