"""Writes the references of the command line, the metrics, the socket commands and the timing.

A table on an otherwise handwritten page follows the comment MARK. Its columns `meaning`, `notes`
and `needs` are edited on the page, and are kept by the name in the first column.
"""

import re
from functools import partial

from ipc.requests import COMMANDS
from tests.support import REPOSITORY
from watchdog.cli import manual
from watchdog.cli.group import SECTIONS
from watchdog.config import budget
from watchdog.config.options import OPTIONS
from watchdog.config.timing import PROFILES, in_ms, outage_ms, timing_for
from watchdog.web.series import GROUPS

DIRECTORY = REPOSITORY / "docs/reference"
MARK = "<!-- `make fix` generates the names and figures of the table `{}`. -->\n\n"
UNDESCRIBED = "(describe this row)"
CODE = re.compile(r"(?<=: )quorumdog .*?(?=\. |$)|(?<![\w-])--[a-z][\w-]*|\[[\w.]+\]|<\w+>|\*")
"""Examples, options, table names, and what Markdown would take for markup."""
CLI_INTRODUCTION = """\
# Command reference

<!-- `make fix` generates this page from the help texts in watchdog/cli. -->

`quorumdog COMMAND --help` and quorumdog(8) have the same text. See also
[which command to use](commands.md#which-command), and [how to read the output](commands.md).

## Common options

Every command accepts `--cluster` and `--help`. The other options apply where a command lists them.
"""
METRICS_INTRODUCTION = """\
# Metrics

<!-- `make fix` generates this page from watchdog/web/series.py. -->

The [health port](http.md) serves `/metrics` in the Prometheus text format 0.0.4. Names that end in
`_total` are counters; all others are gauges. `_info` series carry their value in labels, and
unknown values have no sample. While the node process does not answer, only the first table remains.

Labels use the names of [states](../internals/states.md), [problems and alarms](conditions.md),
[severities](commands.md#exit-codes), [failover readiness](commands.md#failover-readiness) and
[refusals](log.md#refused-peers). There are ready-made [alerts](http.md#alerts).
"""


def _table(headings, rows):
    def line(cells):
        return "| " + " | ".join(re.sub(r"(?<!\\)\|", r"\\|", cell) for cell in cells) + " |\n"

    return line(headings) + "|---" * len(headings) + "|\n" + "".join(map(line, rows))


def _codes(names):
    return ", ".join(f"`{name}`" for name in names)


def _prose(text):
    """Convert help text to one line of Markdown."""
    parts = re.split(r"(`[^`]*`)", " ".join(text.split()))
    parts[::2] = (re.sub(CODE, r"`\g<0>`", part) for part in parts[::2])
    return "".join(parts)


# --- the command line


def _options(options):
    def row(option):
        value = f" {option.value.metavar}" if option.value else ""
        return _codes((*option.flags[:-1], option.flags[-1] + value)), _prose(option.description)

    return _table(("option", "meaning"), map(row, options))


def _command(command, common):
    yield f"### `{' '.join(command.path[1:])}`\n"
    if command.arguments:  # click's versions differ in the usage of a group
        yield f"    {command.name} {command.usage}\n"
    for paragraph in command.description.split("\n\n"):
        if paragraph.startswith("\b\n"):
            yield f"```{paragraph[1:]}\n```\n"
        else:
            yield _prose(paragraph) + "\n"
    if command.is_alias:
        return
    if own := [option for option in command.options if option not in common]:
        yield _options(own)
    if shared := [option.flags[0] for option in common if option in command.options]:
        yield f"[Common](#common-options): {_codes(shared)}.\n"


def command_line():
    root = manual.command_tree()
    by_name = {command.path[-1]: command for command in root.subcommands}
    common = by_name["resume"].options  # only those that select the daemon
    blocks = [CLI_INTRODUCTION, _options((*manual.global_options(root), *common))]
    for title, names in SECTIONS.items():
        blocks.append(f"## {title}\n")
        for command in (one for name in names for one in by_name[name].walk()):
            blocks += _command(command, common)
    return "\n".join(blocks)


# --- metrics


def metrics():
    def row(name, series):
        labels = "{" + ", ".join(series.labels) + "}" if series.labels else ""
        return f"`quorumdog_{name}{labels}`", series.text

    blocks = [METRICS_INTRODUCTION]
    for title, group in GROUPS.items():
        blocks += [f"## {title}\n", _table(("series", "meaning"), map(row, group, group.values()))]
    return "\n".join(blocks)


# --- tables within pages. `kept(name, column)` returns a handwritten cell.


def socket_commands(kept):
    yield "verb", "permission", "keys", "notes"
    for verb, spec in COMMANDS.items():
        yield f"`{verb}`", spec.access.value, _codes(spec.fields), kept(verb, "notes")


def failover_times(kept):
    def times(profile, **settings):
        timings = (timing_for(profile, hook=hook, **settings) for hook in (False, True))
        return (budget.format_seconds(outage_ms(timing)[2]) for timing in timings)

    normal = '`scheduling = "normal"`'
    variants = {
        "default": {
            normal: {"scheduling": "normal", "gate": True},
            f'{normal}, `gate = "none"`': {"scheduling": "normal"},
        },
        **{name: {"`watchdog_device`": {"has_watchdog": True}} for name in ("relaxed", "wan")},
        "watchdog": {f"{s} s timeout": {"watchdog_ms": s * 1000} for s in (1, 10)},
    }
    yield "profile", "worst case", "with a de-escalation hook", "needs"
    for profile in PROFILES:
        yield f"`{profile}`", *times(profile, gate=True), kept(profile, "needs")
        for text, settings in variants.get(profile, {}).items():
            yield f"`{profile}`, {text}", *times(profile, **settings), ""


def tolerated_stall_ms(profile):
    """A stall may begin just before a beacon is due, and `slack` is left for the renewal."""
    ms = in_ms(timing_for(profile, hook=False))
    return ms["soft"] - ms["beacon"] - ms["slack"]


def interruptions(_kept):
    timings = [timing_for(profile, hook=False) for profile in PROFILES]
    stalls = map(tolerated_stall_ms, PROFILES)
    yield "interruption", *(f"`{profile}`" for profile in PROFILES)
    yield "its processes or its machine stall", *(f"{ms / 1000:g} s" for ms in stalls)
    yield (
        "no quorum replies, as `quorumdog check` prints it (less if UDP is blocked)",
        *map(budget.tolerated_silence, timings),
    )


def timers(kept):
    def cell(profile, name):
        plain, hooked = (in_ms(timing_for(profile, hook=hook)) for hook in (False, True))
        if name == "retry":
            return f"{plain['retry_min']}-{plain['retry_max']}"
        return str(plain[name]) + (f" ({hooked[name]})" if hooked[name] != plain[name] else "")

    yield "option", "meaning", *PROFILES
    for name in (path[1] for path in OPTIONS if path[0] == "timing"):
        yield f"`{name}`", kept(name, "meaning"), *(cell(profile, name) for profile in PROFILES)


def hook_timeouts(_kept):
    yield "default of", *(f"`{profile}`" for profile in PROFILES)
    yield "`de_escalation_timeout`", *(f"{profile.deesc} ms" for profile in PROFILES.values())


def with_table(page, table):
    """Return the text `page` with the rows that the generator `table` yields."""
    mark = MARK.format(table.__name__)
    found = re.search(re.escape(mark) + r"((?:\|.*\n)+)", page)
    assert found, f"no table follows {mark}"
    headings, _, *rows = (manual.table_cells(line) for line in found[1].splitlines())
    old = {row[0]: dict(zip(headings, row, strict=True)) for row in rows}
    headings, *rows = table(lambda name, column: old.get(f"`{name}`", {}).get(column, UNDESCRIBED))
    return page[: found.start(1)] + _table(headings, rows) + page[found.end() :]


def _updated(name, *tables):
    page = (DIRECTORY / name).read_text(encoding="utf-8")
    for table in tables:
        page = with_table(page, table)
    return page


PAGES = {
    "cli.md": command_line,
    "metrics.md": metrics,
    "ipc.md": partial(_updated, "ipc.md", socket_commands),
    "configuration.md": partial(
        _updated, "configuration.md", failover_times, interruptions, hook_timeouts, timers
    ),
}

if __name__ == "__main__":
    for file, render in PAGES.items():
        (DIRECTORY / file).write_text(render(), encoding="utf-8")
