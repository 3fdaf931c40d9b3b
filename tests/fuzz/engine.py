"""Runs a fuzz target: creates inputs in batches, runs the parser, and measures time and memory.

Input `n` of a target depends only on the seed and on `n`, so each one can be created again. `judge`
returns how far an input got. It handles the errors that its parser may raise; every other exception
is a failure. Times are CPU times, so a busy machine changes little. They are measured for each
batch, and for single inputs only if the batch was slow. Memory is measured in some batches, and in
each one after which the process was larger.
"""

import gc
import resource
import time
import tracemalloc
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from types import TracebackType
from typing import Final, Self

from tests.fuzz.cpu_speed import slowdown

REFUSED: Final = 0
"""Refused by the first check: the input does not look like valid data."""
PAST: Final = 1
"""Passed the first check, refused by a later one."""
VALID: Final = 2
"""Accepted."""

BATCH: Final = 50
TIME_MAX_NS: Final = 5_000_000
"""Limit of CPU time for one input, on the reference machine of `cpu_speed`."""
MEMORY_MAX: Final = 256 * 1024
"""Limit of memory in bytes for one input, without the input itself."""
TRIES: Final = 3
"""Number of further runs for a slow or heavy input: one run alone proves nothing."""
WEIGH_EVERY: Final = 40
GROWN_KIB: Final = 512
LEAK_MAX: Final = 16 * 1024 * 1024
WARM_BATCHES: Final = 200
FAULTS_MAX: Final = 10


@dataclass(frozen=True, slots=True)
class Target:
    """A parser to fuzz: how to generate and run inputs, and how many must pass validation."""

    name: str
    make: Callable[[Random], bytes]
    judge: Callable[[bytes], int]
    past_min: float
    """Percentage of inputs that must pass the first check; otherwise the inputs are useless."""
    valid_min: float
    """Percentage of inputs that must be accepted."""
    kinds: Counter[str] = field(default_factory=Counter)
    """Further counts of `judge`, for example of message types."""
    weigh: Callable[[bytes], object] | None = None
    """The parser alone, for measuring memory if `judge` itself needs much."""
    time_max_ns: int = TIME_MAX_NS
    memory_max: int = MEMORY_MAX
    share: float = 1.0
    """Number of inputs relative to other targets: more for several parsers, fewer for slow ones."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A failure caused by one input."""

    target: str
    kind: str
    """error, slow, memory or leak."""
    where: str
    """The place of the fault; equal for two inputs that trigger the same bug."""
    text: str
    number: int
    data: bytes


@dataclass(slots=True)
class Tally:
    """The results of some inputs of one target."""

    target: str
    inputs: int = 0
    past: int = 0
    valid: int = 0
    weighed: int = 0
    heaviest: int = 0
    slowest_ns: int = 0
    seconds: float = 0.0
    """CPU time."""
    faults: list[Fault] = field(default_factory=list)
    kinds: Counter[str] = field(default_factory=Counter)

    def add(self, other: "Tally") -> None:
        """Add the results of another part of the same target."""
        self.inputs += other.inputs
        self.past += other.past
        self.valid += other.valid
        self.weighed += other.weighed
        self.heaviest = max(self.heaviest, other.heaviest)
        self.slowest_ns = max(self.slowest_ns, other.slowest_ns)
        self.seconds += other.seconds
        self.kinds += other.kinds
        for fault in other.faults:
            self.note(fault)

    def note(self, fault: Fault) -> None:
        """Record a failure, unless the same bug is already recorded."""
        known = {(kept.kind, kept.where) for kept in self.faults}
        if (fault.kind, fault.where) not in known and len(self.faults) < FAULTS_MAX:
            self.faults.append(fault)


def brief(text: str, most: int) -> str:
    """Return an error text of a parser; it must be short enough for a line of the log."""
    assert len(text) < most, f"{len(text)} characters about one input"
    return text


class Caught:
    """Catches every exception of the block except Ctrl-C, and keeps it in `error`."""

    error: BaseException | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        self.error = error
        return not isinstance(error, KeyboardInterrupt)


def batch_of(target: Target, seed: int, number: int) -> list[bytes]:
    """Return the inputs of batch `number`."""
    rng = Random(f"{seed} {target.name} {number}")
    make = target.make
    return [make(rng) for _ in range(BATCH)]


def input_of(target: Target, seed: int, number: int) -> bytes:
    """Return input `number`."""
    return batch_of(target, seed, number // BATCH)[number % BATCH]


class Run:
    """Runs batches of one target."""

    def __init__(self, target: Target, seed: int, *, stop_at_fault: bool = False) -> None:
        self.tally = Tally(target.name)
        self._target = target
        self._seed = seed
        self._stops = stop_at_fault
        self._peak_kib = _peak_kib()
        self._chunk = BATCH
        """Number of inputs measured together; so few that together they stay below the limit of
        one."""

    def batches(self, numbers: Sequence[int], until: float = float("inf")) -> Tally:
        """Test these batches; stop at time `until`."""
        started, warm = time.process_time(), 0
        for done, number in enumerate(numbers):
            if done == WARM_BATCHES:
                warm = _resident()
            self._batch(number)
            if (self._stops and self.tally.faults) or time.monotonic() > until:
                break
        if warm and (grown := _resident() - warm) > LEAK_MAX:
            text = f"the process grew by {grown >> 20} MiB over {self.tally.inputs} inputs"
            self.tally.note(Fault(self._target.name, "leak", "", text, numbers[0] * BATCH, b""))
        self.tally.seconds += time.process_time() - started
        self.tally.kinds += self._target.kinds
        self._target.kinds.clear()
        return self.tally

    def replay(self, inputs: Sequence[bytes], first: int = 0) -> Tally:
        """Test these inputs, and measure time and memory of each."""
        self._judge(inputs, first)
        self._weigh(inputs, first)
        for at, data in enumerate(inputs):
            self._time(data, first + at)
        return self.tally

    def _batch(self, number: int) -> None:
        inputs, first = batch_of(self._target, self._seed, number), number * BATCH
        size = self._chunk
        for start in range(0, BATCH, size):
            self._clocked(inputs[start : start + size], first + start)
        peak_kib = _peak_kib()
        if peak_kib - self._peak_kib > GROWN_KIB or number % WEIGH_EVERY == 0:
            self._weigh(inputs, first)
            peak_kib = _peak_kib()
        self._peak_kib = peak_kib

    def _clocked(self, inputs: Sequence[bytes], first: int) -> None:
        """Test inputs; if they were slow, measure each one."""
        began = time.thread_time_ns()
        self._judge(inputs, first)
        took_ns = time.thread_time_ns() - began
        if took_ns > self._target.time_max_ns:
            for at, data in enumerate(inputs):
                self._time(data, first + at)
        if took_ns > self._target.time_max_ns // 2:
            self._chunk = max(1, self._chunk // 2)

    def _judge(self, inputs: Sequence[bytes], first: int) -> None:
        tally, judge, at = self.tally, self._target.judge, 0
        counts = [0, 0, 0]
        while at < len(inputs):
            with Caught() as caught:
                while at < len(inputs):
                    counts[judge(inputs[at])] += 1
                    at += 1
            if caught.error is not None:
                self._note(caught.error, inputs[at], first + at)
                at += 1
        tally.inputs += len(inputs)
        tally.past += counts[PAST] + counts[VALID]
        tally.valid += counts[VALID]

    def _note(self, error: BaseException, data: bytes, number: int) -> None:
        text = f"{type(error).__name__}: {str(error)[:300]}"
        name = self._target.name
        self.tally.note(Fault(name, "error", signature(error), text, number, data))

    def _time(self, data: bytes, number: int) -> None:
        """Record a failure if the input is slow in every run."""
        most_ns = self._target.time_max_ns
        took_ns = self._once(data)
        if took_ns > most_ns:
            most_ns = int(most_ns * min(slowdown() for _ in range(TRIES)))
        if took_ns > most_ns:
            gc.collect()
            took_ns = min(took_ns, *(self._once(data) for _ in range(TRIES)))
        self.tally.slowest_ns = max(self.tally.slowest_ns, took_ns)
        if took_ns > most_ns:
            text = f"{took_ns / 1e6:.1f} ms, {TRIES + 1} times; allowed are {most_ns / 1e6:.1f}"
            self.tally.note(Fault(self._target.name, "slow", "", text, number, data))

    def _once(self, data: bytes) -> int:
        began = time.thread_time_ns()
        with Caught():
            self._target.judge(data)
        return time.thread_time_ns() - began

    def _weigh(self, inputs: Sequence[bytes], first: int) -> None:
        """Record a failure if the input needs too much memory in every run."""
        tally, most = self.tally, self._target.memory_max
        tracemalloc.start()
        for at, data in enumerate(inputs):
            cost = self._cost(data)
            if cost > most:
                gc.collect()
                cost = min(cost, *(self._cost(data) for _ in range(TRIES)))
            tally.heaviest = max(tally.heaviest, cost)
            if cost > most:
                text = f"{cost // 1024} KiB at the peak; allowed are {most // 1024}"
                tally.note(Fault(self._target.name, "memory", "", text, first + at, data))
        tracemalloc.stop()
        tally.weighed += len(inputs)

    def _cost(self, data: bytes) -> int:
        judge = self._target.weigh or self._target.judge
        before = tracemalloc.get_traced_memory()[0]
        tracemalloc.reset_peak()
        with Caught():
            judge(data)
        return tracemalloc.get_traced_memory()[1] - before


def signature(error: BaseException) -> str:
    """Return type and place of an exception: the last line in our own code, if there is one."""
    place, trace = "", error.__traceback__
    for _ in range(200):
        if trace is None:
            break
        name = trace.tb_frame.f_code.co_filename
        if "/tests/" not in name and "/lib/" not in name:
            place = f"{Path(name).name}:{trace.tb_lineno}"
        trace = trace.tb_next
    return f"{type(error).__name__} at {place}"


def _peak_kib() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss


def _resident() -> int:
    gc.collect()
    pages = int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1])
    return pages * resource.getpagesize()
