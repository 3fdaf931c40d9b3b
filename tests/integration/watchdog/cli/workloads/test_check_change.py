"""`check set` and `check reset`: which errors are found at once, and what the daemon gets."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ipc.messages import Reply, bad, ok
from tests.integration.scripted import ScriptedDaemon
from watchdog.cli.group import main


def run(*arguments: str) -> Result:
    """Run the command line in this process."""
    return CliRunner().invoke(main, ["check", *arguments])


def test_settings_reach_the_daemon_as_they_were_typed(tmp_path: Path) -> None:
    """Lifecheck parses them by the rules of the configuration file."""
    with ScriptedDaemon(tmp_path / "s", lambda body: ok({})) as daemon:
        words = ["pg", "every=1s", "2.timeout = 500ms", "fails=5"]
        found = run("set", *words, "--socket", str(tmp_path / "s"))
    assert daemon.heard == [
        {
            "verb": "check_set",
            "name": "pg",
            "settings": {"every": "1s", "2.timeout": "500ms", "fails": "5"},
        }
    ]
    assert found.exit_code == 0
    assert "pg: every=1s 2.timeout=500ms fails=5 until it is reset" in found.stdout


def test_reset_names_the_check(tmp_path: Path) -> None:
    """Its interval and its fail count are reset."""
    with ScriptedDaemon(tmp_path / "s", lambda body: ok({})) as daemon:
        found = run("reset", "set", "--socket", str(tmp_path / "s"))
    assert daemon.heard == [{"verb": "check_reset", "name": "set"}]
    assert (found.exit_code, found.stdout) == (0, "set: as configured again, fail count 0\n")


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (["every"], "the keys are: every, timeout, fails, rises, window"),
        (["every=5"], "every=5: needs a duration such as 500ms"),
        (["every=1ms"], "must be from 50ms"),
        (["evry=1s"], "unknown setting"),
        (["fails=0"], "needs a whole number from 1"),
        (["17.fails=2"], "17.fails"),
        (["every=1s", "timeout=2s"], "must not be longer than every"),
        (["every=1s", "every=2s"], "every is given twice"),
        (["on_fail=veto"], "unknown setting"),
    ],
)
def test_an_impossible_change_is_explained_without_asking_the_daemon(
    words: list[str], sentence: str, tmp_path: Path
) -> None:
    """Exit code 2, as for every wrong argument. In this test there is no daemon."""
    found = run("set", "pg", *words, "--socket", str(tmp_path / "none"))
    assert found.exit_code == 2
    assert sentence in found.stderr


def test_refusal_of_the_daemon_is_shown(tmp_path: Path) -> None:
    """It contains the names of the existing checks."""
    refusal = "no check is called 'pq' on this node; there are: pg"
    with ScriptedDaemon(tmp_path / "s", lambda body: bad(refusal)):
        found = run("set", "pq", "every=1s", "--socket", str(tmp_path / "s"))
    assert found.exit_code == 1
    assert refusal in found.stderr


def test_daemon_of_another_node_is_not_changed(tmp_path: Path) -> None:
    """Nodes on one machine have different sockets."""

    def script(body: dict[str, object]) -> Reply:
        return ok({"local": "beta"} if body["verb"] == "status" else {})

    with ScriptedDaemon(tmp_path / "s", script) as daemon:
        found = run("--node", "alpha", "set", "pg", "fails=2", "--socket", str(tmp_path / "s"))
    assert found.exit_code == 3
    assert "is beta, not alpha" in found.stderr
    assert [body["verb"] for body in daemon.heard] == ["status"]


def test_no_daemon_has_an_exit_code_of_its_own(tmp_path: Path) -> None:
    """As for every command that needs a daemon."""
    assert run("reset", "pg", "--socket", str(tmp_path / "none")).exit_code == 3


@pytest.mark.parametrize(
    ("words", "answer", "said"),
    [
        (["fails=100", "for=10m"], ("fails=100", 600.0), "fails=100 for 10 min, then as"),
        (["every=1s"], ("fails=100 every=1s", 300.0), "every=1s for 5 min, then as configured"),
        (["every=1s"], ("fails=9 every=1s timeout=1s", 300.0), "every=1s timeout=1s for 5 min"),
        (["for=1h"], ("fails=100", 3600.0), "fails=100 for 60 min, then as configured again"),
    ],
)
def test_the_reply_to_a_change_shows_its_expiry(
    words: list[str], answer: tuple[str, float], said: str, tmp_path: Path
) -> None:
    """This includes an expiry set by an earlier command."""
    reply = ok({"changed": answer[0], "changed_left_s": answer[1]})
    with ScriptedDaemon(tmp_path / "s", lambda body: reply):
        found = run("set", "pg", *words, "--socket", str(tmp_path / "s"))
    assert found.exit_code == 0
    assert f"pg: {said}" in found.stdout


@pytest.mark.parametrize(
    ("own", "other", "code", "said"),
    [
        ("done", "done", 0, "b: pg: every=1s until"),
        ("done", "absent", 0, "b: not changed: because"),
        ("done", "unasked", 1, "not confirmed by: b"),
        ("done", "silent", 1, "b: unknown: because"),
        ("absent", "absent", 1, "no node has a check called pg"),
    ],
)
def test_all_prints_a_line_for_each_node(
    tmp_path: Path, own: str, other: str, code: int, said: str
) -> None:
    """A node without this check, such as a witness, is no failure."""
    nodes = {"a": {"outcome": own, "why": ""}, "b": {"outcome": other, "why": "because"}}
    with ScriptedDaemon(tmp_path / "s", lambda body: ok({"nodes": nodes})) as daemon:
        found = run("set", "pg", "every=1s", "--all", "--socket", str(tmp_path / "s"))
    assert daemon.heard == [{"verb": "check_set_all", "name": "pg", "settings": {"every": "1s"}}]
    assert found.exit_code == code
    assert said in found.output


def test_all_reports_a_daemon_of_an_earlier_version(tmp_path: Path) -> None:
    """The command must not fall back to changing only the local check."""
    with ScriptedDaemon(tmp_path / "s", lambda body: bad("unknown verb; known verbs: status")):
        found = run("reset", "pg", "--all", "--socket", str(tmp_path / "s"))
    assert found.exit_code == 1
    assert "earlier version" in found.stderr
