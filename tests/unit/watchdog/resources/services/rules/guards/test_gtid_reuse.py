"""When the GTIDs of a MariaDB primary have decreased, or have begun again."""

import pytest

from watchdog.resources.services.rules.gtid_reuse import (
    PURGED,
    has_begun_again,
    lowered,
    next_origin,
)
from watchdog.resources.services.rules.state import LogStart

KNOWN = {"0-2": 400, "0-1": 500, "7-1": 20}


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        pytest.param({"0-1": 500, "7-1": 20}, {}, id="idle"),
        pytest.param({"0-3": 501, "7-1": 21, "8-1": 1}, {}, id="advanced"),
        pytest.param({"0-1": 500}, {}, id="a domain was deleted"),
        pytest.param({}, {"0": 500, "7": 20}, id="reset"),
        pytest.param({"0-1": 499}, {"0": 500}, id="reset, and written to"),
        pytest.param({"0-1": 501, "7-3": 1}, {"7": 20}, id="another domain has restarted"),
    ],
)
def test_a_domain_needs_a_hole_only_if_it_would_reuse_a_number(written, expected):
    assert lowered(written, KNOWN) == expected


@pytest.mark.parametrize(
    ("origin", "origins", "is_empty", "is_reset", "kept"),
    [
        pytest.param(0, (10, 20), True, False, 0, id="no GTID yet"),
        pytest.param(0, (10, 20), False, False, 20, id="the first GTID"),
        pytest.param(20, (20,), False, False, 20, id="an empty file was purged"),
        pytest.param(20, (), False, False, 20, id="the origin was purged, and may be restored"),
        pytest.param(0, (), False, False, PURGED, id="it was purged before the promotion"),
        pytest.param(20, (20, 30), True, False, 0, id="recovery has discarded the only GTID"),
        pytest.param(20, (30,), True, True, 0, id="a reset"),
        pytest.param(20, (5,), False, True, 5, id="a reset after the clock was set back"),
        pytest.param(PURGED, (30,), False, True, 30, id="a reset after a purge"),
    ],
)
def test_a_binary_log_was_reset_if_its_gtids_begin_in_another_file(
    origin, origins, is_empty, is_reset, kept
):
    start = LogStart(origins, is_empty)
    assert (has_begun_again(origin, start), next_origin(origin, start)) == (is_reset, kept)
