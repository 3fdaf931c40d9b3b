"""Drains, pauses and a scheduled switchover on real nodes, while a client polls the VIP."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from functools import partial

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.deadlines import expect_in_time
from tests.system.observers import MS, SECOND, Scenario, scenario
from tests.system.operator_actions import is_back, quorumdog, restart
from watchdog.cli.demo.scenario import ASK_MS


@pytest.fixture(scope="module")
def served() -> Iterator[SystemCluster]:
    """Three nodes, each with a checked service that answers on the VIP."""
    with run_cluster(3, has_service=True, ask_every_ms=ASK_MS) as cluster:
        yield cluster


def typed(run: Scenario, at: str, *words: str) -> str:
    """Run a command that must be accepted, and return its answer."""
    done = quorumdog(run.cluster, at, *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def planned(run: Scenario, at: str) -> list[tuple[str, str | None]]:
    """Return the kind and node of each maintenance command that one node has stored."""
    return [(row["kind"], row["node"]) for row in run.cluster.status(at)["planned_work"]]


def expect_short_outage(run: Scenario, title: str, most_ns: int = SECOND) -> None:
    """Check how long the client got no answer after the mark."""

    def gap_ns() -> int:
        return next(one.gap_ns or 0 for one in run.cluster.outages() if one.title == title)

    run.wait("the service is back", lambda: gap_ns() > 0)
    print(f"{title}: {gap_ns() / MS:.0f} ms without an answer")
    expect_in_time(gap_ns() < most_ns)


def test_a_drained_coordinator_hands_over_and_stays_away(served: SystemCluster) -> None:
    """Typed on another node. It survives a restart of the daemon and ends with --off."""
    with scenario(served) as run:
        first, second = run.others
        served.mark("drain")
        answer = typed(run, first, "drain", run.leader, "--for", "10m", "--reason", "new disk")
        assert "it hands over first" in answer
        leader = served.wait_coordinator(other_than=run.leader)
        assert answer.endswith(f"coordinator is {leader}\n")
        expect_short_outage(run, "drain")
        restart(served, run.leader)
        run.wait("it is back", partial(is_back, served, run.leader))
        shown = quorumdog(served, run.leader, "status")
        assert shown.returncode == 0, shown.stdout
        assert f"{run.leader} is drained until " in shown.stdout
        assert "new disk" in shown.stdout
        refused = quorumdog(served, leader, "switchover", run.leader)
        assert refused.returncode == 1
        assert f"{run.leader} is drained" in refused.stderr
        assert served.stop(leader) == 0
        (left,) = {first, second} - {leader}
        assert served.wait_coordinator(other_than=leader) == left
        assert "COORDINATOR" not in run.states(run.leader)
        refused = quorumdog(served, left, "drain", left, "--for", "10m")
        assert refused.returncode == 1
        assert "no other node could lead now" in refused.stderr
        served.start(leader)
        run.wait("it is back", partial(is_back, served, leader))
        typed(run, second, "drain", run.leader, "--off")
        for name in served.names:
            assert planned(run, name) == []
        assert served.wait_healthy() == left


def test_a_drain_expires(served: SystemCluster) -> None:
    """Nothing moves because of it, and the node may lead again."""
    with scenario(served) as run:
        other = run.others[0]
        typed(run, run.leader, "drain", other, "--for", "3s")
        assert planned(run, other) == [("drain", other)]
        run.wait("its end", lambda: not any(planned(run, name) for name in served.names))
        run.stays_calm(run.leader)
        typed(run, other, "switchover", other, "--wait")
        assert served.wait_healthy() == other


def test_in_a_pause_a_failed_check_moves_nothing(served: SystemCluster) -> None:
    """A killed node is replaced all the same. After the pause, the check counts."""
    with scenario(served) as run:
        other = run.others[0]
        answer = typed(run, other, "pause", "--for", "10m", "--reason", "new version")
        assert "loses its lease still releases the VIPs" in " ".join(answer.split())
        served.services.kill(run.leader)
        run.wait("the check", lambda: _is_sick(served, run.leader))
        run.stays_calm(run.leader)
        served.services.start(run.leader)
        run.wait("the check", lambda: not _is_sick(served, run.leader))
        served.kill(run.leader)
        leader = served.wait_coordinator(other_than=run.leader)
        expect_short_outage(run, f"{run.leader}: SIGKILL node", 5 * SECOND)
        run.wait("it is back", partial(is_back, served, run.leader))
        served.services.kill(leader)
        run.wait("the check", lambda: _is_sick(served, leader))
        run.stays_calm(leader)
        assert "is cancelled" in typed(run, run.leader, "resume")
        assert served.wait_coordinator(other_than=leader) != leader
        served.services.start(leader)
        served.wait_healthy()


def _is_sick(cluster: SystemCluster, name: str) -> bool:
    (row,) = [row for row in cluster.status(name)["nodes"] if row["name"] == name]
    return row["healthy"] is False


def test_a_scheduled_switchover_happens_on_time(served: SystemCluster) -> None:
    """The command has ended long before."""
    with scenario(served) as run:
        target, other = run.others
        at = datetime.now() + timedelta(seconds=10)  # noqa: DTZ005 as an operator types it
        typed(run, other, "switchover", target, "--at", f"{at:%H:%M:%S}")
        assert planned(run, run.leader) == [("switchover", target)]
        run.stays_calm(run.leader)
        assert served.wait_coordinator(other_than=run.leader) == target
        expect_in_time(abs(datetime.now() - at) < timedelta(seconds=3))  # noqa: DTZ005 as above
        assert served.wait_healthy() == target
