"""Scenarios with the shipped service runner. The simulator's checkers judge them."""

import pytest

from tests.simulation.services.mix import REDIS
from tests.simulation.services.scenarios import SCENARIOS, run_scenario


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
