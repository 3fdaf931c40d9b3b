"""Every spelling of a command sends the same requests, and needs the same confirmation."""

import json

import pytest

from ipc.messages import ok
from tests.integration.scripted import ScriptedDaemon
from tests.unit.watchdog.cli.runs import run
from tests.unit.watchdog.status.test_services import with_app


def outcome(socket, line):
    reply = ok({**with_app(state="failed"), "MESSAGE": "done"})
    with ScriptedDaemon(socket, lambda _: reply) as daemon:
        result = run(*line.split(), "--socket", str(socket))
    return result.exit_code, [one for one in daemon.heard if one["verb"] != "status"], result.output


@pytest.mark.parametrize(
    ("line", "released", "code"),
    [
        ("drain beta --cancel", "drain beta --off", 0),
        ("switchover --off", "switchover --cancel", 0),
        ("switchover beta --off", "switchover --cancel", 0),
        ("pause --cancel", "resume", 0),
        ("pause --off", "resume", 0),
        ("postgresql promote", "takeover", 1),
        ("postgresql promote --accept-loss", "takeover --accept-loss", 0),
        ("postgresql rejoin", "rejoin", 1),
        ("postgresql rejoin --accept-loss", "rejoin --accept-loss", 0),
        ("takeover --without beta", "form --without beta", 1),
        ("takeover --without beta --yes", "form --without beta --yes", 0),
        ("takeover --without= --yes", "form --without= --yes", 1),
    ],
)
def test_a_spelling_acts_like_the_released_one(tmp_path, line, released, code):
    found = outcome(tmp_path / "a", line)
    assert found == outcome(tmp_path / "b", released)
    assert found[0] == code
    on_wrong_node, requests, _ = outcome(tmp_path / "c", f"{line} --node other")
    assert on_wrong_node != 0
    assert requests == []


@pytest.mark.parametrize(
    "line",
    [
        "takeover --yes",
        "postgresql promote --yes",
        "takeover --without beta --accept-loss",
        "takeover --without beta --yes --accept-loss",
        "pause --cancel --for 1h",
        "drain beta --cancel --forever",
        "switchover --off --wait",
    ],
)
def test_options_of_different_tasks_are_refused(tmp_path, line):
    assert outcome(tmp_path / "s", line)[:2] == (2, [])


def test_node_list_succeeds_although_the_cluster_has_a_problem(tmp_path):
    code, requests, text = outcome(tmp_path / "a", "node list")
    assert (code, requests) == (0, [])
    assert "* alpha" in text
    listed = json.loads(outcome(tmp_path / "b", "node list --json")[2])
    assert listed["coordinator"] == "alpha"
    assert len(listed["nodes"]) == len(text.splitlines()) - 1
