"""A time limit leaves tests out openly, and hides no failure."""

import subprocess
import sys

import pytest

from tests.support import REPOSITORY

CONFTEST = """
from tests.system.time_limit import TimeLimit

def pytest_configure(config):
    config.pluginmanager.register(TimeLimit({minutes}))
"""
TESTS = "def test_first(): assert {works}\ndef test_second(): pass\n"


@pytest.mark.parametrize(
    ("minutes", "works", "code", "lines"),
    [
        (10, True, 0, ["2 passed"]),
        (0, True, 0, ["NOT RUN: 1 tests", "1 passed"]),
        (0, False, 1, ["NOT RUN: 1 tests", "1 failed"]),
    ],
)
def test_only_the_tests_after_the_limit_are_left_out(tmp_path, minutes, works, code, lines):
    (tmp_path / "conftest.py").write_text(CONFTEST.format(minutes=minutes))
    (tmp_path / "test_two.py").write_text(TESTS.format(works=works))
    env = {"PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q"]
    done = subprocess.run(
        command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False
    )
    assert done.returncode == code
    assert all(line in done.stdout for line in lines)
    assert ("NOT RUN" in done.stdout) == (minutes == 0)
