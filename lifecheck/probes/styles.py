"""Interprets a command's exit status by a convention: plain, Nagios, LSB, OCF or Heartbeat.

Death by a signal, or an exit code that the convention does not define, is always a failure.
"""

import re
import signal
from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from lifecheck.probes import ProbeOutcome, messages

Style = Literal["exit", "nagios", "lsb", "ocf", "heartbeat"]
_stopped: Final = re.compile(r"stopped|not.*(running|\bok\b)", re.IGNORECASE | re.DOTALL).search
_running: Final = re.compile(r"(?i:running)|\bOK\b").search
"""Matches script output that means success, as in Linux-HA Heartbeat; `BROKEN` does not match."""


class ExitCodeMeaning(NamedTuple):
    ok: bool
    meaning: str


CODES: Final[Mapping[str, Mapping[int, ExitCodeMeaning]]] = {
    "exit": {0: ExitCodeMeaning(True, "")},
    "nagios": {
        0: ExitCodeMeaning(True, "OK"),
        1: ExitCodeMeaning(True, "warning"),
        2: ExitCodeMeaning(False, "critical"),
        3: ExitCodeMeaning(False, "unknown"),
    },
    "lsb": {
        0: ExitCodeMeaning(True, "running"),
        1: ExitCodeMeaning(False, "dead, and its pid file exists"),
        2: ExitCodeMeaning(False, "dead, and its lock file exists"),
        3: ExitCodeMeaning(False, "not running"),
        4: ExitCodeMeaning(False, "unknown"),
    },
    "ocf": {
        0: ExitCodeMeaning(True, "running"),
        1: ExitCodeMeaning(False, "error"),
        2: ExitCodeMeaning(False, "wrong arguments"),
        3: ExitCodeMeaning(False, "not implemented"),
        4: ExitCodeMeaning(False, "no permission"),
        5: ExitCodeMeaning(False, "not installed"),
        6: ExitCodeMeaning(False, "not configured"),
        7: ExitCodeMeaning(False, "not running"),
        8: ExitCodeMeaning(True, "running in its leading role"),
        9: ExitCodeMeaning(False, "failed in its leading role"),
        190: ExitCodeMeaning(True, "running, but more likely to fail soon"),
        191: ExitCodeMeaning(True, "running in its leading role, but more likely to fail soon"),
    },
}

ENVIRONMENTS: Final[Mapping[str, Mapping[str, str]]] = {
    "ocf": {"OCF_ROOT": "/usr/lib/ocf", "OCF_RA_VERSION_MAJOR": "1", "OCF_RA_VERSION_MINOR": "1"}
}
"""Environment variables that a convention requires; OCF agents need OCF_ROOT."""


def interpret(style: Style, code: int, output: str) -> ProbeOutcome:
    """Return the outcome of a finished command; a negative `code` is the signal that killed it."""
    line = messages.first_line(output)
    if code < 0:
        return _outcome(False, f"ended by {_signal(-code)}", "", line)
    if style == "heartbeat":
        is_stopped, is_running = _stopped(output), _running(output)
        meaning = "" if is_running or is_stopped else "said neither OK nor running"
        return _outcome(bool(is_running and not is_stopped), f"exit code {code}", meaning, line)
    row = CODES[style].get(
        code, ExitCodeMeaning(False, "" if style == "exit" else "not a code of " + style)
    )
    return _outcome(row.ok, f"exit code {code}", row.meaning, line)


def _outcome(ok: bool, end: str, meaning: str, line: str) -> ProbeOutcome:
    head = f"{end} ({meaning})" if meaning else end
    return ProbeOutcome(ok, messages.clean(f"{head}: {line}" if line else head))


def _signal(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"
