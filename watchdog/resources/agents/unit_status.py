"""Interprets what `systemctl show` and `journalctl` print about a unit. No I/O."""

import json
import re
import signal
from collections.abc import Iterator
from typing import Final, NamedTuple

PROPERTIES: Final = (
    "Job,Result,InvocationID,NRestarts,RemainAfterExit,AssertResult,AssertTimestampMonotonic,"
    "ConditionResult,ConditionTimestampMonotonic,ExecMainCode,ExecMainStatus,ExecStartPre,"
    "ExecStart,ExecStartPost,InactiveExitTimestampMonotonic,ActiveEnterTimestampMonotonic,"
    "ActiveExitTimestampMonotonic,ExecMainExitTimestampMonotonic"
)
"""What `UnitStatus` needs, besides the unit's name, its states and its main pid."""
CLD_EXITED: Final = 1
RESULTS: Final = {
    "timeout": "timed out",
    "oom-kill": "was killed for lack of memory (oom-kill)",
    "watchdog": "missed its watchdog timeout",
    "start-limit-hit": "was started too often (start-limit-hit)",
}
LINES_MAX: Final = 12
"""How many of its last log lines can explain the failure of a unit."""
_COMMAND: Final = re.compile(
    r"^ExecStart\w*=\{ path=(\S+) .* ignore_errors=no .* code=(exited|killed|dumped) ; "
    r"status=([1-9]\d*)",
    re.MULTILINE,
)
_is_error: Final = re.compile(
    r"\[(emerg|alert|crit|error)\]|\b(fatal|panic)\b", re.IGNORECASE
).search
_is_filler: Final = re.compile(r"(^\W*failed!|\] Aborting|^\W*)$").search


class UnitStatus(NamedTuple):
    """The state of a unit. Times are microseconds of CLOCK_MONOTONIC; 0 means never."""

    state: str = ""
    """ActiveState; "" if systemd did not answer."""
    has_job: bool = False
    pid: int = 0
    invocation: str = ""
    started_us: int = 0
    auto_restarts: int = 0
    is_stop_requested: bool = False
    """The unit left the active state before its main process exited, so it did not crash."""
    failure: str = ""
    """How the unit failed, such as "was killed by SIGSEGV"; "" if it has not."""
    unit: str = ""
    left_us: int = 0
    """When it left the active state; 0 if it has not done so since its last start."""

    @classmethod
    def parse(cls, output: str) -> "UnitStatus":
        shown = dict(line.split("=", 1) for line in output.splitlines() if "=" in line)
        started, entered, left, exited = (
            _number(shown, f"{name}TimestampMonotonic")
            for name in ("InactiveExit", "ActiveEnter", "ActiveExit", "ExecMainExit")
        )
        state, pid = shown.get("ActiveState", ""), _number(shown, "MainPID")
        was_active = 0 < started <= entered <= left
        has_outlived = left < exited or pid != 0 or shown.get("RemainAfterExit") == "yes"
        # Many programs exit with an error code on SIGTERM, or have to be killed after a timeout.
        is_orderly = shown.get("Result") in ("success", "exit-code", "timeout")
        is_down = state in ("deactivating", "inactive", "failed")
        return cls(
            state,
            shown.get("Job", "") not in ("", "0"),
            pid,
            shown.get("InvocationID", ""),
            started,
            _number(shown, "NRestarts"),
            is_down and was_active and has_outlived and is_orderly,
            _failure(shown, output),
            shown.get("Id", ""),
            left if was_active else 0,
        )


def useful_line(journal: str, status: UnitStatus) -> str:
    """Return the line that best explains a failed invocation, from `journalctl --output=json`.

    That is the last line that is marked as an error, otherwise the last line; "" if there is none.
    """
    lines = [line for line in _messages(journal, status) if not _is_filler(line)][-LINES_MAX:]
    return next(filter(_is_error, reversed(lines)), lines[-1] if lines else "")


def _messages(journal: str, status: UnitStatus) -> Iterator[str]:
    for row in journal.splitlines():
        try:
            entry = json.loads(row)
            message, at_us = entry["MESSAGE"], int(entry["__MONOTONIC_TIMESTAMP"])
            text = message if isinstance(message, str) else bytes(message).decode(errors="replace")
        except (ValueError, KeyError, TypeError):
            continue
        # journald cannot always find the invocation of a process that has already exited.
        invocation = entry.get("_SYSTEMD_INVOCATION_ID", status.invocation)
        is_ours = status.invocation in ("", invocation) and at_us >= status.started_us
        if is_ours and entry.get("_PID") != "1":
            yield from text.splitlines()


def _failure(shown: dict[str, str], output: str) -> str:
    load, result = shown.get("LoadState", "loaded"), shown.get("Result", "success")
    if load != "loaded":
        return "does not exist" if load == "not-found" else f"cannot be loaded ({load})"
    for check in ("Condition", "Assert"):
        if shown.get(f"{check}Result") == "no" and _number(shown, f"{check}TimestampMonotonic"):
            what = "an assertion" if check == "Assert" else "a condition"
            return f"was not started, because {what} failed"
    if result not in ("exit-code", "signal", "core-dump"):
        return "" if result == "success" else RESULTS.get(result, f"failed ({result})")
    if number := _number(shown, "ExecMainStatus"):
        return _exit(number, is_signal=_number(shown, "ExecMainCode") != CLD_EXITED)
    if found := _COMMAND.search(output):
        return f"failed: {found[1]} {_exit(int(found[3]), is_signal=found[2] != 'exited')}"
    return f"failed ({result})"


def _exit(number: int, *, is_signal: bool) -> str:
    if not is_signal:
        return f"exited with code {number}"
    names = {one.value: one.name for one in signal.Signals}
    return f"was killed by {names.get(number, f'signal {number}')}"


def _number(shown: dict[str, str], name: str) -> int:
    value = shown.get(name, "")
    return int(value) if value.isdecimal() else 0
