"""Builds HTML from elements. Pure.

A `str` is always text and is escaped, whatever it contains. Only `element` makes markup, so
nothing that came from a user, a peer or the output of a check can become an element. Characters
that are not printable, such as those that reverse the direction of writing, are replaced.
"""

from html import escape
from typing import Final, NamedTuple

TEXT_SIZE_MAX: Final = 600
"""Characters of one text; longer ones are cut."""
VOID: Final = frozenset(("meta", "link", "br"))
"""Elements without an end tag."""


class Markup(NamedTuple):
    """HTML. Only `element` and `page` create it."""

    html: str


Inside = str | Markup | None


def element(tag: str, /, *inside: Inside, **attributes: str | None) -> Markup:
    """Return an element. In names of attributes `_` stands for `-`, and one at the end is cut.

    An attribute with the value None is left out.
    """
    start = "".join(
        f' {key.rstrip("_").replace("_", "-")}="{escape(printable(value))}"'
        for key, value in attributes.items()
        if value is not None
    )
    if tag in VOID:
        return Markup(f"<{tag}{start}>")
    return Markup(f"<{tag}{start}>{joined(*inside).html}</{tag}>")


def joined(*inside: Inside) -> Markup:
    """Return the parts one after the other; texts are escaped, None is left out."""
    return Markup(
        "".join(
            part.html if isinstance(part, Markup) else escape(printable(part), quote=False)
            for part in inside
            if part is not None
        )
    )


def printable(text: str) -> str:
    """Return the text, cut, with a replacement for each character that is not printable."""
    text = text if len(text) <= TEXT_SIZE_MAX else f"{text[:TEXT_SIZE_MAX]}..."
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else " " if c.isspace() else "?" for c in text)
