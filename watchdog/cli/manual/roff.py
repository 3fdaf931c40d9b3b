"""Converts help texts, and the subset of Markdown that the documentation uses, to man(7) macros."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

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
