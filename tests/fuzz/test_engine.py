"""Tests of the fuzzer: inputs are repeatable, all kinds of faults are found, weak runs fail."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.fuzz import corpus, registry, report
from tests.fuzz.__main__ import main
from tests.fuzz.cpu_speed import burn
from tests.fuzz.engine import (
    BATCH,
    PAST,
    REFUSED,
    TIME_MAX_NS,
    VALID,
    Fault,
    Run,
    Tally,
    Target,
    input_of,
)
from tests.fuzz.shrink import shrunk


def target(judge: Callable[[bytes], int], past: float = 0.0, valid: float = 0.0) -> Target:
    """Return a target with eight random bytes as input."""
    return Target("made", lambda rng: rng.randbytes(8), judge, past, valid)


def found(judge: Callable[[bytes], int], batches: int = 3) -> Tally:
    """Return the results of a few batches."""
    return Run(target(judge), 7).batches(range(batches))


def test_inputs_are_reproducible() -> None:
    """The command in a report shows everyone the same fault."""
    seen: list[bytes] = []

    def judge(data: bytes) -> int:
        seen.append(data)
        return VALID

    found(judge)
    made = target(lambda data: VALID)
    assert [input_of(made, 7, number) for number in (0, 1, BATCH, 2 * BATCH + 3)] == [
        input_of(made, 7, number) for number in (0, 1, BATCH, 2 * BATCH + 3)
    ]
    assert input_of(made, 7, BATCH + 5) in seen
    assert input_of(made, 8, BATCH + 5) not in seen


def test_an_exception_is_reported_once_per_location_and_the_run_continues() -> None:
    """Thousands of inputs may trigger the same bug."""

    def judge(data: bytes) -> int:
        if data[0] & 1:
            raise KeyError(data[0])
        return PAST

    tally = found(judge)
    assert [fault.kind for fault in tally.faults] == ["error"]
    assert tally.faults[0].data[0] & 1
    assert input_of(target(judge), 7, tally.faults[0].number) == tally.faults[0].data
    assert 0 < tally.past < tally.inputs == 3 * BATCH


def test_a_consistently_slow_input_is_a_failure() -> None:
    """An input that was slow only once may mean that the machine was busy."""

    def judge(data: bytes) -> int:
        if data[0] == first:
            burn(4 * TIME_MAX_NS)
        return VALID

    first = input_of(target(judge), 7, 60)[0]
    tally = found(judge)
    assert [fault.kind for fault in tally.faults] == ["slow"]
    assert tally.faults[0].data[0] == first
    slow_once = iter([4 * TIME_MAX_NS])

    def judge_once(data: bytes) -> int:
        burn(next(slow_once, 0))
        return VALID

    assert found(judge_once).faults == []


def test_a_slow_machine_does_not_make_an_input_slow() -> None:
    def judge(data: bytes) -> int:
        burn(TIME_MAX_NS // 2)
        return VALID

    assert Run(target(judge), 7).replay([b""]).faults == []


def test_an_input_that_needs_much_memory_is_a_failure() -> None:
    """The maximum counts, even if all memory is freed."""

    def judge(data: bytes) -> int:
        return len(bytes(300 * 1024)) % 1 if data[0] < 128 else REFUSED

    assert {fault.kind for fault in found(judge).faults} == {"memory"}


def test_high_memory_use_is_noticed_in_an_unmeasured_batch() -> None:
    """If the process has grown, the inputs of the batch are measured one by one."""
    number = 2 * BATCH + 7
    wanted = input_of(target(lambda data: VALID), 7, number)

    def judge(data: bytes) -> int:
        return len(bytearray(b"x" * (64 << 20))) % 1 if data == wanted else VALID

    tally = found(judge)
    assert ("memory", number) in [(fault.kind, fault.number) for fault in tally.faults]


def test_a_memory_leak_is_a_failure() -> None:
    """Invalid data from a peer must not make the daemon grow over time."""
    kept: list[bytearray] = []

    def judge(data: bytes) -> int:
        kept.append(bytearray(b"x" * 4000))
        return VALID

    tally = found(judge, batches=400)
    assert [fault.kind for fault in tally.faults] == ["leak"]


def test_a_failing_input_is_minimized() -> None:
    """A short input is easier to understand."""

    def judge(data: bytes) -> int:
        if b"\x07\x08" in data:
            raise IndexError
        return VALID

    made, data = target(judge), bytes(range(40)) + b"\x07\x08" + bytes(range(90, 130))
    (fault,) = Run(made, 0).replay([data]).faults
    assert shrunk(made, fault).data == b"\x07\x08"


def test_a_run_with_too_few_useful_inputs_is_reported() -> None:
    """If all inputs are refused at the first byte, nothing is tested."""
    made = target(lambda data: REFUSED, 5, 1)
    tally = Run(made, 7).batches([0])
    said = list(report.weak(made, tally, 2 * BATCH))
    assert len(said) == 3
    assert "50 inputs, fewer than 100" in said[0]


def test_a_kept_input_is_read_back(tmp_path: Path) -> None:
    """The first line is a comment for people."""
    fault = Fault("frames", "error", "IndexError at x.py:3", "list index", 5, bytes(range(100)))
    file = corpus.keep(fault, tmp_path)
    assert corpus.read("frames", tmp_path) == [fault.data]
    assert file.read_text(encoding="utf-8").startswith("# error IndexError at x.py:3")


@pytest.mark.parametrize("name", registry.PLACES)
def test_every_target_has_inputs_that_pass_validation(name: str) -> None:
    """A few hundred inputs of each target cause no fault."""
    made = registry.make(name)
    tally = Run(made, 3).batches(range(4 if made.share < 1 else 20))
    assert tally.faults == []
    assert list(report.weak(made, tally, 0)) == []


def test_the_command_repeats_one_input(capsys: pytest.CaptureFixture[str]) -> None:
    """An input can be given by its number, as in a report, or by its bytes."""
    assert main(["--only", "codec", "--seed", "5", "--input", "11"]) == 0
    shown = capsys.readouterr().out.split()[2]
    assert shown == input_of(registry.make("codec"), 5, 11).hex()
    assert main(["--only", "codec", "--hex", shown]) == 0
