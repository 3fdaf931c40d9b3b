"""Finds the line of each key in a TOML text, and explains and corrects TOML syntax errors.

`tomllib` reports no line numbers for keys, so a text that it has accepted is scanned again for
table headers and `key = value` statements. Keys in an inline table get the line of the enclosing
statement. In a key path, `probe[2]` stands for the second `[[check.db.probe]]` table.

Each candidate correction is tried, and is suggested only if the parser then gets further in the
text. Messages show no values, because a value may be a secret that was put in the wrong place.
"""

import re
import tomllib
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from watchdog.config import suggestions
from watchdog.config.errors import OptionPath, dotted
from watchdog.system.toml import parse_toml

_KEY: Final = re.compile(r"""[ \t]*(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|([A-Za-z0-9_-]+))[ \t]*""")
_STRINGS: Final = (
    re.compile(r'"""(?:[^\\]|\\.)*?"{3,5}', re.DOTALL),
    re.compile(r"'''.*?'{3,5}", re.DOTALL),
    re.compile(r'"(?:[^"\\]|\\.)*"'),
    re.compile(r"'[^']*'"),
)
_OPENING: Final = "[{"
_CLOSING: Final = "]}"


@dataclass
class KeyPositions:
    lines: dict[OptionPath, int] = field(default_factory=dict)
    last: OptionPath = ()
    """The path of the last key or table header in the TOML text."""

    def line(self, path: OptionPath) -> int:
        """Return the line of `path`, or of the closest table around it; 1 if there is none."""
        for size in range(len(path), 0, -1):
            found = self.lines.get(path[:size]) or self.lines.get(_whole(path[:size]))
            if found is not None:
                return found
        return 1


def _whole(path: OptionPath) -> OptionPath:
    """Return the path of the array that contains an element: `probe` for `probe[2]`."""
    return (*path[:-1], path[-1].partition("[")[0])


def positions(text: str) -> KeyPositions:
    found = KeyPositions()
    table: OptionPath = ()
    counts: dict[OptionPath, int] = {}
    at, counted, line = 0, 0, 1
    while at < len(text):
        line, counted = line + text.count("\n", counted, at), at
        char = text[at]
        if char in " \t\r\n":
            at += 1
        elif char == "#":
            at = _line_end(text, at)
        elif char == "[":
            is_array = text.startswith("[[", at)
            table, at = _key(text, at + (2 if is_array else 1))
            found.last = table
            found.lines.setdefault(table, line)
            for size in range(1, len(table)):
                found.lines.setdefault(table[:size], line)
            if is_array:
                counts[table] = counts.get(table, 0) + 1
                table = (*table[:-1], f"{table[-1]}[{counts[table]}]")
                found.lines.setdefault(table, line)
            at = _line_end(text, at)
        else:
            path, at = _key(text, at)
            found.last = table + path
            for size in range(len(table) + 1, len(table) + len(path) + 1):
                found.lines.setdefault((table + path)[:size], line)
            at = _skip_value(text, at)
    return found


def _key(text: str, at: int) -> tuple[OptionPath, int]:
    """Parse the dotted TOML key at index `at`; return its parts and the index after it."""
    parts: list[str] = []
    while match := _KEY.match(text, at):
        parts.append(next(group for group in match.groups() if group is not None))
        at = match.end()
        if at >= len(text) or text[at] != ".":
            break
        at += 1
    assert parts, "tomllib accepted a statement without a key"
    return tuple(parts), at


def _skip_value(text: str, at: int) -> int:
    """Return the index of the first line after the TOML value at `at`, which may span lines."""
    depth = 0
    while at < len(text):
        char = text[at]
        if char in "\"'":
            at = next(m.end() for s in _STRINGS if (m := s.match(text, at)))
            continue
        if char == "#":
            at = _line_end(text, at)
            continue
        depth += (char in _OPENING) - (char in _CLOSING)
        at += 1
        if char == "\n" and depth == 0:
            break
    return at


def _line_end(text: str, at: int) -> int:
    end = text.find("\n", at)
    return len(text) if end < 0 else end + 1


# --- syntax errors

SIZE_MAX: Final = 64 << 10
"""Corrections are tried only on files up to this size, as each attempt parses the whole file."""
LINE_SIZE_MAX: Final = 1000
FIXES_MAX: Final = 4
INLINE_LINES_MAX: Final = 40
GENERAL: Final = "a line is a [table], a key = value or a # comment, and strings need quotes"
BY_MESSAGE: Final = {
    "Unclosed array": "write ] after the last value",
    "Unclosed inline table": "write the whole { } on one line, with commas between its values",
    "Illegal character": "remove the invisible character",
    "Duplicate inline table key": "remove one of the two",
}

FOREIGN_FORMATS: Final = (
    (r"\s*\{(?!\{|%)", "the text begins like JSON", "write it as TOML: sample.conf shows how"),
    (r"\s*<[!?a-zA-Z]", "the text begins like HTML or XML", "is this the right file?"),
    (
        r"(?ms)(?!.*^\s*\[\w)(.*\n)?\s*(vrrp_\w+|global_defs|virtual_ipaddress)\b[^=\n]*\{",
        "the text is a configuration of keepalived",
        "`quorumdog init` writes a new file; docs/migrate.md lists the equivalent options",
    ),
    (
        r"(?ms)(?!.*^\s*\[\w)(.*\n)?\s*(use_watchdog|wd_\w+|delegate_ip|backend_\w+)\s*=",
        "the text is a configuration of pgpool-II",
        "`quorumdog init` writes a new file; docs/migrate.md lists the equivalent options",
    ),
)
"""Patterns that identify other file formats, each with its message and hint."""

_is_odd_header: Final = re.compile(r"\s*\[+[\w-]+[\s:/]+[^\s\]]").match
"""Matches a malformed header such as `[nodes:alpha]`, which `tomllib` may report as a duplicate."""


class SyntaxDiagnosis(NamedTuple):
    line: int
    what: str
    hint: str


class TextPosition(NamedTuple):
    """The line and column, both counted from 1, at which `tomllib` found an error."""

    line: int
    column: int


class SyntaxFix(NamedTuple):
    """A common TOML mistake: a function that corrects it, a description, and a hint."""

    change: Callable[[list[str], int], list[str]]
    what: str
    hint: str


def explain(text: str, message: str) -> SyntaxDiagnosis:
    text = text.replace("\r\n", "\n")
    position = _position(text, message)
    is_odd_header = _is_odd_header(text.split("\n")[position.line - 1])
    if ("twice" in message or "overwrite" in message) and not is_odd_header:
        return _twice(text, position, message)
    for pattern, what, hint in FOREIGN_FORMATS:
        if re.match(pattern, text[:SIZE_MAX], re.IGNORECASE):
            return SyntaxDiagnosis(1, what, hint)
    found = _fixes(text, position) if len(text) <= SIZE_MAX else []
    if found:
        what = f"the line has {' and '.join(dict.fromkeys(fix.what for fix in found))}"
        return SyntaxDiagnosis(
            position.line, what, "; ".join(dict.fromkeys(fix.hint for fix in found))
        )
    hint = next((hint for start, hint in BY_MESSAGE.items() if message.startswith(start)), GENERAL)
    return SyntaxDiagnosis(
        position.line, f"{message.partition(' (at ')[0]} at column {position.column}", hint
    )


def _position(text: str, message: str) -> TextPosition:
    match = re.search(r"\(at line (\d+), column (\d+)\)$", message)
    if match:
        return TextPosition(int(match[1]), int(match[2]))
    lines = text.splitlines() or [""]
    return TextPosition(len(lines), len(lines[-1]) + 1)


def _twice(text: str, position: TextPosition, message: str) -> SyntaxDiagnosis:
    until = text.split("\n")[: position.line]
    walked = positions("\n".join(until) + "\n")
    for size in range(len(walked.last), 0, -1):
        path = walked.last[:size]
        first = walked.lines[path]
        if first < position.line:
            what = f"`{dotted(path)}` is already defined in line {first}"
            return SyntaxDiagnosis(
                position.line, what, "give one of the two another name, or remove it"
            )
    return SyntaxDiagnosis(position.line, message.partition(" (at ")[0], "remove one of the two")


def _fixes(text: str, position: TextPosition) -> list[SyntaxFix]:
    """Return the corrections that make the TOML line at `position` parse; [] if none do."""
    found: list[SyntaxFix] = []
    lines, now = text.split("\n"), position
    if len(lines[position.line - 1]) > LINE_SIZE_MAX:
        return found
    while now.line == position.line and len(found) < FIXES_MAX:
        for fix in (*_odd_characters(lines[position.line - 1]), *FIXES):
            changed = fix.change(lines, position.line - 1)
            after = _error(changed) if changed != lines else now
            if after is None or after > now:
                found.append(fix)
                lines = changed
                break
        else:
            return []
        if after is None:
            break
        now = after
    return found


def _error(lines: list[str]) -> TextPosition | None:
    """Return the position of the first TOML syntax error in `lines`, or None if there is none."""
    text = "\n".join(lines)
    try:
        parse_toml(text)
    except tomllib.TOMLDecodeError as error:
        return _position(text, str(error))
    except (ValueError, RecursionError):
        return TextPosition(1, 0)
    return None


def _odd_characters(line: str) -> list[SyntaxFix]:
    typed = suggestions.plain(line)
    odd = suggestions.first_odd(line, typed)
    if odd is None:
        return []
    return [SyntaxFix(lambda lines, at: [*lines[:at], typed, *lines[at + 1 :]], odd.what, odd.hint)]


def _line(pattern: str, instead: str) -> Callable[[list[str], int], list[str]]:
    found = re.compile(pattern)

    def change(lines: list[str], at: int) -> list[str]:
        return [*lines[:at], found.sub(instead, lines[at], count=1), *lines[at + 1 :]]

    return change


def _joined(lines: list[str], at: int) -> list[str]:
    first = _without_comment(lines[at])
    for end in range(at + 1, min(at + INLINE_LINES_MAX, len(lines))):
        last = _without_comment(lines[end])
        if last.endswith("}"):
            inside = [*map(_without_comment, lines[at + 1 : end]), _without_comment(last[:-1])]
            between = "" if first.endswith("{") else ","
            whole = f"{first}{between} {', '.join(filter(None, inside))} }}"
            return [*lines[:at], whole, *[""] * (end - at), *lines[end + 1 :]]
    return lines


def _without_comment(line: str) -> str:
    return line.partition("#")[0].strip().rstrip(",")


_LINE_KEY: Final = r"""^(\s*(?:[\w.-]|"[^"]*"|'[^']*')+)"""
_REST: Final = r"\s*(#.*)?$"
FIXES: Final = (
    SyntaxFix(_line(r"^\s*(```|~~~).*", ""), "a line of Markdown", "remove the line"),
    SyntaxFix(
        _line(r"^(<{7}|={7}|>{7}|\|{7}).*", ""),
        "a merge conflict marker",
        "keep one of the two versions, and remove the lines with <<<<<<<, ======= and >>>>>>>",
    ),
    SyntaxFix(
        _line(r"^(\s*)(;|//|--|/\*|%|'|!)", r"\1#"),
        "a comment that does not start with #",
        "begin the comment with #",
    ),
    SyntaxFix(
        _line(r"""^(\s*\[+[\w-]+)[\s:/.]+["']?([\w.-]+)["']?\s*(\]+)""", r"\1.\2\3"),
        "a table name with spaces or quotes in it",
        "write it with a dot between the two parts, as in [vip.db]",
    ),
    SyntaxFix(
        _line(r"^(\s*\[+)[\w.-]+( +[\w.-]+)+\s*(\]+)", r"\1x\3"),
        "a table name with a space in it",
        "write - instead of the space",
    ),
    SyntaxFix(
        _line(r"^(\s*\[+[^\]#]+\]+)\s*[^\s#\]].*", r"\1"),
        "text after the table name",
        "write each option on a line of its own",
    ),
    SyntaxFix(
        _line(r"^(\s*\[[^\]#]*?)" + _REST, r"\1]"),
        "a table name without its closing bracket",
        "write ] after the name",
    ),
    SyntaxFix(
        _line(r"^\s*([\w.-]+)\s*(:|\{)" + _REST, r"[\1]"),
        "a table name without brackets",
        "write the table name in brackets, as in [cluster]",
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"\s*(:=|==|=>|:)\s*(?=\S)", r"\1 = "),
        "a separator other than = after the key",
        "write = between a key and its value",
    ),
    SyntaxFix(
        _line(r"^\s*([+>|*$@\u2022]|-(?=\s)|\d+[:\s])\s*(?=[\[\w#])", ""),
        "a leading bullet, quote marker, diff marker or line number",
        "remove it",
    ),
    SyntaxFix(
        _line(r"^\s*([\w-]+[ \t]+)+([\w-]+\s*=)", r"\2"),
        "a key with a space in it",
        "write the key as one word, with _ or - instead of the space",
    ),
    SyntaxFix(
        _line(r"^\s*[\w.@~-]+" + _REST, ""),
        "a single word",
        "write key = value, or remove the line",
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"\s*=\s*(\{[{%]|<%|\$\{).*", r"\1 = ''"),
        "a template placeholder",
        "write the value itself, or let the template be filled in first",
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"[ \t]+(?=[^\s=])", r"\1 = "),
        "no = after the key",
        "write = between a key and its value",
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"\s*=\s*(None|null|nil)?" + _REST, ""),
        "no value",
        "write a value, or remove the line",
    ),
    SyntaxFix(
        _line(r"\s(//|;|--|\u2013)\s.*", ""),
        "a comment that does not start with #",
        "begin the comment with #",
    ),
    SyntaxFix(_line(r",(\s*\})", r"\1"), "a comma before }", "remove the comma before }"),
    SyntaxFix(
        _line(_LINE_KEY + r"\s*=\s*[\[(]\s*([\w-]+\s*=[^#]*?)\s*[\])]" + _REST, r"\1 = { \2 }"),
        "brackets other than { } around options",
        "write { } around them",
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"""\s*=\s*\{\s*("[^"]*"|'[^']*')\s*[,}].*""", r"\1 = {}"),
        "a value without its key",
        'write the key before each value, as in { address = "10.0.0.11" }',
    ),
    SyntaxFix(
        _line(r"^\s*[(<]([\w.-]+)[)>]" + _REST, r"[\1]"),
        "a table name without [ ]",
        "write the table name in brackets, as in [cluster]",
    ),
    SyntaxFix(
        _line(r"(=\s*\{[^#]*?)\s*;", r"\1,"),
        "a semicolon between two options",
        "write a comma between them",
    ),
    SyntaxFix(
        _line(r"""(=\s*\{[^#]*?=\s*("[^"]*"|'[^']*'|[\w-]+))\s+(?=[\w-]+\s*=)""", r"\1, "),
        "two options without a comma between them",
        "write a comma between them",
    ),
    SyntaxFix(
        _line(r"([{,]\s*[\w-]+\s*=\s*)0+(?=\d+\s*[,}])", r"\1"),
        "a number that begins with 0",
        "remove the leading 0",
    ),
    SyntaxFix(
        _line(r"""([{,]\s*(?:[\w-]+|"[^"]*"|'[^']*')\s*)(:|=>|==)\s*""", r"\1= "),
        "a separator other than = after the key",
        "write = between a key and its value",
    ),
    SyntaxFix(
        _line(
            r"""([{,]\s*[\w-]+\s*=)\s*"""
            r"""([^\s"'{}\[\],#=][^"'{}\[\],#=]*["']|["'][^"'{}\[\],#=]*)(?=[,}])""",
            r"\1 ''",
        ),
        "a value with a quote at one end only",
        "write the same quote at both ends of the value",
    ),
    SyntaxFix(
        _line(r"""([{,]\s*[\w-]+\s*=)\s*[^\s"'{}\[\],#=][^"'{}\[\],#=]*(?=[,}])""", r"\1 ''"),
        "a string without quotes",
        'write the value in double quotes: "..."',
    ),
    SyntaxFix(
        _line(r"\s*[;,]+" + _REST, r" \1"),
        "a comma or semicolon at the end",
        "remove the last character of the line",
    ),
    SyntaxFix(_joined, "an inline table { } of several lines", "write all of it on one line"),
    SyntaxFix(
        _line(r"(=\s*)0+(\d+)" + _REST, r"\1\2 \3"),
        "a number that begins with 0",
        "remove the leading 0",
    ),
    SyntaxFix(
        _line(r'(=\s*"[^"\']*\\[^"\']*")' + _REST, "= ''"),
        "a backslash in double quotes",
        "write the value in single quotes: they keep backslashes literal",
    ),
    SyntaxFix(
        _line(
            _LINE_KEY + r"""\s*=\s*("[^"]*"|'[^']*')(\s+("[^"]*"|'[^']*'))+""" + _REST, r"\1 = []"
        ),
        "several values",
        'write them in brackets with commas between, as in ["/path", "argument"]',
    ),
    SyntaxFix(
        _line(r"""(["'])\s+(["'])""", r"\1, \2"),
        "two values without a comma between them",
        "write a comma between the values",
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"""(\s*=\s*("[^"]*"|'[^']*'|[\w.-]+))\s+[\w.-]+\s*=.*""", r"\1\2"),
        "two options",
        "write each on a line of its own",
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"""\s*=\s*'.*'.*'""" + _REST, r"\1 = ''"),
        "a single quote inside of single quotes",
        'write the value in double quotes: "..."',
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"""\s*=\s*".*".*\"""" + _REST, r"\1 = ''"),
        "a double quote inside of double quotes",
        "write the value in single quotes: '...'",
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"""\s*=\s*("[^"]*|'[^']*)$""", r"\1 = ''"),
        "a value without its closing quote",
        "write the same quote at both ends of the value",
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"""\s*=\s*[^"'\[{#\s][^#]*\\[^#]*?""" + _REST, r"\1 = ''"),
        "a string without quotes",
        "write the value in single quotes: '...'",
    ),
    SyntaxFix(
        _line(_LINE_KEY + r"""\s*=\s*[^"'\[{#\s][^#]*?""" + _REST, r"\1 = ''"),
        "a string without quotes",
        'write the value in double quotes: "..."',
    ),
)
"""The corrections that are tried on a line with a TOML syntax error, most likely first.

Some replace the value by an empty one. That is harmless: the corrected line is only parsed to
confirm the diagnosis, and is never shown or used.
"""
