"""No decision depends on the wording of a message."""

import json
import subprocess
import sys
from difflib import unified_diff
from pathlib import Path

import pytest

from tests.conventions import rewording
from tests.conventions.sources import none
from tests.scenarios.test_scenarios import FOLDER


def with_garbled_messages(part):
    argv = [sys.executable, "-m", rewording.__name__, part]
    return json.loads(subprocess.check_output(argv, cwd=Path(__file__).parents[2]))


@pytest.mark.slow
def test_garbled_messages_change_no_verdict_of_status():
    found = with_garbled_messages("situations")
    none(
        f"{name}: {usual} became {found[name]}"
        for name, usual in rewording.situations().items()
        if found[name] != usual
    )


@pytest.mark.slow
def test_garbled_messages_change_no_election():
    found = with_garbled_messages("scenarios")
    assert found
    none(
        f"{name}: {line}"
        for name, text in found.items()
        for line in unified_diff(
            (FOLDER / name).read_text("utf-8").lower().split("\n"), text.split("\n"), n=0
        )
    )


@pytest.mark.parametrize(
    "decision",
    ['"not responding" in f"{1} is not responding"', '"failing, 1 of 3".startswith("failing")'],
)
def test_a_decision_on_words_does_not_survive_the_garbling(decision):
    with pytest.raises(AssertionError):
        exec(rewording.garbled(f"assert {decision}", "sample"))  # noqa: S102
