"""The list of series: documented, and named by the rules of Prometheus."""

import re

import pytest

from tests.support import REPOSITORY
from watchdog.web.series import SERIES

PAGE = (REPOSITORY / "docs/reference/http.md").read_text(encoding="utf-8")
NAME = re.compile(r"`quorumdog_([a-z_]+)(?:\{([a-z, ]+)\})?`")


def test_the_page_of_the_health_port_lists_every_series_with_its_labels() -> None:
    """Users build their dashboards from the page."""
    documented = {
        name: tuple(labels.split(", ")) if labels else () for name, labels in NAME.findall(PAGE)
    }
    assert documented == {name: series.labels for name, series in SERIES.items()}


@pytest.mark.parametrize("name", SERIES)
def test_a_metric_name_shows_its_type_and_base_unit(name: str) -> None:
    """Counters end in _total, times in _seconds; milliseconds and percentages are not used."""
    assert name.endswith("_total") == (SERIES[name].kind == "counter")
    assert not re.search(r"(_ms|_milliseconds|percent|_s)$", name)
    assert SERIES[name].text.endswith(".")
