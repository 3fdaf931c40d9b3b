"""Parses the arguments that several commands share, and gives hints for stray ones.

These are the options that select a daemon, nodes given by name or address, durations, and points in
time. Times are read and printed in this host's time zone.
"""

import math
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

import click

from watchdog.config import CONFIG_FILE

FILE_HELP: Final = "The configuration file."
NODE_HELP: Final = "The name of the local node; by default detected from its address."
SET_HELP: Final = "Override a configuration option, such as cluster.port=9001; may be repeated."
SOCKET_HELP: Final = "The control socket; by default derived from the configuration file."
JSON_HELP: Final = "Print one JSON object and nothing else."
DAEMON_PARAMS: Final = (
    click.Option(["--config"], default=CONFIG_FILE, show_default=True, help=FILE_HELP),
    click.Option(["--node"], metavar="NAME", help="Fail unless the local daemon is this node."),
    click.Option(
        ["--set", "settings"],
        multiple=True,
        metavar="KEY=VALUE",
        help="The overrides passed to `run`; only cluster.run_dir and cluster.port are used.",
    ),
    click.Option(["--socket"], metavar="PATH", help=SOCKET_HELP),
)
"""The command-line options that select the local daemon."""
HINTS: Final = {
    "status": "it shows the local node's view of the cluster: run it on the other node",
    "nodes": "it lists all nodes; to change them: `quorumdog node --help`",
    "wait": "for a coordinator: `quorumdog wait --coordinator {word}`",
    "form": "it applies to the local node and takes no name",
    **dict.fromkeys(
        ("takeover", "promote"),
        "it applies to the local PostgreSQL server; for a service: `quorumdog service promote"
        " NAME`; for a planned move: `quorumdog switchover NODE`",
    ),
    "resume": "it cancels a pause; for a drain: `quorumdog drain {word} --cancel`",
    "run": "to select the local node: `--node {word}`",
}
"""Maps a command to the hint for an unexpected argument, which replaces `{word}`."""
GROUP_HINTS: Final = {
    "service": "the name comes last: `quorumdog service restart NAME`",
    "node": "for maintenance: `quorumdog drain`; for lost nodes: `quorumdog form --help`",
    "postgresql": "to see the servers: `quorumdog status`",
    "fence": "to test the fence agent: `quorumdog fence test`",
    "hook": "to test a hook: `quorumdog hook test escalation`",
    "key": "to generate a key: `quorumdog key gen`; to replace it: `quorumdog key rotate`",
}
WORD_HINTS: Final = {
    **dict.fromkeys(
        (("drain", "off"), ("drain", "cancel")), "to cancel it: `quorumdog drain NODE --cancel`"
    ),
    **dict.fromkeys(
        (("pause", "off"), ("pause", "cancel")), "to cancel it: `quorumdog pause --cancel`"
    ),
    **dict.fromkeys(
        (("postgresql", "switchover"), ("postgresql", "failover")),
        "to move the primary: `quorumdog switchover`",
    ),
    ("postgresql", "reinit"): "to copy the primary again: `quorumdog postgresql clone`",
}
"""Maps a command or group and one unexpected word to a hint that replaces the general one."""
SUMMARY_MAX: Final = 200
MULTI_VALUE_OPTIONS: Final = frozenset({"--nodes", "--vip", "--witness"})
"""Options that consume all following arguments up to the next option."""


class Alias(click.Command):
    """Another name for the command `quorumdog PATH`, with the same parser and callback."""

    def __init__(self, name: str, command: click.Command, path: str) -> None:
        text = f"The same as `quorumdog {path}`."
        super().__init__(name, params=command.params, help=text)
        self._command = command

    def make_context(self, *args: Any, **extra: Any) -> click.Context:  # noqa: ANN401
        return self._command.make_context(*args, **extra)


class HintingGroup(click.Group):
    """A click group that answers an unknown subcommand with the known ones and a hint."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args and args[0] not in self.commands and not args[0].startswith("-"):
            words, name = ", ".join(self.commands), ctx.info_name or ""
            hint = WORD_HINTS.get((name, args[0].lower()), GROUP_HINTS[name])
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
            word, name = ctx.args[0], ctx.info_name or ""
            hint = WORD_HINTS.get((name, word.lower()), HINTS.get(name, "see --help"))
            if is_file(word):
                hint = f"for another file: `quorumdog {_path(ctx)} --config {word}`"
            ctx.fail(f"{ctx.info_name} does not take {word!r}; {hint.format(word=word)}")
        return ctx.args


def _path(ctx: click.Context) -> str:
    """Return the words that selected the command, without the program's name."""
    return f"{_path(ctx.parent)} {ctx.info_name}".lstrip() if ctx.parent else ""


def is_file(word: str) -> bool:
    return "/" in word or word.endswith((".conf", ".toml")) or Path(word).is_file()


def text(_: click.Context, __: click.Parameter, value: str) -> str:
    """Return `value`, decoded as Latin-1 if the terminal sent bytes that are not valid UTF-8."""
    if any("\udc80" <= letter <= "\udcff" for letter in value):
        return os.fsencode(value).decode("latin-1")
    return value


def node(word: str, rows: Iterable[Mapping[str, Any]]) -> str:
    """Return the name of the node that the user means by `word`, which is a name or an address.

    `rows` are the nodes of a status reply. Case is ignored. If no node or several nodes match,
    `word` is returned unchanged.
    """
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
    """Repeat an option before each of its values: `--vip a b` becomes `--vip a --vip b`."""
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


# --- durations and points in time

FORMS: Final = "write a time (03:12), a date with a time (2026-01-31 03:12), or how long ago (2h)"
COMING_FORMS: Final = "write a time (02:30) or a date with a time (2026-01-31 02:30)"
SPAN_FORMS: Final = "write a duration such as 90s, 30m, 2h, 1h30m or 3d"
DAY_MS: Final = 86_400_000
SPAN_MIN_MS: Final = 1_000
DAYS_MAX: Final = 31
SPAN_MAX_MS: Final = DAYS_MAX * DAY_MS
"""The longest duration of a drain or pause, unless it is unlimited (`--forever`)."""
_UNITS_MS: Final = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": DAY_MS}
_NUMBER: Final = r"(\d{1,12}(?:\.\d{1,6})?)"
_PART: Final = _NUMBER + r" ?(ms|days?|d|hours?|h|minutes?|min|m|seconds?|sec|s) ?"
_clock: Final = re.compile(r"\d{1,2}:\d\d(:\d\d)?").fullmatch


def parse_duration_ms(text: str) -> float | None:
    """Parse a duration with units, such as `500ms`, `2 hours` or `1h30m`; None if invalid."""
    text = text.strip().lower()
    if not re.fullmatch(f"(?:{_PART})+", text):
        return None
    parts = re.findall(_PART, text)
    return sum(float(count) * _UNITS_MS[unit if unit == "ms" else unit[0]] for count, unit in parts)


class Duration(click.ParamType):  # type: ignore[type-arg]  # not generic in click 8.1
    """The type of a `--timeout` option: a duration, converted to seconds. The default unit is s."""

    name = "duration"

    def __init__(self, *, allows_zero: bool = True, hours_max: float = math.inf) -> None:
        self._allows_zero, self._hours_max = allows_zero, hours_max

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        text = str(value).strip()
        ms = parse_duration_ms(f"{text}s" if re.fullmatch(_NUMBER, text) else text)
        if ms is None:
            self.fail(f"{text[:40]!r}: {SPAN_FORMS}", param, ctx)
        if not ms and not self._allows_zero:
            self.fail("the duration must be greater than zero", param, ctx)
        if ms > self._hours_max * _UNITS_MS["h"]:
            self.fail(f"the duration must be at most {self._hours_max}h", param, ctx)
        return ms / 1000


def read_moment(text: str, now: datetime | None = None) -> int:
    """Parse a past point in time into ms since 1970. Raises click.BadParameter.

    If `now` has no time zone, `text` is read as local time. The UTC offset is the one that applied
    on the given date, which may differ from today's because of daylight saving time.
    """
    text, now = text.strip(), now or datetime.now()  # noqa: DTZ005
    ago_ms = parse_duration_ms(text.removesuffix(" ago"))
    if ago_ms is not None:
        if ago_ms > 3650 * DAY_MS:
            raise click.BadParameter(f"{text!r} is more than ten years ago")
        return int(_ms(now) - ago_ms)
    try:
        if _clock(text):
            return max(ms for ms in _occurrences_ms(text, now) if ms <= _ms(now))
        found = datetime.fromisoformat(text)
        zone = now.tzinfo if 1 < found.year < 9999 else UTC  # local time overflows in those years
        at_ms = _ms(found if found.tzinfo else found.replace(tzinfo=zone))
    except ValueError:
        raise click.BadParameter(f"{text!r}: {FORMS}") from None
    if at_ms > _ms(now):
        raise click.BadParameter(f"{text!r} is in the future")
    return at_ms


def read_span(text: str) -> int:
    """Parse the length of a drain or pause into ms. Raises click.BadParameter.

    The unit is required: a drain meant for 30 minutes must not expire after 30 seconds.
    """
    ms = parse_duration_ms(text)
    if ms is None:
        raise click.BadParameter(f"{text[:40]!r}: {SPAN_FORMS}")
    if ms < SPAN_MIN_MS:
        raise click.BadParameter(f"{text[:40]!r} is less than a second; {SPAN_FORMS}")
    if ms > SPAN_MAX_MS:
        raise click.BadParameter(f"{text[:40]!r} is more than {DAYS_MAX} days; use --forever")
    return int(ms)


def read_coming(text: str, now: datetime) -> int:
    """Parse a future point in time into ms since 1970. Raises click.BadParameter.

    `now` is the naive local time. A time of day means its next occurrence.
    """
    text = text.strip()
    try:
        now_ms = _ms(now)
        if _clock(text):
            at_ms = min(ms for ms in _occurrences_ms(text, now) if ms > now_ms)
        else:
            at_ms = _ms(datetime.fromisoformat(text))
    except (ValueError, OverflowError):
        raise click.BadParameter(f"{text[:40]!r}: {COMING_FORMS}") from None
    if at_ms < now_ms + SPAN_MIN_MS:
        raise click.BadParameter(f"{text!r} is in the past; {COMING_FORMS}")
    if at_ms > now_ms + SPAN_MAX_MS:
        raise click.BadParameter(f"{text!r} is more than {DAYS_MAX} days away")
    return at_ms


def short_moment(at: datetime, now: datetime) -> str:
    """Format `at` as local time, with the date unless it is today. Both need a time zone."""
    here = at.astimezone()
    is_today = here.date() == now.astimezone().date()
    return (f"{here:%H:%M}" if is_today else f"{here:%Y-%m-%d %H:%M}") + _offset_if_repeated(here)


def moment(ms: int) -> str:
    """Format ms since 1970 as the local date and time, with milliseconds."""
    try:
        found = datetime.fromtimestamp(ms // 1000, UTC).astimezone()
        offset = _offset_if_repeated(found)
    except (ValueError, OverflowError, OSError):
        return "at an impossible time"
    return f"{found:%Y-%m-%d %H:%M:%S}.{ms % 1000:03}{offset}"


def _offset_if_repeated(local: datetime) -> str:
    """Return the UTC offset if the local time is ambiguous, and otherwise "".

    When daylight saving time ends, the times of one hour occur twice.
    """
    first, second = (local.replace(tzinfo=None, fold=fold).timestamp() for fold in (0, 1))
    offset = f"{local:%z}"
    return "" if first == second else f"{offset[:3]}:{offset[3:5]}"


def _occurrences_ms(text: str, now: datetime) -> list[int]:
    """Return the Unix times in ms of the time of day `text` yesterday, today and tomorrow.

    A time that is skipped when daylight saving time begins uses the UTC offset before the change.
    """
    days = [_time_today(text, now) + timedelta(days=count) for count in (-1, 0, 1)]
    folds = [[_ms(day.replace(fold=fold)) for fold in (0, 1)] for day in days]
    return [ms for first, second in folds for ms in (first, max(first, second))]


def _time_today(text: str, now: datetime) -> datetime:
    hour, minute, *second = (int(part) for part in text.split(":"))
    return now.replace(hour=hour, minute=minute, second=sum(second), microsecond=0)


def _ms(found: datetime) -> int:
    return int(found.timestamp() * 1000)
