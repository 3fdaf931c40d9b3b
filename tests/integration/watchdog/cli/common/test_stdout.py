"""The command line as a real process: a closed or failing stdout does not alter its result."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from ipc.messages import ok
from tests.integration.scripted import ScriptedDaemon
from tests.unit.watchdog.cli.monitoring.test_status import body
from watchdog.cli.common.output import NOT_WRITTEN_CODE
from watchdog.shell.monitors.moves import LastMove
from watchdog.status.reasons import Reason, ReasonCode

QUORUMDOG = [sys.executable, "-c", "from watchdog.cli import main; main()"]
MOVE = LastMove(
    "beta",
    "alpha",
    "2026-01-02T03:04:05.678Z",
    Reason(ReasonCode.SWITCHOVER, "Wartung Köln \u2013 Kernel"),
)


BUFFERING = ("", "1")
"""Many containers set PYTHONUNBUFFERED."""


def run(path: Path, *words: str, stdout: Any = subprocess.PIPE, **env: str) -> tuple[int, str, str]:
    """Run a command with a daemon at `path`. Returns exit code, output and errors."""
    done = subprocess.run(
        [*QUORUMDOG, *words, "--socket", str(path)],
        stdout=stdout, stderr=subprocess.PIPE, check=False, timeout=60, env={**os.environ, **env},
    )  # fmt: skip
    return done.returncode, (done.stdout or b"").decode("latin-1"), done.stderr.decode()


def without_reader() -> int:
    """The writing end of a pipe whose reading end is closed."""
    reader, writer = os.pipe()
    os.close(reader)
    return writer


@pytest.mark.parametrize("unbuffered", BUFFERING)
@pytest.mark.parametrize("words", [(), ("--json",), ("--watch",)])
def test_a_closed_output_does_not_look_like_a_degraded_cluster(
    tmp_path: Path, words: tuple[str, ...], unbuffered: str
) -> None:
    """`quorumdog status | head -1`, in a script that checks all exit codes of the pipe."""
    writer = without_reader()
    try:
        with ScriptedDaemon(tmp_path / "s", lambda _: ok(body())):
            env = {"PYTHONUNBUFFERED": unbuffered}
            assert run(tmp_path / "s", "status", *words, stdout=writer, **env) == (0, "", "")
    finally:
        os.close(writer)


def test_a_degraded_cluster_is_reported_despite_a_closed_pipe(tmp_path: Path) -> None:
    writer = without_reader()
    try:
        with ScriptedDaemon(tmp_path / "s", lambda _: ok(body(coordinator=None))):
            assert run(tmp_path / "s", "status", stdout=writer) == (1, "", "")
    finally:
        os.close(writer)


@pytest.mark.parametrize("verb", ["status", "switchover"])
def test_a_write_error_has_its_own_exit_code(tmp_path: Path, verb: str) -> None:
    """An empty file on a full disk says nothing about the cluster."""
    with Path("/dev/full").open("wb") as full, ScriptedDaemon(tmp_path / "s", lambda _: ok(body())):
        code, _, errors = run(tmp_path / "s", verb, stdout=full)
    assert code == NOT_WRITTEN_CODE
    assert errors == "quorumdog: cannot write the output: No space left on device\n"


def test_a_terminal_without_the_characters_gets_question_marks(tmp_path: Path) -> None:
    """The reason of a move may contain characters that it cannot show."""
    with ScriptedDaemon(tmp_path / "s", lambda _: ok(body(move=MOVE))):
        code, text, errors = run(tmp_path / "s", "status", PYTHONIOENCODING="latin-1")
    assert (code, errors) == (0, "")
    assert "Wartung Köln ? Kernel" in " ".join(text.split())


def test_a_latin_1_reason_reaches_the_daemon(tmp_path: Path) -> None:
    """Its bytes are not UTF-8, so they cannot be sent as JSON without a change."""
    with ScriptedDaemon(tmp_path / "s", lambda _: ok(body())) as daemon:
        reason = os.fsdecode("Köln".encode("latin-1"))
        env = {"PYTHONUTF8": "1"}
        assert run(tmp_path / "s", "switchover", "beta", "--reason", reason, **env)[0] == 0
    assert daemon.heard[-1]["reason"] == "Köln"


def test_help_tolerates_a_closed_pipe() -> None:
    """Its output is often piped into `head` or `grep`."""
    writer = without_reader()
    try:
        done = subprocess.run([*QUORUMDOG, "status", "--help"], stdout=writer, check=False)
    finally:
        os.close(writer)
    assert done.returncode == 0
