"""`quorumdog drill`: confirmation, signals and the result."""

import json
import os
import signal

import pytest
from click.testing import CliRunner

from ipc.messages import ok
from tests.integration.scripted import ScriptedDaemon
from tests.integration.watchdog.cli.operations.test_switchover import with_logical_slot
from tests.unit.watchdog.status.test_switchover import led_by_a
from watchdog.cli.group import main


def run(folder, *words, typed="", number=0, status=led_by_a):
    """Return the command's result, and its requests after the dry run."""

    def script(request):
        report = {"id": 7, "route": ["a", "b", "a"], "coordinator": "a"}
        if request["verb"] == "status":
            return ok(status())
        if request.get("dry_run"):
            return ok(report | {"result": "planned"})
        if "id" not in request:
            os.kill(os.getpid(), number)
            return ok(report | {"result": "running"})
        return ok(report | {"result": "passed", "progress": ["a -> b"], "not_verified": ["UDP"]})

    with ScriptedDaemon(folder / "s", script) as daemon:
        found = CliRunner().invoke(main, ["drill", "--socket", str(folder / "s"), *words], typed)
    return found, daemon.heard[2:]


@pytest.mark.parametrize(
    ("words", "typed", "code"),
    [("", "", 1), ("", "\n", 1), ("--dry-run --yes", "", 0), ("--yes --hold 5", "", 2)],
)
def test_a_drill_needs_valid_options_and_a_confirmation(tmp_path, words, typed, code) -> None:
    found, requests = run(tmp_path, *words.split(), typed=typed)
    assert (found.exit_code, requests) == (code, [])


def test_a_confirmed_drill_prints_its_progress_and_its_limits(tmp_path) -> None:
    found, _ = run(tmp_path, typed="y\n")
    assert found.exit_code == 0
    assert "a -> b\nnot verified: UDP\ndrill passed: b served" in found.stdout


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_every_signal_but_a_hangup_cancels_and_the_result_is_printed(tmp_path, number) -> None:
    found, requests = run(tmp_path, "--yes", "--json", number=number)
    assert requests[-1]["cancel"] is (number != signal.SIGHUP)
    assert json.loads(found.stdout)["id"] == 7


def test_logical_slots_are_named_before_the_question(tmp_path) -> None:
    found, _ = run(tmp_path, status=with_logical_slot)
    assert found.stderr.index("loses cdc") < found.stderr.index("Begin?")
