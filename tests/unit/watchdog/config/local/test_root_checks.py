"""Checks that only root could run are recognized, and get a replacement. Nothing is run."""

from pathlib import Path

import pytest

from watchdog.config.local.root_checks import root_warnings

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
        (("/usr/bin/sudo", "ipvsadm", "-L"), "age_max"),
    ],
)
def test_the_replacement_is_named(argv: tuple[str, ...], advice: str) -> None:
    (hint,) = hints(*argv)
    assert advice in hint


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
