"""A seed determines the faults for a replicated service."""

from collections import Counter

import pytest

from tests.nemesis.plan import PlanError
from tests.nemesis.services.faults import FAULTS, steps


def test_a_seed_repeats_its_faults():
    assert steps(7, 100, []) == steps(7, 100, []) != steps(8, 100, [])


def test_a_shorter_run_is_the_beginning_of_a_longer_one():
    assert steps(7, 40, []) == steps(7, 100, [])[:40]


def test_every_kind_occurs_equally_often():
    counts = Counter(step.name for step in steps(7, 3 * len(FAULTS), []))
    assert counts == dict.fromkeys(FAULTS, 3)


def test_named_faults_are_repeated_in_their_order():
    names = ["switchover", "long-cut@all"]
    assert [step.name for step in steps(7, 4, names)] == names * 2


def test_an_unknown_fault_is_refused():
    with pytest.raises(PlanError, match="there are short-cut@leader"):
        steps(7, None, ["flood"])
