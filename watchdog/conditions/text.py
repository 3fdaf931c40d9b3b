"""Renders the templates of conditions.

A template has the syntax of `str.format`. A list is joined with commas, or as `{names:and}` or
`{names:or}` requests. `{detail:?}` is a colon followed by the value, or nothing if that is empty.
A field without a value appears as its name in upper case, as in a manual page.
"""

from collections.abc import Mapping, Sequence
from string import Formatter
from typing import TypeAlias

Value: TypeAlias = "str | int | float | Sequence[str] | Text"


class Text:
    """A template with its fields. It has no string methods, so no rule can depend on its words."""

    __slots__ = ("_fields", "_template")

    def __init__(self, template: str, fields: Mapping[str, Value]) -> None:
        self._template, self._fields = template, fields

    def __str__(self) -> str:
        return render(self._template, self._fields)

    def __repr__(self) -> str:
        return f"Text({str(self)!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Text) and str(self) == str(other)

    def __hash__(self) -> int:
        return hash(str(self))


def render(template: str, fields: Mapping[str, Value]) -> str:
    parts = []
    for literal, name, spec, _ in Formatter().parse(template):
        parts.append(literal)
        if name and name in fields:
            parts.append(_formatted(fields[name], spec or ""))
        elif name:
            parts.append(_formatted(name.upper(), "?" if spec == "?" else ""))
    return "".join(parts)


def field_names(template: str) -> set[str]:
    return {name for _, name, _, _ in Formatter().parse(template) if name}


def _formatted(value: Value, spec: str) -> str:
    if isinstance(value, int | float):
        return format(value, spec)
    words = [str(value)] if isinstance(value, str | Text) else [*value]
    if spec in ("and", "or") and words[1:]:
        return f"{', '.join(words[:-1])} {spec} {words[-1]}"
    text = ", ".join(words)
    return f": {text}" if text and spec == "?" else text
