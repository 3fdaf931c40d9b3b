"""Shared argument parsing: the daemon's options, hints for stray arguments, nodes by address."""

import os
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import click

from watchdog.cli.common.local import CONFIG_FILE, CONFIG_HELP, NODE_HELP, SET_HELP, SOCKET_HELP

DAEMON_PARAMS: Final = (
    click.Option(["--config"], default=CONFIG_FILE, show_default=True, help=CONFIG_HELP),
    click.Option(["--node"], metavar="NAME", help=NODE_HELP),
    click.Option(["--set", "settings"], multiple=True, metavar="KEY=VALUE", help=SET_HELP),
    click.Option(["--socket"], metavar="PATH", help=SOCKET_HELP),
)
"""The command-line options that select the local daemon."""
HINTS: Final = {
    "status": "it shows the local node's view of the cluster: run it on the other node",
    "nodes": "it lists all nodes; to change them: `quorumdog node --help`",
    "wait": "for a coordinator: `quorumdog wait --coordinator {word}`",
    "form": "it applies to the local node and takes no name",
    "run": "to select the local node: `--node {word}`",
}
GROUP_HINTS: Final = {
    "service": "the name comes last: `quorumdog service restart NAME`",
    "node": "to list the members: `quorumdog status`",
    "postgresql": "to see the servers: `quorumdog status`",
    "hook": "to test a hook: `quorumdog hook test escalation`",
    "key": "to generate a key: `quorumdog key gen`; to replace it: `quorumdog key rotate`",
}
SUMMARY_MAX: Final = 200
MULTI_VALUE_OPTIONS: Final = frozenset({"--nodes", "--vip", "--witness"})
"""Options that consume all following arguments up to the next option."""


class HintingGroup(click.Group):
    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args and args[0] not in self.commands and not args[0].startswith("-"):
            words, hint = ", ".join(self.commands), GROUP_HINTS[ctx.info_name or ""]
            ctx.fail(f"`{ctx.info_name}` has no subcommand {args[0]!r}, only {words}; {hint}")
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        list_subcommands(self, ctx, formatter)


def list_subcommands(
    group: click.Group, ctx: click.Context, formatter: click.HelpFormatter
) -> None:
    """Write the subcommands for --help. Unlike click, wrap long summaries, and do not cut them."""
    names = group.list_commands(ctx)
    with formatter.section("Commands"):
        formatter.write_dl([(n, group.commands[n].get_short_help_str(SUMMARY_MAX)) for n in names])


class HintingCommand(click.Command):
    """A click command that suggests the correct usage for an unexpected argument."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.allow_extra_args = True
        super().parse_args(ctx, args)
        if ctx.args and not ctx.resilient_parsing:
            word = ctx.args[0]
            hint = HINTS.get(ctx.info_name or "", "see --help")
            if is_file(word):
                hint = f"for another file: `quorumdog {ctx.info_name} --config {word}`"
            ctx.fail(f"{ctx.info_name} does not take {word!r}; {hint.format(word=word)}")
        return ctx.args


def is_file(word: str) -> bool:
    return "/" in word or word.endswith((".conf", ".toml")) or Path(word).is_file()


def text(_: click.Context, __: click.Parameter, value: str) -> str:
    """Return `value`, decoded as Latin-1 if the terminal sent bytes that are not valid UTF-8."""
    if any("\udc80" <= letter <= "\udcff" for letter in value):
        return os.fsencode(value).decode("latin-1")
    return value


def node(word: str, rows: Iterable[Mapping[str, Any]]) -> str:
    """Return the name of a node given by name (in any case) or by address; otherwise `word`."""
    known = {row["name"]: (row["address"], f"{row['address']}:{row['port']}") for row in rows}
    if word in known:
        return word
    bare = word.strip("[]").lower()
    found = [name for name, places in known.items() if name.lower() == bare or bare in places]
    return found[0] if len(found) == 1 else word


class RepeatedOptionsCommand(click.Command):
    """A click command whose options accept several space-separated values.

    The command must have no positional arguments and no flags.

    `--nodes a=1,b=2`, `--nodes a=1, b=2`, `--nodes a=1 b=2` and `--nodes a=1 --nodes b=2` are
    equivalent. No value is dropped, whereas click alone would silently keep only the last one.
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
