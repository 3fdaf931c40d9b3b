"""Describes the command line as plain data, for the manual page and the completion scripts."""

import inspect
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, Literal

import click

from watchdog.cli.common.hints import SUMMARY_MAX
from watchdog.cli.group import CLUSTER, VERBS, main
from watchdog.config.options import ANY, OPTIONS

PROGRAM: Final = "quorumdog"
METAVARS: Final = {"--config": "FILE", "--dir": "DIRECTORY"}
"""Paths that are declared as plain strings, so that the commands report their errors themselves."""
SETTINGS: Final = tuple(f"{'.'.join(path)}=" for path in OPTIONS if ANY not in path)

Source = Literal["words", "settings", "files", "directories", "users", "clusters"]


@dataclass(frozen=True, slots=True)
class Value:
    """A positional argument, or the value of an option."""

    metavar: str
    source: Source
    """What the shell offers for it."""
    words: tuple[str, ...] = ()
    """For the source "words"; empty if the shell cannot know the value."""


@dataclass(frozen=True, slots=True)
class Option:
    flags: tuple[str, ...]
    value: Value | None
    help: str
    default: str | None = None
    is_required: bool = False


@dataclass(frozen=True, slots=True)
class Command:
    path: tuple[str, ...]
    """The words that select the command, beginning with the program's name."""
    summary: str
    description: str
    usage: str
    options: tuple[Option, ...]
    arguments: tuple[Value, ...]
    subcommands: tuple["Command", ...]

    @property
    def name(self) -> str:
        return " ".join(self.path)

    def walk(self) -> Iterator["Command"]:
        """Yield this command and all commands below it."""
        yield self
        for subcommand in self.subcommands:
            yield from subcommand.walk()


HELP: Final = Option(("-h", "--help"), None, "Show the help of the command and exit.")


def command_tree() -> Command:
    return _describe(main, (PROGRAM,))


def global_options(root: Command) -> tuple[Option, ...]:
    """Return the options that every command accepts without declaring them."""
    return (*(option for option in root.options if CLUSTER in option.flags), HELP)


def accepted_options(root: Command, command: Command) -> tuple[Option, ...]:
    return tuple(dict.fromkeys((*command.options, *global_options(root))))


def _describe(command: click.Command, path: tuple[str, ...]) -> Command:
    ctx = click.Context(command)
    children: dict[str, click.Command | None] = {}
    if isinstance(command, click.Group):
        children = {name: command.get_command(ctx, name) for name in command.list_commands(ctx)}
    texts = (inspect.cleandoc(text) for text in (command.help, command.epilog) if text)
    return Command(
        path=path,
        summary=VERBS[path[1]][1] if len(path) == 2 else command.get_short_help_str(SUMMARY_MAX),
        description="\n\n".join(texts),
        usage=" ".join(command.collect_usage_pieces(ctx)),
        options=tuple(
            _option(param)
            for param in command.params
            if isinstance(param, click.Option) and not param.hidden
        ),
        arguments=tuple(_value(p) for p in command.params if isinstance(p, click.Argument)),
        subcommands=tuple(
            _describe(child, (*path, name))
            for name, child in children.items()
            if child is not None and not child.hidden
        ),
    )


def _option(option: click.Option) -> Option:
    default = option.show_default if isinstance(option.show_default, str) else option.default
    defaults = default if isinstance(default, list | tuple) else [default]
    return Option(
        flags=(*option.opts, *option.secondary_opts),
        value=None if option.is_flag or option.count else _value(option),
        help=" ".join((option.help or "").split()),
        default=", ".join(map(str, defaults)) if option.show_default else None,
        is_required=option.required,
    )


def _value(param: click.Parameter) -> Value:
    if isinstance(param.type, click.Choice):
        words = tuple(map(str, param.type.choices))
        return Value("|".join(words), "words", words)
    flag = param.opts[-1]
    if isinstance(param.type, click.Path):
        metavar = "FILE" if param.type.file_okay else "DIRECTORY"
    else:
        metavar = param.metavar or METAVARS.get(flag) or flag.lstrip("-").upper()
    sources: dict[str, Source] = {
        "--set": "settings",
        "--user": "users",
        CLUSTER: "clusters",
        "FILE": "files",
        "PATH": "files",
        "DIRECTORY": "directories",
    }
    return Value(metavar, sources.get(flag) or sources.get(metavar.strip("[]"), "words"))
