"""Parsing of /proc/PID/stat.

CPU steal time: parsing /proc/stat, and reporting it with a scheduling delay.
"""

from pathlib import Path

import pytest

from watchdog.system import procfs
from watchdog.system.procfs import ProcStat, StealMeter, parse_stat
from watchdog.timing.instant import MS, SECOND

STAT = b"""cpu  10 0 10 100 0 0 0 65 0 0
cpu0 5 0 5 50 0 0 0 40 0 0
cpu1 5 0 5 50 0 0 0 25 0 0
intr 1 2 3
ctxt 4
"""


def test_steal_time_is_parsed_per_cpu_in_ms_without_the_total_row() -> None:
    assert procfs.parse_steal(STAT) == {
        b"cpu0": 40 * procfs.TICK_MS,
        b"cpu1": 25 * procfs.TICK_MS,
    }


def test_a_kernel_without_the_steal_column_reports_nothing(tmp_path: Path) -> None:
    """Very old kernels have shorter rows, and a container may hide the file."""
    assert procfs.parse_steal(b"cpu0 5 0 5 50\n") == {}
    assert procfs.read_steal(str(tmp_path / "none")) == {}
    assert procfs.most_steal_ms({}, {}) == 0


def test_the_real_file_has_a_row_for_each_cpu() -> None:
    assert all(name.startswith(b"cpu") for name in procfs.read_steal())


def test_the_largest_steal_time_counts_and_a_new_cpu_has_none() -> None:
    """A CPU may be brought online between two readings."""
    before, after = {b"cpu0": 100, b"cpu1": 50}, {b"cpu0": 110, b"cpu1": 90, b"cpu2": 7000}
    assert procfs.most_steal_ms(before, after) == 40
    assert procfs.most_steal_ms(after, before) == 0, "no time is given back"


def test_a_delay_is_reported_with_the_steal_time_since_the_last_reading() -> None:
    """The last reading is at most a second old; otherwise hours of steal time would add up."""
    readings = (b"cpu0 0 0 0 0 0 0 0 %d" % (ms // procfs.TICK_MS) for ms in (0, 5000, 5280))
    meter = StealMeter(50 * MS, 0, lambda: next(readings))
    assert meter.sample(500 * MS, 49 * MS) is None
    assert meter.sample(2 * SECOND, 0) is None, "this one read a new figure"
    assert meter.sample(2 * SECOND + 300 * MS, 300 * MS + 1) == (300, 280)


FIELDS = b"S 1 7 7 0 -1 4194564 100 0 0 0 1 2 0 0 20 0 3 0 4242 1000000 25 18446744073709551615"


@pytest.mark.parametrize("name", [b"sleep", b"a b", b"x) S 1 (", b"()", b"\xff\xfe"])
def test_a_process_name_may_contain_spaces_and_parentheses(name: bytes) -> None:
    found = parse_stat(b"7 (" + name + b") " + FIELDS)
    assert found is not None
    assert found._replace(rss=0) == ProcStat("S", 1, 7, 0, 4194564, 3, 3, 4242, 0)
    assert found.rss % 25 == 0


@pytest.mark.parametrize(
    "line", [b"", b"7 (x", b"7 (x) S 1", b"7 (x) " + b"x " * 30, b"7 (x) " + b"\xff " * 30]
)
def test_an_empty_or_malformed_line_yields_none(line: bytes) -> None:
    assert parse_stat(line) is None
