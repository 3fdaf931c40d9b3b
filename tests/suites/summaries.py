"""The summary of a failed test: how pytest prints it, and how to find it in a long output."""

import enum
import re
from collections.abc import Iterable, Iterator
from typing import Final

COLUMNS_MAX: Final = 300
RETRY: Final = "RETRY after a stall"
"""Begins a line after which the earlier failures no longer count."""


class Kind(enum.StrEnum):
    """The most important comes first."""

    UNSAFE = "UNSAFE"
    HUNG = "HUNG"
    FAILURE = "FAILURE"
    STALLED = "FAILURE DURING A STALL"
    INTERRUPTED = "INTERRUPTED"


_SUMMARY: Final = re.compile(rf"^({'|'.join(Kind)}): .*\n(?:    .*\n)+", re.MULTILINE)
_TIMEOUT: Final = re.compile(r"Timeout \(([\d:.]+)\)!\n((?:(?:Thread |  ).*\n|\n)+)")
_TEST_FRAME: Final = re.compile(r'File ".*?\b(tests/[\w/]*test_\w+\.py)", line (\d+) in (\w+)')
_FAILED_PART: Final = re.compile(r"^make\S*: \*\*\* .*\n", re.MULTILINE)


def render(kind: Kind, test: str, lines: Iterable[str], command: str) -> str:
    details = (line[:COLUMNS_MAX] for line in lines)
    return "\n    ".join([f"{kind}: {test}", *details, f"To repeat: {command}"])


def explain(output: str, lines_max: int) -> list[str]:
    """Return the lines that best explain why a command with this output has failed."""
    output = output.rpartition(f"\n{RETRY}")[2]
    found = [(Kind(match[1]), match[0]) for match in _SUMMARY.finditer(output)]
    found = sorted(found or _hung(output), key=lambda one: list(Kind).index(one[0]))
    if not found:  # The parallel parts of a make go on printing after one of them has failed.
        end = failed.end() if (failed := _FAILED_PART.search(output)) else None
        return [line[:COLUMNS_MAX] for line in output[:end].splitlines()[-lines_max:]]
    if found[0][0] is not Kind.INTERRUPTED:  # the interruptions are then only a consequence
        found = [one for one in found if one[0] is not Kind.INTERRUPTED]
    lines: list[str] = []
    for shown, (_, text) in enumerate(found):
        if lines and len(lines) + len(text.splitlines()) >= lines_max:
            return [*lines, f"... and {len(found) - shown} more"]
        lines += text.splitlines()
    return lines


def _hung(output: str) -> Iterator[tuple[Kind, str]]:
    """After its time limit for one test, pytest prints only the stacks, and exits."""
    for limit, stacks in _TIMEOUT.findall(output):
        if frames := _TEST_FRAME.findall(stacks):
            file, line, function = frames[-1]
            test = f"{file}::{function}" if function.startswith("test_") else file
            where = f"{file}:{line}: still running after {limit}"
            yield Kind.HUNG, render(Kind.HUNG, test, [where], f".venv/bin/python -m pytest {test}")
