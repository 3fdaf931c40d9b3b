"""Generates the manual pages quorumdog(8) and quorumdog.conf(5) as man(7) macros.

The first comes from the commands' help texts. The second is docs/reference/configuration.md, whose
options, types and defaults a test compares with the schema. Only the subset of Markdown that this
file uses is converted.
"""

import os
import re
import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from watchdog import __version__
from watchdog.cli.group import SECTIONS
from watchdog.cli.manual.commands import HELP, Command, Option

ESCAPES: Final = {"\\": r"\e", "-": r"\-", "'": r"\(aq", '"': r"\(dq", "`": r"\(ga"}
ESCAPES.update({"~": r"\(ti", "^": r"\(ha"})
"""Characters that roff would interpret, or replace with typographic ones that break a command."""
LINK: Final = re.compile(r"\[((?:`[^`]*`|[^]`[])+)\]\(([^)#\s]*)(?:#[^)\s]*)?\)")
SPAN: Final = re.compile(r"`([^`]+)`|\*\*(.+?)\*\*|(?<![\w*])\*(\w[^*`]*)\*")
BLOCK: Final = re.compile(r"^```.*?^```$|(?:^(?!```)[^\n]*\S[^\n]*\n?)+", re.MULTILINE | re.DOTALL)
ITEM: Final = re.compile(r"^(-|\d+\.) ", re.MULTILINE)
OPTION_COLUMNS: Final = ["option", "kind", "default", "meaning"]


def escape(text: str) -> str:
    return "".join(
        ESCAPES.get(char) or (char if char.isascii() else f"\\[u{ord(char):04X}]") for char in text
    )


def bold(text: str) -> str:
    return rf"\fB{escape(text)}\fR"


def italic(text: str) -> str:
    return rf"\fI{escape(text)}\fR"


def inline(text: str) -> str:
    """Return `text` as one line of roff, with its code spans, emphasis and links converted."""
    text = LINK.sub(_link, " ".join(text.split()))
    parts, end = [], 0
    for span in SPAN.finditer(text):
        code, strong, emphasis = span.groups()
        parts.append(escape(text[end : span.start()]))
        parts.append(italic(emphasis) if emphasis else bold(code or strong.replace("`", "")))
        end = span.end()
    return _text_line("".join(parts) + escape(text[end:]))


def heading(macro: str, title: str) -> str:
    return f'.{macro} "{escape(title.replace("`", ""))}"'


def paragraphs(text: str) -> Iterator[str]:
    """Convert a click help text, in which a paragraph that begins with a backspace is verbatim."""
    for paragraph in filter(None, text.split("\n\n")):
        if paragraph.startswith("\b\n"):
            yield from _example(paragraph.splitlines()[1:])
        else:
            yield from (".PP", inline(paragraph))


def markdown(text: str) -> Iterator[str]:
    """Convert a page without its title. Tables become lists, which fit any terminal."""
    for block in BLOCK.findall(text):
        lines = block.splitlines()
        if block.startswith("```"):
            yield from _example(lines[1:-1])
        elif block.startswith("#"):
            marks, _, title = lines[0].partition(" ")
            if len(marks) > 1:
                yield heading("SH" if len(marks) == 2 else "SS", _section_title(title, marks))
            yield from markdown("\n".join(lines[1:]))
        elif block.startswith("|"):
            yield from _table(lines)
        else:
            yield from _prose(block)


def _section_title(title: str, marks: str) -> str:
    return title.upper() if len(marks) == 2 and "`" not in title else title


def _link(link: re.Match[str]) -> str:
    text, page = link.groups()
    return text if page in {"", text} else f"{text} ({page})"


def _text_line(line: str) -> str:
    return rf"\&{line}" if line.startswith(".") else line


def _example(lines: Sequence[str]) -> Iterator[str]:
    yield from (".PP", ".RS 4", ".EX", *(_text_line(escape(x)) for x in lines), ".EE", ".RE")


def _prose(block: str) -> Iterator[str]:
    introduction, *items = ITEM.split(block)
    if introduction.strip():
        yield from (".PP", inline(introduction))
    for marker, item in zip(items[::2], items[1::2], strict=True):
        yield r".IP \(bu 2" if marker == "-" else f".IP {marker} 4"
        yield inline(item)


def _table(lines: Sequence[str]) -> Iterator[str]:
    columns, _, *rows = (
        [cell.strip().replace(r"\|", "|") for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        for line in lines
    )
    for first, *cells in rows:
        yield ".TP"
        if columns == OPTION_COLUMNS:
            kind, default, meaning = cells
            note = {"-": "", "required": " (required)"}.get(default, f" (default: {default})")
            yield f"{inline(first)} = {italic(kind)}{' ' + inline(note) if note else ''}"
            yield inline(meaning)
        else:
            named = zip(columns[1:], cells, strict=True)
            yield inline(first)
            yield inline("; ".join(f"{column}: {cell}" for column, cell in named if cell))


DOCUMENTS: Final = "/opt/quorumdog/share/docs"
"""The path of `make install`; the packages replace it with theirs."""
ENVIRONMENT: Final = {
    "QUORUMDOG__TABLE__KEY": "Overrides a configuration option, as in"
    " `QUORUMDOG__CLUSTER__PORT=9001`. `--set` takes precedence.",
}
FILES: Final = {
    "/etc/quorumdog/quorumdog.conf": "The configuration; see `quorumdog.conf`(5).",
    "/etc/quorumdog/authkey": "The key that all nodes of the cluster share.",
    "/etc/quorumdog/NAME/": "Configuration and key of an additional cluster.",
    "/var/lib/quorumdog/": "Votes, members and the event history.",
    "/run/quorumdog/": "The control socket.",
}


def command_page(root: Command) -> str:
    purpose = "keep virtual IPs and their services on one elected node"
    return _page("quorumdog", 8, purpose, _command_sections(root), "`quorumdog.conf`(5)")


def configuration_page(reference: str) -> str:
    body = [".SH DESCRIPTION", *markdown(reference)]
    return _page("quorumdog.conf", 5, "configuration file of quorumdog", body, "`quorumdog`(8)")


def _page(name: str, section: int, purpose: str, body: Iterable[str], related: str) -> str:
    built = time.gmtime(int(os.environ.get("SOURCE_DATE_EPOCH") or time.time()))
    date = time.strftime("%Y-%m-%d", built)
    lines = [
        f'.TH {name.upper()} {section} {date} "quorumdog {__version__}"',
        # No hyphenation and no justification: the text is full of names that users type.
        *(".nr HY 0", ".nh", ".ds AD l", ".ad l"),
        *(".SH NAME", rf"{name} \- {purpose}"),
        *body,
        *(".SH SEE ALSO", inline(f"{related}, `systemctl`(1)")),
        *(".PP", f"The full manual is in {italic(DOCUMENTS)}."),
    ]
    # A heading begins a paragraph already.
    kept = (
        line
        for previous, line in zip(["", *lines], lines, strict=False)
        if line != ".PP" or not previous.startswith((".SH", ".SS"))
    )
    return "\n".join(kept) + "\n"


def _command_sections(root: Command) -> Iterator[str]:
    yield from (".SH SYNOPSIS", _usage(root))
    yield from (".SH DESCRIPTION", *paragraphs(root.description))
    yield from (".SH OPTIONS", *_options((*root.options, HELP)))
    by_verb = {command.path[-1]: command for command in root.subcommands}
    for title, verbs in SECTIONS.items():
        yield heading("SH", f"Commands: {title}".upper())
        for command in (found for verb in verbs for found in by_verb[verb].walk()):
            yield from (heading("SS", " ".join(command.path[1:])), _usage(command))
            yield from paragraphs(command.description)
            yield from _options(command.options)
    for title, entries in (("ENVIRONMENT", ENVIRONMENT), ("FILES", FILES)):
        yield f".SH {title}"
        for name, text in entries.items():
            yield from (".TP", italic(name), inline(text))


def _usage(command: Command) -> str:
    return f"{bold(command.name)} {escape(command.usage)}"


def _options(options: Iterable[Option]) -> Iterator[str]:
    for option in options:
        value = f" {italic(option.value.metavar)}" if option.value else ""
        default = f" Default: `{option.default}`." if option.default else ""
        yield from (".TP", ", ".join(map(bold, option.flags)) + value)
        yield inline(option.help + default + (" Required." if option.is_required else ""))
