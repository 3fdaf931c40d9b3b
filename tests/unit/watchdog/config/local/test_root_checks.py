"""Checks that only root could run are recognized, and get a replacement. Nothing is run."""

from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import GOOD, errors, loaded
from tests.unit.watchdog.config.test_reloading import started
from watchdog.config.local.files import check_warnings
from watchdog.config.local.root_checks import keepalived_warnings, root_warnings
from watchdog.config.reloading import obstacles

PGREP = 'command = ["/usr/bin/pgrep", "-x", "haproxy"]'


def hints(*argv: str) -> list[str]:
    return [problem.hint for problem in root_warnings(("check", "x"), "it", argv)]


@pytest.mark.parametrize(
    ("argv", "advice"),
    [
        (("/usr/bin/killall", "-0", "haproxy"), PGREP),
        (("/usr/bin/killall", "-q", "-s", "0", "haproxy"), PGREP),
        (("/usr/bin/killall", "-0", "a-name-longer-than-15"), '"-x", "a-name-longer-t"]'),
        (("/usr/bin/killall", "-0", "/usr/sbin/haproxy"), "use `pgrep`"),
        (("/usr/bin/pkill", "--signal=0", "-f", "java -jar"), 'pgrep", "-f", "java -jar"]'),
        (("/bin/sh", "-c", "killall -0 haproxy >/dev/null 2>&1 || exit 1"), PGREP),
        (("/bin/bash", "-c", "kill -0 $(cat /run/nginx.pid)"), 'pidfile = "/run/nginx.pid"'),
        (("/bin/sh", "-c", "pkill -0 'unbalanced"), "use `pgrep`"),
        (("/usr/bin/sudo", "ipvsadm", "-L"), "sandbox = false"),
    ],
)
def test_the_replacement_is_named(argv: tuple[str, ...], advice: str) -> None:
    (hint,) = hints(*argv)
    assert advice in hint
    assert 'add user = "root"' in hint


@pytest.mark.parametrize(
    "code", ["echo killall -0 x", "true # ; killall -0 x", "sleep 1 & kill -0 $!", "pkill -10 x"]
)
def test_other_commands_get_no_warning(code: str) -> None:
    assert hints("/bin/sh", "-c", code) == []


def test_a_script_is_searched_and_reported_once(tmp_path: Path) -> None:
    script = tmp_path / "check"
    script.write_text("#!/bin/sh\nif ! /usr/bin/killall -0 haproxy; then\n  pkill -0 $X\nfi\n")
    for argv in ((str(script),), ("/bin/sh", str(script))):
        (hint,) = hints(*argv)
        assert PGREP in hint
    assert hints(str(tmp_path)) == hints(str(tmp_path / "missing")) == []


@pytest.mark.parametrize(
    "code", ["systemctl stop keepalived", "pkill -9 keepalived", "/etc/init.d/keepalived stop"]
)
def test_a_script_that_stops_keepalived_must_fail_instead(code: str) -> None:
    (problem,) = keepalived_warnings(("check", "x"), "it", ("/bin/sh", "-c", code))
    assert "exit 1" in problem.hint


def test_signal_0_gets_no_warning_with_a_user(tmp_path: Path) -> None:
    text = f"""{GOOD}[check.x]\ncommand = "sh -c 'killall -0 haproxy'"\nuser = "root"\n"""
    assert list(check_warnings(loaded(tmp_path, text).config, "alpha")) == []


def test_leaving_the_sandbox_needs_a_user(tmp_path: Path) -> None:
    (error,) = errors(tmp_path, f'{GOOD}[check.x]\ncommand = "/bin/true"\nsandbox = false')
    assert "needs `user`" in error


def test_a_daemon_without_a_script_runner_refuses_to_reload_a_user(tmp_path: Path) -> None:
    """It would run the command without privileges, and the failure would move the VIPs."""
    running = started(tmp_path)
    wanted = started(tmp_path, f'{GOOD}[check.x]\ncommand = "true"\nuser = "root"')
    assert list(obstacles(running, wanted)) == []
    del running["notify"]
    assert "as another user" in next(obstacles(running, wanted)).what
