"""`quorumdog why` reports when both nodes of a pair held the VIPs."""

import pytest

from tests.unit.watchdog.history.nodes import Cluster
from tests.unit.watchdog.history.test_causes import why
from watchdog.cli.monitoring.why import lines
from watchdog.history.answers import why_json


def taken_over(reason: str, after_ms: int) -> Cluster:
    cluster = Cluster()
    cluster.a.say("deciding_vote", held="true", why="its peer voted for it")
    cluster.elect("b", 2000, "a", "fell silent")
    cluster.clock.wait(after_ms)
    cluster.resign("a", 5, reason)
    return cluster


@pytest.mark.parametrize(
    ("reason", "after_ms"), [("split_brain", 300), ("split_brain", 3_600_000), ("stop", 9_000)]
)
def test_a_holder_that_outlasts_a_takeover_is_reported(reason: str, after_ms: int) -> None:
    found = why(taken_over(reason, after_ms))
    assert found.overlap.until_ms - found.overlap.since_ms == after_ms + 3
    assert found.away_ms == 0
    assert "a gave up the VIPs" not in found.then
    assert any("split brain: both a and b held the VIPs from" in line for line in lines(found))
    assert why_json(found)["split_brain"].keys() == {"from", "to"}


@pytest.mark.parametrize(("reason", "after_ms"), [("lease_lost", 9_000), ("stop", 300)])
def test_a_frozen_node_or_a_clock_error_is_no_split_brain(reason: str, after_ms: int) -> None:
    assert why_json(why(taken_over(reason, after_ms)))["split_brain"] is None
