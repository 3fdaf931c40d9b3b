"""Interprets the `status` output of scripts that follow Heartbeat's convention. No I/O.

Such a script always exits with 0, and prints "OK" or "running" only if the service runs. Other
scripts exit with 0 and print nothing if the service runs. Exit code 0 without those words is
therefore ambiguous. It means "stopped" only if the script is known to print the words, and has
never reported "stopped" through its exit code. In case of doubt, the service counts as running.
"""

import re
from typing import Final

from watchdog.resources.agents.results import AgentResult, CallExit, State

TEXT_MAX: Final = 4096
LSB_STOPPED: Final = 3
_DENIAL: Final = re.compile(r"(\bnot|n't|\bno longer)\W+(\w+ )?(running|ok)\b", re.IGNORECASE)
_runs: Final = re.compile(r"(?i:\brunning)|\bOK\b").search
_is_down: Final = re.compile(r"\b(stopped|down|dead|inactive)\b", re.IGNORECASE).search
_only_runs: Final = re.compile(r"(?!(?i:no))(\S+ )?(is )?((?i:running)|OK)\.?").fullmatch
_STATUS_CODE: Final = re.compile(
    r"""\bstatus["']?(?:\|\w+)*\).{0,2000}?;;|status\w* ?\(\).{0,2000}?[\s;]\}""", re.DOTALL
)
"""The branch `status)` of a shell script, or a function with that word in its name."""
_PRINTED: Final = re.compile(r"\b(?:echo|printf) [^;|\n]*")
EXIT_WITH_3: Final = (
    "`status` exits with 0 although its text shows that the service does not run. The text is "
    'used. Make the script exit with 3 in this case, or set status = "text"'
)
EXIT_WITH_0: Final = (
    "`status` prints that the service runs, but its exit code is not 0. The exit code is used. "
    'Make the script exit with 0 in this case, or set status = "text"'
)


class StatusText:
    """Learns how one script reports its status, from its source and its past output."""

    def __init__(self, mode: str, script: str) -> None:
        self._mode = mode
        printed = _PRINTED.findall("\n".join(_STATUS_CODE.findall(script)))
        self._prints_running = any(_runs(_DENIAL.sub("", line)) for line in printed)
        self._has_exit_codes = False
        self._has_advised = False

    def read(self, exited: CallExit, result: AgentResult) -> AgentResult:
        """Correct `result`, which is based on the exit code, using the script's output."""
        text = exited.output[:TEXT_MAX]
        is_from_systemd = " Loaded: " in text  # systemctl quotes old journal lines
        if self._mode == "exit" or exited.error or not 0 <= exited.code < 126 or is_from_systemd:
            return result
        runs = bool(_runs(_DENIAL.sub("", text)))
        if self._mode == "text":
            return result._replace(ok=runs, state="running" if runs else "stopped")
        if exited.code != 0:
            self._has_exit_codes |= result.state == "stopped"
            if not _only_runs(text.strip()):
                return result
            is_stopped = exited.code == LSB_STOPPED
            return self._mismatch(result, "stopped" if is_stopped else "failed", EXIT_WITH_0)
        self._prints_running |= runs
        is_hinted = not self._has_exit_codes and (self._prints_running or _is_down(text))
        if not runs and (is_hinted or _DENIAL.search(text)):
            return self._mismatch(result, "stopped", EXIT_WITH_3)
        return result

    def _mismatch(self, result: AgentResult, state: State, advice: str) -> AgentResult:
        advice, self._has_advised = "" if self._has_advised else advice, True
        return result._replace(ok=False, state=state, advice=advice)
