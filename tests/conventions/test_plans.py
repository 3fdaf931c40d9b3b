"""CI and `make extended` together run every suite, in each of its kinds."""

import re
import shlex

import pytest

from tests.mutation.rule_sets import RULE_SETS
from tests.nemesis import __main__ as nemesis
from tests.simulation import __main__ as simulation
from tests.suites import plans
from tests.support import REPOSITORY

MAKEFILE = (REPOSITORY / "Makefile").read_text(encoding="utf-8")
EXTENDED = "\n".join(suite.command for suite in plans.EXTENDED)
TOOLS = {"help", "fix", "golden", "repeat", "bench", "delays"}
INDIRECT = {"all", "long", "extended", "check", "demo", "install", "uninstall", "deb", "rpm"}


def test_every_make_target_with_tests_is_in_a_plan():
    planned = {suite.command.split()[1] for suite in (*plans.CI, *plans.EXTENDED)}
    targets = set(re.findall(r"^((?:fetch-|slow-)?[a-z]+):", MAKEFILE, re.MULTILINE))
    assert planned == targets - TOOLS - INDIRECT - {"fetch-system", "slow"}


@pytest.mark.parametrize("plan", [plans.CI, plans.CI_JOBS, plans.LONG, plans.EXTENDED])
def test_the_suites_of_a_plan_have_different_names(plan):
    assert len({suite.name for suite in plan}) == len(plan)


def test_every_kind_of_nemesis_runs():
    parser = nemesis._parser()
    runs = [parser.parse_args(shlex.split(words)) for words in plans.NEMESES.values()]
    (variants,) = parser._mutually_exclusive_groups
    shapes = [one for one in parser._actions if one.dest in {"nodes", "postgresql"}]
    for option in (*variants._group_actions, *shapes):
        assert {getattr(run, option.dest) for run in runs} >= {*(option.choices or [True])}


def test_every_kind_of_simulation_runs():
    options = simulation._parser()._actions
    kinds = {one.dest for one in options if one.const is True or one.nargs == "*"}
    assert set(re.findall(r"make sim .*--(\w+)", EXTENDED)) == kinds


def test_all_rules_are_mutated_and_all_versions_of_postgresql_run():
    assert re.findall(r"RULES=([\w-]+)", EXTENDED) == list(RULE_SETS)
    assert f"VERSIONS ?= {' '.join(map(str, plans.POSTGRESQL))}\n" in MAKEFILE
