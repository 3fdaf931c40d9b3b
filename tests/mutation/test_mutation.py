"""The mutation tool finds an untested guard, and fails the run for it."""

import ast
import os
import subprocess
import sys

import pytest

from tests.mutation.__main__ import failure, read_explanations
from tests.mutation.mutants import find
from tests.mutation.rule_sets import ROOT, RULE_SETS

RULE = """
def may_promote(has_lease, is_complete):
    return has_lease and is_complete

def drain(queue):
    while queue:
        queue.pop()
"""
TEST = """
from sample.rule import drain, may_promote

def test_rule():
    drain([1])
    assert not may_promote(False, True)
"""
REDUNDANT_RULE = """
class Guard:
    def first(self): return True
    def second(self): return True
    def third(self): return True
"""
LATE_TEST = """
import time
from sample.rule import Guard
from tests.mutation.runner import ALONE_S

def guards(seconds):
    end = time.process_time() + seconds
    while time.process_time() < end:
        pass
    return Guard().first(), Guard().second(), Guard().third()

def test_early():
    assert any(guards(ALONE_S))

def test_late():
    first, second, third = guards(2 * ALONE_S)
    assert (first or second) and third
"""


def mutate(tmp_path, rule, test):
    (tmp_path / "sample").mkdir()
    (tmp_path / "sample/rule.py").write_text(rule)
    (tmp_path / "test_rule.py").write_text(test)
    return subprocess.run(
        [sys.executable, "-m", "tests.mutation", "--package=sample", f"--tests={tmp_path}", "rule"],
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )


def test_only_the_untested_guard_survives_and_an_endless_loop_is_stopped(tmp_path):
    result = mutate(tmp_path, RULE, TEST)
    assert "rule may_promote: drop `and is_complete`\n    sample/rule.py:3" in result.stdout
    assert "1 of 3 survived" in result.stdout
    assert result.returncode == 1
    assert (tmp_path / "sample/rule.py").read_text() == RULE


def test_a_failure_of_a_group_kills_only_a_mutant_that_causes_it_alone(tmp_path):
    output = mutate(tmp_path, REDUNDANT_RULE, LATE_TEST).stdout
    assert "2 of 3 survived" in output
    assert "Guard.third" not in output


@pytest.mark.parametrize("name", RULE_SETS)
def test_each_set_of_rules_has_code_and_tests(name):
    assert RULE_SETS[name].modules
    assert all((ROOT / test.partition("::")[0]).exists() for test in RULE_SETS[name].tests)


def test_names_are_unique_and_independent_of_line_numbers():
    source = "def f(a, b): return a and b, a and b"
    first, moved = ([m.key for m in find("m", ast.parse(top + source))] for top in ("", "\n\n"))
    assert first == moved
    assert len(set(first)) == 4


def test_a_run_fails_on_an_unexplained_survivor_or_on_too_many():
    explanations = read_explanations("# comment\na\n    is implied\n    by c\nb\n")
    assert explanations == {"a": "is implied by c"}
    assert failure(10, ["a"], explanations) is None
    assert failure(9, ["a"], explanations)
    assert failure(100, ["b"], explanations)
