"""The production code passes every directed scenario. `test_planted` shows that they find bugs."""

import pytest

from tests.simulation.directed import SCENARIOS, tell

SEEDS = range(8)


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_scenario_causes_no_violation(name: str) -> None:
    """These schedules are too rare for random faults."""
    for seed in SEEDS:
        violation = tell(name, seed)
        assert violation is None, f"seed {seed}: {violation}"
