"""`check test`: runs a check now, without a daemon."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import Result

from tests.unit.watchdog.cli.runs import AS_MYSELF, configured, run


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
        text = f'[check.c]\nprocess = "{sys.executable} -c input() {mark}"\nmin_count = '
        found = tried(tmp_path, f"{text}22")
        assert found.exit_code == 0, found.output
        assert "up   process: 22 of command line `" in found.output
        assert "; at least 22 wanted" in found.output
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
    assert "0 of command line `/nowhere/x`" in found.output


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
        assert "looking as nobody" in text
    else:
        assert ended.returncode == 2
        assert any(word in text for word in ("there is no user", "cannot read", "cannot become"))
