"""Finds valid values that contain a character that was probably typed by mistake.

These are only warnings, because a real name may contain such a character. If it is a mistake in the
command line of a process check, however, the check finds no process and stays DOWN.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from watchdog.config.diagnostics import characters
from watchdog.config.errors import OptionProblem, Path, dotted
from watchdog.config.options import PROSE, lookup

SHELL_WORDS: Final = frozenset({"&&", "||", "|", ";", "&", ">", ">>", "<", "2>&1", "2>", "&>"})
_is_variable: Final = re.compile(r"\$(\w+|\{\w+\})").fullmatch
TRIMMED: Final = ("path", "device", "string", "command")
"""Value types in which leading or trailing whitespace is a mistake."""


def odd_values(data: Mapping[str, Any]) -> Iterator[OptionProblem]:
    yield from _shell_words(data)
    for path, text, is_first in _texts(data, ()):
        if {"params", "fence_params"}.intersection(path[1:-1]):
            continue  # an agent accepts any text, and it may be a password
        option = lookup(path)
        kind = option.kind if option else ""
        corrected = characters.visible(text) if kind in PROSE else characters.plain(text)
        if odd := characters.first_odd(text, corrected):
            why = "the character is invisible or resembles another, and is used literally"
            yield OptionProblem(path, f"`{dotted(path)}` has {odd.what}", why, odd.hint)
        elif kind in TRIMMED and is_first and text != text.strip():
            what = f"`{dotted(path)}` begins or ends with a space"
            yield OptionProblem(path, what, "the space becomes part of the name", "remove it")


def _shell_words(data: Mapping[str, Any]) -> Iterator[OptionProblem]:
    """Warn of shell syntax such as `&&` or `$HOME` in commands, which are run without a shell."""
    for path, text, _ in _texts(data, ()):
        option = lookup(path)
        if option and option.kind == "command" and (text in SHELL_WORDS or _is_variable(text)):
            what = f"`{dotted(path)}` has {text} as an argument"
            why = "no shell is involved, so the program receives it literally"
            yield OptionProblem(path, what, why, f'write ["/bin/sh", "-c", "... {text} ..."]')


def _texts(value: object, path: Path) -> Iterator[tuple[Path, str, bool]]:
    """Yield (path, string, is_first) for each string in `value`, at any depth.

    `is_first` is False only for the second and later elements of an array.
    """
    match value:
        case str():
            yield path, value, True
        case dict():
            for key, inner in value.items():
                yield from _texts(inner, (*path, key))
        case list():
            for place, inner in enumerate(value):
                if isinstance(inner, dict):
                    yield from _texts(inner, (*path[:-1], f"{path[-1]}[{place + 1}]"))
                elif isinstance(inner, str):
                    yield path, inner, place == 0
