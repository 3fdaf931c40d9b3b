"""Every planted bug is found. Otherwise the checkers would prove nothing.

Random faults must find it within 2,000 seeds, or else its directed scenario. `pytest -s` prints
which checker found it, and with which seed: record that as the `first_seed` of a slow test.
"""

import pytest

from tests.simulation.directed import tell
from tests.simulation.planted import PLANTS, Plant
from tests.simulation.swarm import run_seed

SEEDS_MAX = 2000
STORY_SEEDS_MAX = 100


def _caught(plant: Plant) -> tuple[str, str] | None:
    """(checker, how), or None if no checker has found the bug."""
    first = plant.first_seed
    for seed in range(first, first + STORY_SEEDS_MAX) if plant.scenario else ():
        violation = tell(str(plant.scenario), seed)
        if violation is not None:
            return violation.checker, f"story {plant.scenario!r}, seed {seed}"
    for seed in range(first, first + SEEDS_MAX):
        outcome = run_seed(seed)
        if outcome.checker:
            return outcome.checker, f"ordinary mix, seed {seed}"
    return None


@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.name)
def test_the_planted_bug_is_caught(plant: Plant) -> None:
    """A checker that never fails proves nothing."""
    with plant.planted():
        caught = _caught(plant)
    assert caught is not None, f"{plant.name} survives {SEEDS_MAX} seeds"
    print(f"\n{plant.name}: caught by {caught[0]!r} ({caught[1]})")


def test_a_planted_bug_is_removed_after_the_run() -> None:
    """A bug that stays would spoil every later test."""
    for plant in PLANTS:
        right = plant.owner.__dict__[plant.attribute]
        with plant.planted():
            assert plant.owner.__dict__[plant.attribute] is not right
        assert plant.owner.__dict__[plant.attribute] is right


def test_an_early_release_is_detected_as_two_holders_without_internal_checkers() -> None:
    """`never two on` finds it without the checkers that look inside."""
    plant = next(plant for plant in PLANTS if plant.name == "RELEASE before off")
    seeds = range(5, 5 + SEEDS_MAX)  # the first one is known to find it
    with plant.planted():
        outcomes = (run_seed(seed, outcomes_only=True) for seed in seeds)
        is_seen = any(outcome.checker == "never two on" for outcome in outcomes)
    assert is_seen, f"{plant.name} shows nothing to clients in {SEEDS_MAX} seeds"
