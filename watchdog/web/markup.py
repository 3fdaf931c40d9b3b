"""Builds HTML from elements, escaping all text.

Every `str` is escaped and only `element` creates tags, so text from a user, a peer or a check
cannot inject HTML. Unprintable characters, such as bidirectional overrides, are replaced.
"""

from html import escape
from typing import Final, NamedTuple

TEXT_SIZE_MAX: Final = 600
"""Longer texts are truncated to this many characters."""
VOID: Final = frozenset(("meta", "link", "br"))
"""Elements without an end tag."""


class Markup(NamedTuple):
    """Trusted HTML, which is inserted without escaping."""

    html: str


Inside = str | Markup | None


def element(tag: str, /, *inside: Inside, **attributes: str | None) -> Markup:
    """Return an HTML element, omitting attributes whose value is None.

    In attribute names, a trailing `_` is removed and any other `_` becomes `-`.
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
    return Markup(
        "".join(
            part.html if isinstance(part, Markup) else escape(printable(part), quote=False)
            for part in inside
            if part is not None
        )
    )


def printable(text: str) -> str:
    """Truncate `text` and replace its unprintable characters."""
    text = text if len(text) <= TEXT_SIZE_MAX else f"{text[:TEXT_SIZE_MAX]}..."
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else " " if c.isspace() else "?" for c in text)
