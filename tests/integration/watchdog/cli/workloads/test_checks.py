"""`check test` runs a check without a daemon; `check set` and `check reset` ask the daemon."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from harness.deadlines import until
from ipc.messages import Reply, bad, ok
from tests.integration.scripted import ScriptedDaemon
from tests.unit.watchdog.cli.runs import AS_MYSELF, configured, run
from watchdog.cli.group import main
from watchdog.system import procfs


def tried(folder: Path, check: str, *more: str) -> Result:
    """Run `check test c` for a check with that name."""
    file = configured(folder, f"{check}\n")
    return run("check", "--config", file, "test", "c", *(more or AS_MYSELF))


def test_each_probe_reports_its_result(tmp_path: Path) -> None:
    """One failure is enough for DOWN, but the others are still run."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        found = tried(
            tmp_path,
            f"""[check.c]
on_fail = "report"
[[check.c.probe]]
kind = "tcp"
tcp = "127.0.0.1:{port}"
[[check.c.probe]]
kind = "file"
file = "{tmp_path}/none"
[[check.c.probe]]
kind = "ping"
ping = "127.0.0.1"
""",
        )
    lines = found.output.splitlines()
    assert found.exit_code == 1
    assert lines[0].startswith("c: DOWN (on_fail report, when always")
    assert lines[1].startswith("  up   tcp: ")
    assert lines[2].startswith("  DOWN file: ")
    assert lines[3].startswith(("  up   ping: 127.0.0.1", "  DOWN ping: no socket"))


def test_a_slow_probe_is_cancelled_at_its_timeout(tmp_path: Path) -> None:
    """The output says what it was doing."""
    text = '[check.c]\ncommand = ["/bin/sleep", "60"]\ntimeout = "100ms"'
    found = tried(tmp_path, text)
    assert found.exit_code == 1
    assert "DOWN command: timed out after 100 ms: running /bin/sleep" in found.output


def test_processes_that_match_are_listed(tmp_path: Path) -> None:
    """Pid and command line of twenty, and the number of the others."""
    mark = f"{tmp_path}/mark"
    words = [sys.executable, "-c", "input()", mark]
    children = [subprocess.Popen(words, stdin=subprocess.PIPE) for _ in range(22)]
    try:
        until("their command lines", lambda: not any(procfs.is_silent(x.pid) for x in children))
        text = f'[check.c]\nprocess = "{sys.executable} -c input() {mark}"\nmin_count = '
        found = tried(tmp_path, f"{text}22")
        assert found.exit_code == 0, found.output
        assert "up   process: 22 found by command line `" in found.output
        assert "; at least 22 required" in found.output
        numbers = sorted(child.pid for child in children)
        assert f"{numbers[0]:>7} {sys.executable} -c input() {mark}"[:100] in found.output
        assert "       and 2 more" in found.output.splitlines()
        assert tried(tmp_path, f"{text}23").exit_code == 1
    finally:
        for child in children:
            child.communicate()


def test_each_command_prefix_is_counted_separately(tmp_path: Path) -> None:
    """If one kind of process is missing, the service is incomplete."""
    found = tried(tmp_path, f'[check.c]\nprocess = ["{sys.executable}", "/nowhere/x"]')
    assert found.exit_code == 1
    assert "0 found by command line `/nowhere/x`" in found.output


def test_missing_permission_to_see_processes_is_reported(tmp_path: Path) -> None:
    """Otherwise "does not exist" and "not visible" would look the same."""
    found = tried(tmp_path, f'[check.c]\npidfile = "{tmp_path}/none"')
    assert f"pidfile {tmp_path}/none: No such file" in found.output


def test_similar_processes_are_shown_when_none_matches(tmp_path: Path) -> None:
    """Usually the program is right, but its command line is written differently."""
    program = tmp_path / "my-service"
    program.symlink_to("/bin/sleep")
    child = subprocess.Popen([program, "300"])
    try:
        for wanted in ("my-service", "/usr/sbin/my-service", "My-Service.*", "/my-service/"):
            found = tried(tmp_path, f'[check.c]\nprocess = "{wanted}"')
            assert found.exit_code == 1
            assert f"no command line begins with '{wanted}'; my-service is in:" in found.output
            assert f"{child.pid:>7} {program} 300"[:100] in found.output
    finally:
        child.kill()
        child.wait()


def test_an_unknown_check_lists_the_available_ones(tmp_path: Path) -> None:
    """Exit code 2, which cannot be confused with DOWN."""
    file = configured(tmp_path, '[check.postgres]\nfile = "/x"\n[check.other]\nfile = "/x"\n')
    close = run("check", "test", "postgrs", "--config", file)
    assert (close.exit_code, "did you mean `postgres`?" in close.output) == (2, True)
    far = run("check", "test", "zzz", "--config", file)
    assert (far.exit_code, "there are: postgres, other" in far.output) == (2, True)
    none = run("check", "test", "zzz", "--config", configured(tmp_path))
    assert (none.exit_code, "the file has none" in none.output) == (2, True)


def test_all_configuration_errors_are_reported(tmp_path: Path) -> None:
    """As with every command that reads the whole file."""
    found = tried(tmp_path, "[check.c]\nload = 0\nevery = 5")
    assert found.exit_code == 2
    assert "2 errors; nothing was done" in found.output


@pytest.mark.parametrize("user", ["no-such-user", "nobody"])
def test_a_user_without_access_is_refused(user: str, tmp_path: Path) -> None:
    """In another process, because a change of the user is final."""
    file = configured(tmp_path, '[check.c]\nfile = "/"')
    words = ["-m", "watchdog", "check", "--config", file, "test", "c", "--user", user]
    ended = subprocess.run([sys.executable, *words], capture_output=True, text=True, check=False)
    text = ended.stdout + ended.stderr
    if user == "nobody" and ended.returncode != 2:
        assert "tested as user nobody" in text
    else:
        assert ended.returncode == 2
        assert any(word in text for word in ("there is no user", "cannot read", "cannot become"))


def run_check(*arguments: str) -> Result:
    """Run the command line in this process."""
    return CliRunner().invoke(main, ["check", *arguments])


def test_settings_reach_the_daemon_as_they_were_typed(tmp_path: Path) -> None:
    """Lifecheck parses them by the rules of the configuration file."""
    with ScriptedDaemon(tmp_path / "s", lambda body: ok({})) as daemon:
        words = ["pg", "every=1s", "2.timeout = 500ms", "fails=5"]
        found = run_check("set", *words, "--socket", str(tmp_path / "s"))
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
        found = run_check("reset", "set", "--socket", str(tmp_path / "s"))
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
    found = run_check("set", "pg", *words, "--socket", str(tmp_path / "none"))
    assert found.exit_code == 2
    assert sentence in found.stderr


def test_refusal_of_the_daemon_is_shown(tmp_path: Path) -> None:
    """It contains the names of the existing checks."""
    refusal = "no check is called 'pq' on this node; there are: pg"
    with ScriptedDaemon(tmp_path / "s", lambda body: bad(refusal)):
        found = run_check("set", "pq", "every=1s", "--socket", str(tmp_path / "s"))
    assert found.exit_code == 1
    assert refusal in found.stderr


def test_daemon_of_another_node_is_not_changed(tmp_path: Path) -> None:
    """Nodes on one machine have different sockets."""

    def script(body: dict[str, object]) -> Reply:
        return ok({"local": "beta"} if body["verb"] == "status" else {})

    with ScriptedDaemon(tmp_path / "s", script) as daemon:
        found = run_check(
            "--node", "alpha", "set", "pg", "fails=2", "--socket", str(tmp_path / "s")
        )
    assert found.exit_code == 3
    assert "is beta, not alpha" in found.stderr
    assert [body["verb"] for body in daemon.heard] == ["status"]


def test_no_daemon_has_an_exit_code_of_its_own(tmp_path: Path) -> None:
    """As for every command that needs a daemon."""
    assert run_check("reset", "pg", "--socket", str(tmp_path / "none")).exit_code == 3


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
        found = run_check("set", "pg", *words, "--socket", str(tmp_path / "s"))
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
        found = run_check("set", "pg", "every=1s", "--all", "--socket", str(tmp_path / "s"))
    assert daemon.heard == [{"verb": "check_set_all", "name": "pg", "settings": {"every": "1s"}}]
    assert found.exit_code == code
    assert said in found.output


def test_all_reports_a_daemon_of_an_earlier_version(tmp_path: Path) -> None:
    """The command must not fall back to changing only the local check."""
    with ScriptedDaemon(tmp_path / "s", lambda body: bad("unknown verb; known verbs: status")):
        found = run_check("reset", "pg", "--all", "--socket", str(tmp_path / "s"))
    assert found.exit_code == 1
    assert "earlier version" in found.stderr
