"""CPU steal time: parsing /proc/stat, and reporting it with a scheduling delay."""

from pathlib import Path

from watchdog.system import cpu_steal
from watchdog.system.cpu_steal import StealMeter
from watchdog.timing.instant import MS, SECOND

STAT = b"""cpu  10 0 10 100 0 0 0 65 0 0
cpu0 5 0 5 50 0 0 0 40 0 0
cpu1 5 0 5 50 0 0 0 25 0 0
intr 1 2 3
ctxt 4
"""


def test_steal_time_is_parsed_per_cpu_in_ms_without_the_total_row() -> None:
    assert cpu_steal.parse(STAT) == {
        b"cpu0": 40 * cpu_steal.TICK_MS,
        b"cpu1": 25 * cpu_steal.TICK_MS,
    }


def test_a_kernel_without_the_steal_column_reports_nothing(tmp_path: Path) -> None:
    """Very old kernels have shorter rows, and a container may hide the file."""
    assert cpu_steal.parse(b"cpu0 5 0 5 50\n") == {}
    assert cpu_steal.read(str(tmp_path / "none")) == {}
    assert cpu_steal.most_ms({}, {}) == 0


def test_the_real_file_has_a_row_for_each_cpu() -> None:
    assert all(name.startswith(b"cpu") for name in cpu_steal.read())


def test_the_largest_steal_time_counts_and_a_new_cpu_has_none() -> None:
    """A CPU may be brought online between two readings."""
    before, after = {b"cpu0": 100, b"cpu1": 50}, {b"cpu0": 110, b"cpu1": 90, b"cpu2": 7000}
    assert cpu_steal.most_ms(before, after) == 40
    assert cpu_steal.most_ms(after, before) == 0, "no time is given back"


def test_a_delay_is_reported_with_the_steal_time_since_the_last_reading() -> None:
    """The last reading is at most a second old; otherwise hours of steal time would add up."""
    readings = iter([{b"cpu0": 0}, {b"cpu0": 5000}, {b"cpu0": 5280}])
    meter = StealMeter(50 * MS, 0, lambda: next(readings))
    assert meter.sample(500 * MS, 49 * MS) is None
    assert meter.sample(2 * SECOND, 0) is None, "this one read a new figure"
    assert meter.sample(2 * SECOND + 300 * MS, 300 * MS + 1) == (300, 280)
