"""A seed gives the same run in every process. Otherwise a failure could not be repeated."""

import os
import re
import subprocess
import sys
from functools import cache

import pytest

from tests.simulation.swarm import run_seed
from tests.support import REPOSITORY

first_run = cache(run_seed)


@pytest.mark.parametrize("seed", [0, 2, 20, 26])
def test_a_seed_run_twice_gives_the_same_trace(seed: int) -> None:
    """Nothing may be left over from one run to the next."""
    first, second = first_run(seed), run_seed(seed)
    assert (first.crc, first.steps, first.faults) == (second.crc, second.steps, second.faults)


def test_two_seeds_give_different_traces() -> None:
    """A hash that never changes would make the other tests useless."""
    assert first_run(0).crc != first_run(26).crc


def _hash_with(hash_seed: str) -> str:
    command = [sys.executable, "-m", "tests.simulation", "--seed", "20", "--no-trace"]
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    done = subprocess.run(
        command, cwd=REPOSITORY, env=environment, capture_output=True, text=True, check=True
    )
    found = re.search(r"trace hash ([0-9a-f]{8})", done.stdout)
    assert found is not None, done.stdout
    return found[1]


def test_the_order_of_sets_does_not_matter() -> None:
    """Python orders sets of texts differently in each process. No decision may depend on it."""
    assert _hash_with("1") == _hash_with("2")
