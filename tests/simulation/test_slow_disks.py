"""Slow disks delay a failover or a switchover by a few syncs, in every timing and topology."""

import pytest

from tests.simulation.directed import quiet_world
from tests.simulation.mix import TOPOLOGIES
from tests.simulation.slow_disks import moves_with_slow_disks
from watchdog.config.timing import PROFILES

SEEDS = 2


@pytest.mark.parametrize("profile", [*PROFILES, "default-H"])
@pytest.mark.parametrize("topology", [name for name, _ in TOPOLOGIES])
def test_the_vip_moves_in_time_while_the_disks_stay_slow(profile: str, topology: str) -> None:
    first = sum(f"{profile} {topology}".encode())
    for seed in range(first, first + SEEDS):
        moves_with_slow_disks(quiet_world(seed, profile=profile, topology=topology))
