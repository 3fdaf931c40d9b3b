"""Scripts that report their status as text."""

import pytest

from tests.unit.watchdog.resources.agents.test_calls import SCRIPT
from watchdog.resources.agents.results import CallExit, result_of
from watchdog.resources.agents.status_text import StatusText


def read(answers, script="", mode="auto"):
    """Return the results of one script's answers, each an exit code and a text."""
    reader = StatusText(mode, script)
    ends = [CallExit(code, text, 1) for code, text in answers]
    return [reader.read(exited, result_of(SCRIPT, "monitor", exited)) for exited in ends]


@pytest.mark.parametrize(
    ("answers", "state"),
    [
        ([(0, "")], "running"),
        ([(0, "running, 0 workers stopped")], "running"),
        ([(0, "app is not running")], "stopped"),
        ([(0, "NOT OK")], "stopped"),
        ([(0, "stopped")], "stopped"),
        ([(0, "OK"), (0, "")], "stopped"),
        ([(3, ""), (0, "OK"), (0, "")], "running"),
        ([(1, "running")], "failed"),
        ([(1, "not running")], "stopped"),
        ([(0, "  Loaded: loaded\n  Active: active (exited)\nStopped app")], "running"),
    ],
)
def test_the_text_decides_if_the_exit_code_is_uninformative(answers, state) -> None:
    """A silent script with proper exit codes must work, too."""
    assert read(answers)[-1].state == state


def test_the_script_source_decides_what_empty_output_means() -> None:
    """Otherwise the service would seem to run on every node at the first start."""
    assert read([(0, "")], "status) [ -e $f ] && echo running ;;")[0].state == "stopped"
    assert read([(0, "")], "status) [ -e $f ] ;;\nstart) echo OK ;;")[0].state == "running"


def test_a_mismatch_is_reported_once() -> None:
    first, second = read([(0, "stopped")] * 2)
    assert "exit with 3" in first.advice
    assert not second.advice


def test_the_status_option_overrides_the_detection() -> None:
    assert [row.ok for row in read([(1, "OK"), (0, "")], mode="text")] == [True, False]
    assert read([(0, "stopped")], mode="exit")[0].ok
