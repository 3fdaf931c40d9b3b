"""`quorumdog service` against a scripted daemon."""

import json

from click.testing import CliRunner

from ipc.messages import ok
from tests.integration.scripted import ScriptedDaemon
from tests.unit.watchdog.status.test_services import with_app
from watchdog.cli.group import main


def run(folder, bodies, *words):
    """Run the command; each status request consumes one of `bodies`."""

    def answer(request):
        return ok(bodies.pop(0) if request["verb"] == "status" else {"MESSAGE": "ordered"})

    with ScriptedDaemon(folder / "s", answer):
        return CliRunner().invoke(main, ["service", "--socket", str(folder / "s"), *words])


def test_the_list_has_an_exit_code_for_scripts(tmp_path) -> None:
    """Also with --json."""
    found = run(tmp_path, [with_app(state="failed")], "--json")
    assert (found.exit_code, json.loads(found.stdout)["list"][0]["state"]) == (1, "failed")


def test_a_restart_returns_after_the_next_start(tmp_path) -> None:
    """Immediately after the command, the old process is still running."""
    bodies = [with_app(), with_app(), with_app(state="stopping"), with_app(place={"starts": 3})]
    found = run(tmp_path, bodies, "restart", "app")
    assert (found.exit_code, found.stdout, bodies) == (0, "ordered\napp is running on alpha\n", [])


def test_a_start_that_fails_is_reported_with_its_reason(tmp_path) -> None:
    """The command does not wait for its timeout."""
    failed = with_app(state="failed", place={"fail_count": 2, "why": "port in use"})
    found = run(tmp_path, [with_app(state="stopped"), failed], "start", "app")
    assert (found.exit_code, "failed on alpha: port in use" in found.stderr) == (1, True)


def test_an_unknown_name_is_answered_with_the_known_ones(tmp_path) -> None:
    found = run(tmp_path, [with_app()], "stop", "ap")
    assert (found.exit_code, found.stdout, "known services: app" in found.stderr) == (1, "", True)
