"""The mutation tool finds an untested guard, and fails the run for it."""

import ast
import os
import subprocess
import sys

from tests.mutation.__main__ import failure, read_explanations
from tests.mutation.mutants import find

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


def test_only_the_untested_guard_survives_and_an_endless_loop_is_stopped(tmp_path):
    (tmp_path / "sample").mkdir()
    (tmp_path / "sample/rule.py").write_text(RULE)
    (tmp_path / "test_rule.py").write_text(TEST)
    result = subprocess.run(
        [sys.executable, "-m", "tests.mutation", "--package=sample", f"--tests={tmp_path}", "rule"],
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert "rule may_promote: drop `and is_complete`\n    sample/rule.py:3" in result.stdout
    assert "1 of 3 survived" in result.stdout
    assert result.returncode == 1
    assert (tmp_path / "sample/rule.py").read_text() == RULE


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
