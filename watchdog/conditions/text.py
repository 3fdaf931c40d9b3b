"""Renders the templates of conditions.

A template has the syntax of `str.format`. A list is joined with commas, or as `{names:and}` or
`{names:or}` requests. `{detail:?}` is a colon followed by the value, or nothing if that is empty.
A field without a value appears as its name in upper case, as in a manual page.

A template refers to the affected node or its server with PRONOUNS, such as `{here}`. They appear
as those words in that node's own text, and `status` replaces them with the node's name.
"""

from collections.abc import Mapping, Sequence
from functools import cache
from string import Formatter
from typing import Final, TypeAlias

Value: TypeAlias = "str | int | float | Sequence[str] | Text"

PRONOUNS: Final = {
    "here": "on {node}",
    "there": "on {node}",
    "this_node": "{node}",
    "that_node": "{node}",
    "it": "PostgreSQL on {node}",
    "the_server": "PostgreSQL on {node}",
    "the_standby": "PostgreSQL on {node}",
}


class Text:
    """A template with its fields. It has no string methods, so no rule can depend on its words."""

    __slots__ = ("_fields", "_template")

    def __init__(self, template: str, fields: Mapping[str, Value]) -> None:
        self._template, self._fields = template, fields

    def __str__(self) -> str:
        return render(self._template, self._fields)

    def naming(self, node: str) -> str:
        """Return the text for readers on other nodes, with the name `node` for its pronouns."""
        names = {pronoun: words.format(node=node) for pronoun, words in PRONOUNS.items()}
        return render(self._template, {**self._fields, **names})

    def __repr__(self) -> str:
        return f"Text({str(self)!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Text) and str(self) == str(other)

    def __hash__(self) -> int:
        return hash(str(self))


def render(template: str, fields: Mapping[str, Value]) -> str:
    parts = []
    for literal, name, spec in _parsed(template):
        parts.append(literal)
        if name and name in fields:
            parts.append(_formatted(fields[name], spec))
        elif name in PRONOUNS:
            parts.append(name.replace("_", " "))
        elif name:
            parts.append(_formatted(name.upper(), "?" if spec == "?" else ""))
    return "".join(parts)


def field_names(template: str) -> set[str]:
    return {name for _, name, _ in _parsed(template) if name and name not in PRONOUNS}


def has_pronoun(template: str) -> bool:
    return any(name in PRONOUNS for _, name, _ in _parsed(template))


def formatted_fields(template: str, fields: Mapping[str, Value]) -> dict[str, str]:
    """Return the fields that `template` uses, as strings from which it renders the same text."""
    return {
        name: _formatted(fields[name], "" if spec == "?" else spec)
        for _, name, spec in _parsed(template)
        if name in fields
    }


@cache
def _parsed(template: str) -> list[tuple[str, str, str]]:
    return [(text, name or "", spec or "") for text, name, spec, _ in Formatter().parse(template)]


def _formatted(value: Value, spec: str) -> str:
    if isinstance(value, int | float):
        return format(value, spec)
    words = [str(value)] if isinstance(value, str | Text) else [*value]
    if spec in ("and", "or") and words[1:]:
        return f"{', '.join(words[:-1])} {spec} {words[-1]}"
    text = ", ".join(words)
    return f": {text}" if text and spec == "?" else text
