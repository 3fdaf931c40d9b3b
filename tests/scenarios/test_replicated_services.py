"""Scenarios with the shipped service runner. The simulator's checkers judge them."""

import pytest

from tests.simulation.services.mix import REDIS
from tests.simulation.services.scenarios import SCENARIOS, Scenario, run_scenario
from watchdog.core.events import PendingStopsChanged
from watchdog.resources.services import runner
from watchdog.resources.services.rules import payload
from watchdog.timing.instant import SECOND


@pytest.mark.parametrize(
    "name",
    [
        "primary lost",
        "replica cut off",
        "link broken",
        "older files",
        "servers have different data",
    ],
)
def test_redis_returns_with_its_acknowledged_writes(name):
    run_scenario(SCENARIOS[name], REDIS)


def test_a_restarted_voter_acknowledges_the_record_that_it_had_to_shorten(monkeypatch):
    def story(world):
        world.expect_service()
        primary = world.primary.machine.keeper
        voter = next(x for x in world.servers if not x.is_primary).machine.keeper
        assert world.wait_until(lambda: voter.stored_record.replicas, 10 * SECOND)
        primary.command("stop")  # the record then stays the same
        world.advance(10 * SECOND)
        voter.stop()
        voter.start()
        world.advance(3 * SECOND)
        (copy,) = payload.read(voter.link.last_report.own.note).records.values()
        assert voter.stored_record.is_shortened
        assert (copy.record.is_shortened, copy.is_stored) == (False, True)
        primary.command("start")

    monkeypatch.setattr(runner, "fits_state_file", lambda _: False)
    run_scenario(Scenario(story), REDIS)


def test_a_promotion_awaits_a_stop_that_only_the_witness_hears_of():
    def story(world):
        world.take_backups()
        old, new = sorted(world.servers, key=lambda server: not server.is_primary)
        alpha, beta = old.machine, new.machine
        alpha.node.post(PendingStopsChanged(has_any=True))
        inbound = [(other.index, alpha.index) for other in world.machines if other is not alpha]
        world.network.cut([*inbound, (alpha.index, beta.index)])
        assert not world.wait_until(lambda: new.is_primary, 13 * SECOND)
        alpha.node.post(PendingStopsChanged(has_any=False))
        assert world.wait_until(lambda: new.is_primary, 15 * SECOND), world.describe()

    run_scenario(Scenario(story, starts_formed=True), REDIS)
