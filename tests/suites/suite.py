"""A suite is one command. This module starts and stops it, and judges its output."""

import enum
import os
import re
import shlex
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from tests.suites import durations

STOP_S: Final = 45
"""How long an interrupted suite may take to remove its clusters."""
IDLY: Final = ("sh", "-c", 'echo 19 2>&- >/proc/self/autogroup; exec chrt --idle 0 "$@"', "idly")
"""With autogrouping, the session needs a low priority too (see sched(7))."""
FAIL_FAST: Final = "FAIL_FAST"
"""If this variable is set, the system tests stop at the first failure that cannot be retried."""
NOT_INHERITED: Final = ("MAKEFLAGS", "MAKELEVEL", "MFLAGS", "ARGS", "MARKER", "PYTEST_ADDOPTS")
PYTEST_TOTAL: Final = re.compile(r"^\d+ (?:passed|failed).*", re.MULTILINE)
_LEFT_OUT: Final = re.compile(r"(^|[ ,])[1-9]\d* skipped|^Left out: .* To include", re.MULTILINE)
VIOLATION: Final = re.compile(
    r"^((failed: )?SAFETY VIOLATION:|UNSAFE:|[\w.]*SafetyViolation:|seed \d+ .*: VIOLATION of )",
    re.MULTILINE,
)
"""How the suites report a safety violation. make hides their exit status."""


class Mode(enum.Enum):
    ALONE = enum.auto()
    """It has real timeouts, so only a background suite runs beside it."""
    TOGETHER = enum.auto()
    """It runs at the same time as its neighbours of this mode."""
    BACKGROUND = enum.auto()
    """It cannot depend on timing, and gets the CPU time that later suites leave unused."""


class Suite(NamedTuple):
    name: str
    command: str
    mode: Mode = Mode.ALONE
    pytest_runs: int = 0
    """If set, at least this many runs of pytest must run a test, and none may leave one out."""


class Verdict(enum.StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    UNSAFE = "UNSAFE"
    TIMED_OUT = "TIMED OUT"
    STOPPED = "stopped"

    @property
    def is_failure(self) -> bool:
        return self not in {Verdict.PASSED, Verdict.STOPPED}


class Result(NamedTuple):
    verdict: Verdict
    seconds: float
    reason: str = ""


def judge(suite: Suite, status: int, output: str) -> tuple[Verdict, str]:
    if status:
        return Verdict.UNSAFE if VIOLATION.search(
            output
        ) else Verdict.FAILED, f"exit status {status}"
    if suite.pytest_runs and _LEFT_OUT.search(output):
        return Verdict.FAILED, "it left tests out; the line `Left out` has the remedy"
    if (count := len(PYTEST_TOTAL.findall(output))) < suite.pytest_runs:
        return Verdict.FAILED, f"only {count} of {suite.pytest_runs} runs of pytest ran a test"
    return Verdict.PASSED, ""


def log_of(suite: Suite, directory: Path) -> Path:
    return directory / f"{suite.name}.log"


def output_of(suite: Suite, directory: Path) -> str:
    log = log_of(suite, directory)
    return log.read_text(encoding="utf-8", errors="replace") if log.exists() else ""


class SuiteProcess:
    """A running suite, in a session of its own. Its log and durations go to `directory`."""

    def __init__(self, suite: Suite, directory: Path) -> None:
        self.suite, self._directory = suite, directory
        self._began_s, self._offset = time.monotonic(), 0
        self._durations = directory.absolute() / f"{suite.name}.durations"
        self._durations.unlink(missing_ok=True)
        environment = {name: text for name, text in os.environ.items() if name not in NOT_INHERITED}
        priority = IDLY if suite.mode is Mode.BACKGROUND else ()
        with log_of(suite, directory).open("wb") as log:
            self._process = subprocess.Popen(
                ["env", "--default-signal=INT", *priority, *shlex.split(suite.command)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment | {durations.VARIABLE: str(self._durations), "PY_COLORS": "0"},
                start_new_session=True,
            )

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._began_s

    def new_lines(self) -> str:
        """Return the complete lines that were logged since the last call."""
        with log_of(self.suite, self._directory).open("rb") as log:
            log.seek(self._offset)
            lines = b"".join(log.read().rpartition(b"\n")[:2])
        self._offset += len(lines)
        return lines.decode(errors="replace")

    def poll(self) -> Result | None:
        if (status := self._process.poll()) is None:
            return None
        if self._durations.exists():
            durations.sort(self._durations)
        verdict, reason = judge(self.suite, status, output_of(self.suite, self._directory))
        return Result(verdict, self.seconds, reason)

    def stop(self, verdict: Verdict, reason: str = "") -> Result:
        """Interrupt the suite as Ctrl-C does. A safety violation overrides `verdict`."""
        end_s = time.monotonic() + STOP_S
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGINT)
            while time.monotonic() < end_s:  # the tests may clean up for longer than make waits
                self._process.poll()
                os.killpg(self._process.pid, 0)
                time.sleep(0.05)
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        if VIOLATION.search(output_of(self.suite, self._directory)):
            return Result(Verdict.UNSAFE, self.seconds, "it was also interrupted")
        return Result(verdict, self.seconds, reason)
