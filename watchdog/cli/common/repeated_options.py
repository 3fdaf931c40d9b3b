"""Options that can be repeated, in all the ways in which people do it.

`--nodes a=1,b=2`, `--nodes a=1, b=2`, `--nodes a=1 b=2` and `--nodes a=1 --nodes b=2` are the same.
Rule: no value is dropped. click alone would silently keep only the last value.
"""

from collections.abc import Iterator
from typing import Final

import click

SPREADING: Final = frozenset({"--nodes", "--vip", "--witness"})
"""Options that also take all following words, until the next option."""


class RepeatedOptionsCommand(click.Command):
    """A command without arguments; all its options have values."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse as click does, after adding the option before each further value."""
        return super().parse_args(ctx, list(_spread(args)))


def _spread(args: list[str]) -> Iterator[str]:
    option, has_value = "", True
    for word in args:
        if not has_value:
            has_value = True
        elif word.startswith("-"):
            option, equals, _ = word.partition("=")
            has_value = bool(equals)
        elif option in SPREADING:
            yield option
        yield word


def once(
    ctx: click.Context,  # noqa: ARG001 part of click's interface
    param: click.Parameter,
    values: tuple[str, ...],
) -> str | None:
    """Return the value of an option that may have only one; refuse different values."""
    different = list(dict.fromkeys(values))
    if len(different) > 1:
        raise click.BadParameter(f"it was given as {' and as '.join(different)}", param=param)
    return different[0] if different else None
