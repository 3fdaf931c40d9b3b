"""Recognizes command checks that work only as root, or only with keepalived.

The command line and the text of its script are searched; this is a heuristic, so the result is only
a warning.
"""

import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path as FilePath
from typing import Final

from watchdog.config.errors import OptionProblem, Path
from watchdog.system import executables

_COMMAND: Final = re.compile(
    r"(?:^|[;&|(`!{]|\b(?:if|then|elif|else|do|while|until|exec|timeout +\S+) )\s*(?:/\S*/)?"
    r"(killall|pkill|kill|sudo)[ \t]+([^;&|\n]*)",
    re.MULTILINE,
)
_SIGNAL_0: Final = re.compile(r"(?:^|\s)(?:-0|(?:-s|--signal)[ =]?0)(?=\s|$)")
_COMMENT: Final = re.compile(r"(?:^|\s)#.*", re.MULTILINE)
_REDIRECTION: Final = re.compile(r"\s\d?[<>].*|[)`]\s*$")
_PIDFILE: Final = re.compile(r"(?:cat |<)\s*[\"']?(/[\w./@-]+)")
_PROCESS: Final = 'process = "..." with the start of its line in `ps -eo args`'
_NO_SIGNAL: Final = "a check without `user` may not signal other users' processes"
_STOPS_KEEPALIVED: Final = re.compile(
    r"\b(?:stop|killall|pkill)[ \t]+(?:-\S+[ \t]+)*keepalived\b|\bkeepalived[ \t]+stop\b"
)


def root_warnings(path: Path, what: str, argv: tuple[str, ...]) -> Iterator[OptionProblem]:
    """Warn, at most once, if the check `argv` uses signal 0 or sudo."""
    for place, text in _texts(argv):
        for program, arguments in _COMMAND.findall(_COMMENT.sub("", text)):
            if program == "sudo":
                why = "a check without `user` cannot gain privileges, so it would always fail"
                hint = 'add user = "root" and sandbox = false'
                yield OptionProblem(path, f"{what} uses sudo{place}", why, hint)
                return
            if _SIGNAL_0.search(arguments) and (hint := _replacement(program, arguments)):
                problem = f"{what} uses `{program} -0`{place}, which needs root"
                yield OptionProblem(path, problem, _NO_SIGNAL, f'add user = "root"; or {hint}')
                return


def keepalived_warnings(path: Path, what: str, argv: tuple[str, ...]) -> Iterator[OptionProblem]:
    """Warn if the check `argv` gives up the VIP by stopping keepalived."""
    for place, text in _texts(argv):
        if _STOPS_KEEPALIVED.search(_COMMENT.sub("", text)):
            why = "that moves no VIP; only the result of the check counts"
            hint = "make sure that it fails at that point, for example with `exit 1`"
            yield OptionProblem(path, f"{what} stops keepalived{place}", why, hint)
            return


def _texts(argv: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    """Yield the shell code that `argv` runs, each piece with a phrase that locates it."""
    yield "", shlex.join(argv)
    if argv[0].endswith("sh"):
        yield from (("", word) for word in argv[2:3])  # sh -c CODE
    script = executables.script_of(argv) or argv[0]
    try:
        if not FilePath(script).is_file():
            return
        with FilePath(script).open("rb") as file:
            content = file.read(executables.WHOLE_SIZE)
    except OSError:
        return
    if b"\0" not in content:
        yield "" if script == argv[0] else f" in {script}", content.decode(errors="replace")


def _replacement(program: str, arguments: str) -> str:
    """Return the advice for a test by signal 0; "" if its process may be the check's own."""
    if program == "kill":
        found = _PIDFILE.search(arguments)
        return f'write pidfile = "{found[1]}" instead of `command`' if found else ""
    try:
        words = shlex.split(_REDIRECTION.sub("", _SIGNAL_0.sub("", arguments)))
    except ValueError:
        words = []
    if program == "killall":
        names = [word for word in words if not word.startswith("-")]
        # pgrep compares the kernel's name of a process, which has at most 15 characters.
        words = ["-x", names[0][:15]] if len(names) == 1 and "/" not in names[0] else []
    if not words or "$" in "".join(words):
        return f"use `pgrep` instead, or write {_PROCESS}"
    return f"write command = {json.dumps(['/usr/bin/pgrep', *words])}, or {_PROCESS}"
