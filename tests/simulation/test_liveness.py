"""The liveness mode keeps its faults, and its checker tells an outage from an accepted wait."""

from contextlib import closing

import pytest

from tests.simulation.__main__ import main
from tests.simulation.context import Violation
from tests.simulation.liveness.directed import with_faulty_coordinator
from tests.simulation.liveness.world import SERVED, UNOBSERVED
from watchdog.core.election.handover import Handover
from watchdog.timing.instant import SECOND


def test_a_failed_coordinator_that_never_resigns_is_a_violation(monkeypatch):
    monkeypatch.setattr(Handover, "resign", lambda *_, **__: None)
    with pytest.raises(Violation, match=SERVED):
        with_faulty_coordinator("election", "check fails").expect_served()


def test_a_failure_that_nothing_monitors_is_an_accepted_wait():
    world = with_faulty_coordinator("election", "lifecheck gone", "check fails")
    world.expect_served()
    assert world.context.excused == {UNOBSERVED: 1}


def test_only_the_faults_within_the_quorum_end():
    with closing(with_faulty_coordinator("election")) as world:
        for machine in world.machines:
            machine.node.freeze(SECOND)
            world.network.isolate(machine.index)
        world.heal_only(world.healthy)
        world.expect_served()
        (faulty,) = set(world.machines) - set(world.healthy)
        assert faulty.node is None or faulty.node.frozen
        assert not world.network.up[faulty.index][world.holder.index]


def test_the_command_runs_only_the_named_workloads(capsys):
    assert main(["--liveness", "election", "--seeds", "3", "--profile", "wan", "--nodes", "3"]) == 0
    assert "clusters (seeds each): liveness election 3: 1\n" in capsys.readouterr().out
