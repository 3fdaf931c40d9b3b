"""Values of the machine, and their hysteresis."""

import pytest

from lifecheck.probes.resources import UsageLimit, disk_used_percent, memory_used_percent


def test_an_exceeded_limit_fails_until_the_value_falls_to_clear() -> None:
    """Otherwise a value close to the limit would move the service back and forth."""
    limit = UsageLimit(90, 80)
    figures = [89, 90, 91, 90, 81, 80, 85, 90, 91]
    found = [limit.evaluate(figure, "x").ok for figure in figures]
    assert found == [True, True, False, False, False, True, True, True, False]


def test_the_detail_has_value_and_limit() -> None:
    """The text shows the limit that applies now."""
    limit = UsageLimit(90, 80)
    assert limit.evaluate(91, "memory 91 % used").detail == "memory 91 % used, at most 90"
    assert limit.evaluate(85, "memory 85 % used").detail == "memory 85 % used, recovers at 80"


def test_available_memory_does_not_count_as_used() -> None:
    """Caches do not count as used memory."""
    text = "MemTotal:       1000 kB\nMemFree:  10 kB\nMemAvailable:    250 kB\n\nodd\n"
    assert memory_used_percent(text) == 75.0
    assert memory_used_percent("MemTotal: 0 kB\nMemAvailable: 0 kB") == 100.0


@pytest.mark.parametrize("text", ["", "MemTotal: 5 kB", "MemTotal: x kB\nMemAvailable: 1 kB"])
def test_an_invalid_meminfo_is_an_error(text: str) -> None:
    """An invalid file must not give a value."""
    with pytest.raises(ValueError, match=r"\w"):
        memory_used_percent(text)


@pytest.mark.parametrize(
    ("blocks", "free", "available", "percent"),
    [(1000, 500, 450, 53), (1000, 1000, 950, 0), (1000, 50, 0, 100), (100, 50, 50, 50)],
)
def test_disk_counts_as_df_does(blocks: int, free: int, available: int, percent: int) -> None:
    """Rounded up, and without the space that is reserved for root."""
    assert disk_used_percent(blocks, free, available) == percent


def test_a_file_system_without_blocks_has_no_percentage() -> None:
    """/proc is an example."""
    with pytest.raises(ValueError, match="size"):
        disk_used_percent(0, 0, 0)
