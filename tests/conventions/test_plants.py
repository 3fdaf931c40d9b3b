"""A rename must not break `make planted`, which runs much less often than `make check`."""

from tests.fuzz.plants import PLANTS as FUZZ_PLANTS
from tests.simulation.pairs.planted import PAIR_PLANTS
from tests.simulation.planted import PLANTS
from tests.simulation.planted_postgresql import POSTGRES_PLANTS


def test_every_planted_bug_replaces_something_that_exists() -> None:
    plants = [*PLANTS, *(bug.plant for bug in PAIR_PLANTS), *POSTGRES_PLANTS, *FUZZ_PLANTS]
    assert [plant.name for plant in plants if plant.attribute not in vars(plant.owner)] == []
