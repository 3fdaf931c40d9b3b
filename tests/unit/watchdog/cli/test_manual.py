"""The generated manual pages contain every command, flag and configuration option."""

import re

import click
import pytest

from tests.support import REPOSITORY
from watchdog.cli import manual
from watchdog.cli.group import VERBS, main
from watchdog.cli.manual import command_tree
from watchdog.config.options import ANY, OPTIONS


def test_every_command_has_a_section_with_its_visible_flags():
    sections = {
        text.partition("\n")[0]: text
        for text in manual.command_page(command_tree()).split("\n.SS ")
    }
    ctx = click.Context(main)
    pending = [(verb, main.get_command(ctx, verb)) for verb in VERBS]
    while pending:
        name, command = pending.pop()
        pending += [(f"{name} {n}", sub) for n, sub in getattr(command, "commands", {}).items()]
        tags = " ".join(
            re.findall(r"^\.TP\n(.*)", sections[f'"{manual.escape(name)}"'], re.MULTILINE)
        )
        for option in (param for param in command.params if isinstance(param, click.Option)):
            assert (manual.bold(option.opts[-1]) in tags) != option.hidden, (name, option.opts)


def test_every_option_of_the_schema_has_an_entry_with_its_type_and_default():
    page = manual.configuration_page(
        (REPOSITORY / "docs/reference/configuration.md").read_text("utf-8")
    )
    tags = [
        (name, kind)
        for names, kind in re.findall(r"^\.TP\n(\\fB.*\\fR) = (.*)", page, re.MULTILINE)
        for name in re.findall(r"\\fB(?:\w+\.)?(\w+)\\fR", names)
    ]
    timers = re.findall(r"^\.TP\n\\fB(\w+)\\fR\nmeaning: .*; default: \d", page, re.MULTILINE)
    assert sorted(timers) == sorted(path[1] for path in OPTIONS if path[0] == "timing")
    assert len(tags) + len(timers) == len(OPTIONS)
    for option in (option for path, option in OPTIONS.items() if path[0] != "timing"):
        default = f" (default: {manual.bold(option.default)})" if option.default else ""
        note = " (required)" if option.required else default
        name = next(part for part in reversed(option.path) if part != ANY)
        assert (name, manual.italic(option.kind) + note) in tags
    assert not re.search(r"\\\(ga|\]\(|\*\*|^\||<!", page, re.MULTILINE), "Markdown is left"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (".so /etc/passwd", r"\&.so /etc/passwd"),
        ("'quoted'", r"\(aqquoted\(aq"),
        (r"`--x '^\d'`", r"\fB\-\-x \(aq\(ha\ed\(aq\fR"),
        ("[`[hooks]`](hooks.md#order), [here](#x)", r"\fB[hooks]\fR (hooks.md), here"),
        ("**`a` b** *c* 2 * 3 µs", r"\fBa b\fR \fIc\fR 2 * 3 \[u00B5]s"),
    ],
)
def test_text_is_never_taken_for_a_roff_request(text, expected):
    assert manual.inline(text) == expected
