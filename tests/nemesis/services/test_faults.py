"""A seed determines the faults for a replicated service."""

from collections import Counter

import pytest

from tests.nemesis.plan import PlanError
from tests.nemesis.services.faults import FAULTS, steps


def test_a_seed_repeats_its_faults():
    assert steps(7, 100, [], "redis") == steps(7, 100, [], "redis") != steps(8, 100, [], "redis")


def test_a_shorter_run_is_the_beginning_of_a_longer_one():
    assert steps(7, 40, [], "redis") == steps(7, 100, [], "redis")[:40]


def test_every_kind_occurs_equally_often():
    kinds = [step.name for step in steps(7, None, [], "redis")]
    counts = Counter(step.name for step in steps(7, 3 * len(kinds), [], "redis"))
    assert counts == dict.fromkeys(kinds, 3)


def test_every_kind_occurs_with_a_database_that_it_suits():
    redis, mariadb = ({step.name for step in steps(7, None, [], x)} for x in ("redis", "mariadb"))
    pair = {step.name for step in steps(7, None, [], "mariadb", has_fallback=True)}
    assert redis | mariadb | pair == set(FAULTS)
    assert "outdated@replica + cut@leader" in pair - mariadb
    assert mariadb - redis == {"long-lock@replicas + power-loss@leader"}


def test_a_pattern_selects_several_faults():
    names = [step.name for step in steps(7, None, ["power-loss@*"], "redis")]
    assert names == ["power-loss@leader", "power-loss@replica"]


def test_named_faults_are_repeated_in_their_order():
    names = ["switchover", "long-cut@all"]
    assert [step.name for step in steps(7, 4, names, "redis")] == names * 2


def test_an_unknown_fault_is_refused():
    with pytest.raises(PlanError, match="there are short-cut@leader"):
        steps(7, None, ["flood"], "redis")
