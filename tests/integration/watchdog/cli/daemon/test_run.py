"""The locale and the resource limits with which the daemon and its test commands run."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.unit.watchdog.cli.runs import configured

NOT_UTF8 = {"LC_ALL": "C", "PYTHONUTF8": "0"}
"""Makes Python encode file names as in a Latin-1 locale, which few machines have installed."""
RUN = """
import resource, sys
from watchdog.cli.group import main
resource.setrlimit(resource.RLIMIT_NOFILE, ({soft}, {hard}))
sys.executable = {guardian!r}
main()
"""


def python(*words: str, **env: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, *words],
        env={**os.environ, **env},
        capture_output=True,
        encoding="utf-8",
        check=False,
        timeout=120,
    )


def start(
    folder: Path, soft: int, hard: int, more: str = "", **env: str
) -> subprocess.CompletedProcess[str]:
    """Run `quorumdog run` with a guardian that prints its locale and its limit of open files."""
    guardian = folder / "guardian"
    guardian.write_text('#!/bin/sh\necho "$LC_ALL" "$(ulimit -n)"\n')
    guardian.chmod(0o755)
    code = RUN.format(soft=soft, hard=hard, guardian=str(guardian))
    return python("-c", code, "run", "--config", configured(folder, more), "--node", "a", **env)


def test_the_guardian_gets_a_utf8_locale_and_enough_descriptors(tmp_path: Path) -> None:
    """It ignores PYTHONUTF8. In Latin-1, a reason with an arrow cannot be passed to a hook."""
    done = start(tmp_path, 5, 1024, LC_ALL="POSIX", PYTHONUTF8="1")
    assert done.stdout.split() == ["C.UTF-8", "1024"], done.stderr
    assert "open files" not in done.stderr


def test_a_low_hard_limit_of_open_files_causes_a_warning(tmp_path: Path) -> None:
    done = start(tmp_path, 128, 256)
    assert done.stdout.split()[-1] == "256"
    assert "warning: the limit of open files is 256" in done.stderr


@pytest.mark.parametrize(
    ("limit", "vips"),
    [
        (5, 0),
        (32, 0),
        pytest.param(128, 100, marks=pytest.mark.needs("network_namespaces", "raw_sockets")),
    ],
)
def test_an_insufficient_hard_limit_is_refused_in_one_line(tmp_path, limit, vips) -> None:
    table = '[vip.v{0}]\naddress = "192.0.2.{0}/24"\ninterface = "absent0"\n'
    done = start(tmp_path, limit, limit, "".join(table.format(n + 1) for n in range(vips)))
    assert (done.returncode, done.stdout) == (1, ""), done.stderr
    (line,) = [line for line in done.stderr.splitlines() if "open files" in line]
    assert line.startswith(f"quorumdog: the hard limit of open files is {limit}, ")
    assert "LimitNOFILE=" in line
    assert done.stderr.endswith(f"{line}\n")


@pytest.mark.parametrize("command", ["check", "hook test de_escalation"])
def test_configured_paths_are_utf8_in_every_locale(tmp_path: Path, command: str) -> None:
    hook = tmp_path / "pr\u00fcfen"
    hook.write_text("#!/bin/sh\n")
    hook.chmod(0o755)
    file = configured(tmp_path, f'de_escalation = "{hook}"\n')
    done = python("-m", "watchdog", *command.split(), "--config", file, "--node", "a", **NOT_UTF8)
    assert done.returncode == 0, done.stderr
    assert "cannot be run" not in done.stdout + done.stderr
