"""Parses options that take several values.

`--nodes a=1,b=2`, `--nodes a=1, b=2`, `--nodes a=1 b=2` and `--nodes a=1 --nodes b=2` are
equivalent. No value is dropped, whereas click alone would silently keep only the last one.
"""

from collections.abc import Iterator
from typing import Final

import click

MULTI_VALUE_OPTIONS: Final = frozenset({"--nodes", "--vip", "--witness"})
"""Options that consume all following arguments up to the next option."""


class RepeatedOptionsCommand(click.Command):
    """A click command whose options accept several space-separated values.

    The command must have no positional arguments and no flags.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, list(_spread(args)))


def _spread(args: list[str]) -> Iterator[str]:
    option, has_value = "", True
    for word in args:
        if not has_value:
            has_value = True
        elif word.startswith("-"):
            option, equals, _ = word.partition("=")
            has_value = bool(equals)
        elif option in MULTI_VALUE_OPTIONS:
            yield option
        yield word


def once(
    ctx: click.Context,  # noqa: ARG001 part of click's interface
    param: click.Parameter,
    values: tuple[str, ...],
) -> str | None:
    """Return the value of a single-valued option, rejecting repeats with different values."""
    different = list(dict.fromkeys(values))
    if len(different) > 1:
        raise click.BadParameter(
            f"conflicting values: given as {' and as '.join(different)}", param=param
        )
    return different[0] if different else None
