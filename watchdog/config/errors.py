"""Faults of a configuration, with texts that help users to correct them.

Rule: all faults are reported at once. Each says where it is, what is wrong, why that matters and
what to type instead. A fault never shows a value that may be a secret.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

Path = tuple[str, ...]
"""A key with all tables around it: ("nodes", "alpha", "priority")."""

EXIT_INVALID: Final = 2
EXIT_UNREADABLE: Final = 3


@dataclass(frozen=True, slots=True)
class ConfigDiagnostic:
    """One fault; `where` is file:line, or the flag or environment variable that set the value."""

    where: str
    what: str
    why: str = ""
    hint: str = ""

    def __str__(self) -> str:
        """Return lines for a terminal; the first line can stand alone."""
        lines = [f"{self.where}: {self.what}"]
        lines += [f"    why: {self.why}"] if self.why else []
        lines += [f"    do:  {self.hint}"] if self.hint else []
        return "\n".join(lines)


class ConfigError(Exception):
    """The configuration cannot be used; `faults` lists everything that is wrong."""

    def __init__(self, errors: Iterable[ConfigDiagnostic], exit_code: int = EXIT_INVALID) -> None:
        self.errors = tuple(errors)
        self.exit_code = exit_code
        super().__init__("\n".join(str(error) for error in self.errors))


@dataclass(frozen=True, slots=True)
class OptionProblem:
    """A fault or warning with the path of its option; `load` adds the line of the file."""

    path: Path
    what: str
    why: str = ""
    hint: str = ""


def dotted(path: Path) -> str:
    """Return `nodes.alpha.priority`, as shown in messages."""
    return ".".join(path)
