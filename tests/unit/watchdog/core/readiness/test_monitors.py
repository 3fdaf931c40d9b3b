"""All nodes agree on whether enough external monitors are left."""

import pytest

from tests.unit.watchdog.core.test_failover import FIVE, PAIR, THREE, WITNESSED, SelfTestedCluster
from watchdog.core.events import FactReported
from watchdog.status import facts, monitors

OLDER = "an older version"


def problems(shape, unwatched, commands="", *, had_monitor=True):
    """By default, the monitor of a node tests all others."""
    cluster = SelfTestedCluster(shape)
    for name in cluster.names:
        if (names := unwatched.get(name, name)) != OLDER:
            fact = {"unwatched": names and [*names], "had_monitor": had_monitor}
            cluster.post(name, FactReported(monitors.TOPIC, facts.encode(fact)))
    cluster.do(commands)
    return [one for one in cluster.verdict()["problems"] if one["code"] == "monitors_missing"]


@pytest.mark.parametrize(
    ("shape", "unwatched"),
    [
        (THREE, {}),
        (FIVE, {"e": None}),
        (THREE, {"c": OLDER}),
        (WITNESSED, {"a": "ac", "b": "bc"}),
        (THREE, {"a": "bc", "b": "ac", "c": "ab"}),
    ],
)
def test_a_quorum_of_monitors_or_the_nodes_own_is_enough(shape, unwatched):
    assert problems(shape, unwatched) == []


@pytest.mark.parametrize(
    ("shape", "unwatched", "commands", "severity", "subjects", "remedy"),
    [
        (THREE, {"c": None}, "", "problem", "a, b", "on c"),
        (WITNESSED, {"c": None}, "", "problem", "a, b", "on c"),
        (THREE, dict.fromkeys("abc"), "", "problem", "a, b, c", "on a, b, c"),
        (FIVE, {"a": "ae", "b": "be"}, "", "problem", "e", "on a, b"),
        (FIVE, {"d": None}, "crash e; tick 5s", "problem", "a, b, c", "on d, e"),
        (THREE, {"c": None}, "drain c 100s; tick 1s", "warning", "a, b", "on c"),
        (PAIR, {}, "", "warning", "a, b", "remove lifecheck.method"),
    ],
)
def test_unwatched_nodes_are_named(*, shape, unwatched, commands, severity, subjects, remedy):
    (problem,) = problems(shape, unwatched, commands)
    assert (problem["severity"], problem["blocks_switchover"]) == (severity, False)
    assert f"watch {subjects} to" in problem["text"]
    assert problem["remedy"].endswith(remedy)


def test_a_cluster_that_never_had_a_monitor_has_lost_none():
    assert problems(THREE, dict.fromkeys("abc"), had_monitor=False) == []
