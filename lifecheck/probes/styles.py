"""Turns the end of a command into an outcome, by the convention that the command follows.

Rule: with every convention, a command that was ended by a signal has failed, and so has one with an
exit code that the convention does not define.
"""

import re
import signal
from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from lifecheck.probes import ProbeOutcome, messages

Style = Literal["exit", "nagios", "lsb", "ocf", "heartbeat"]
_stopped: Final = re.compile(r"stopped|not.*(running|\bok\b)", re.IGNORECASE | re.DOTALL).search
_runs: Final = re.compile(r"(?i:running)|\bOK\b").search
"""Heartbeat reads the output of its scripts in the same way, with one exception: `NOT OK` and
`BROKEN` are failures here, and an OK there."""


class ExitCodeMeaning(NamedTuple):
    """The meaning of one exit code."""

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

GIVEN: Final[Mapping[str, Mapping[str, str]]] = {
    "ocf": {"OCF_ROOT": "/usr/lib/ocf", "OCF_RA_VERSION_MAJOR": "1", "OCF_RA_VERSION_MINOR": "1"}
}
"""Variables that a convention promises to its programs: OCF agents need OCF_ROOT."""


def judge(style: Style, code: int, output: str) -> ProbeOutcome:
    """Return the outcome of a command that has ended; a negative `code` is a signal."""
    said = messages.first_line(output)
    if code < 0:
        return _outcome(False, f"ended by {_signal(-code)}", "", said)
    if style == "heartbeat":
        is_stopped, is_running = _stopped(output), _runs(output)
        meaning = "" if is_running or is_stopped else "said neither OK nor running"
        return _outcome(bool(is_running and not is_stopped), f"exit code {code}", meaning, said)
    row = CODES[style].get(
        code, ExitCodeMeaning(False, "" if style == "exit" else "not a code of " + style)
    )
    return _outcome(row.ok, f"exit code {code}", row.meaning, said)


def _outcome(ok: bool, end: str, meaning: str, said: str) -> ProbeOutcome:
    head = f"{end} ({meaning})" if meaning else end
    return ProbeOutcome(ok, messages.clean(f"{head}: {said}" if said else head))


def _signal(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"
