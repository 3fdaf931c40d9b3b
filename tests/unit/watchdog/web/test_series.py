"""The series are named by the rules of Prometheus."""

import re

import pytest

from watchdog.web.series import SERIES


@pytest.mark.parametrize("name", SERIES)
def test_a_metric_name_shows_its_type_and_base_unit(name: str) -> None:
    """Counters end in _total, times in _seconds; milliseconds and percentages are not used."""
    assert name.endswith("_total") == (SERIES[name].kind == "counter")
    assert not re.search(r"(_ms|_milliseconds|percent|_s)$", name)
    assert SERIES[name].text.endswith(".")
