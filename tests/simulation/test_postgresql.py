"""The shipped keeper survives the directed scenarios, and the checkers find its planted bugs."""

import pytest

from tests.simulation.__main__ import main
from tests.simulation.planted import Plant
from tests.simulation.planted_postgresql import (
    ABANDONED_PROMOTION,
    POSTGRES_PLANTS,
    REPLAY_POSITION,
)
from tests.simulation.postgresql.mix import FIRST_SEED, draw_cluster
from tests.simulation.postgresql.scenarios import SCENARIOS, run_scenario
from tests.simulation.stage import Violation
from tests.simulation.swarm import run_seed


def _run_seeds(scenario: str, count: int) -> None:
    for seed in range(count):
        run_scenario(scenario, seed)


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_scenario_causes_no_violation(name: str) -> None:
    _run_seeds(name, 3)


@pytest.mark.parametrize("plant", POSTGRES_PLANTS, ids=lambda plant: plant.name)
def test_a_scenario_finds_the_planted_bug(plant: Plant) -> None:
    with plant.planted(), pytest.raises(Violation) as caught:
        _run_seeds(plant.scenario, 20)
    assert caught.value.checker == POSTGRES_PLANTS[plant]


@pytest.mark.parametrize(
    ("plant", "kind"),
    [(REPLAY_POSITION, "overload"), (ABANDONED_PROMOTION, "promotion disturbed")],
    ids=["lost commits", "two primaries"],
)
def test_random_faults_find_the_planted_bug(plant: Plant, kind: str) -> None:
    """To save time, only synchronous three-node seeds with the relevant fault are run."""
    drawn = (draw_cluster(FIRST_SEED + number) for number in range(2000))
    seeds = (
        m.seed for m, db in drawn if kind in m.kinds and m.topology == "3" and db.confirmations
    )
    with plant.planted():
        assert any(run_seed(seed).checker == POSTGRES_PLANTS[plant] for seed in seeds)


def test_a_run_by_hours_includes_postgresql(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--hours", "0.001"]) == 0
    out = capsys.readouterr().out
    assert "clusters (seeds each): PostgreSQL" in out
    assert "1 seeds run a second time, 0 with another trace" in out
