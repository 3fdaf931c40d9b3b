"""Finds invisible or look-alike characters, as copied from web pages or documents."""

import re
import unicodedata
from typing import Final, NamedTuple

BLANKS: Final = ("Zs", "Zl", "Zp")
INVISIBLE: Final = "Cf"
"""Unicode category of invisible formatting characters, such as zero-width spaces."""
FULL_WIDTH: Final = range(0xFF01, 0xFF5F)
"""Full-width forms of the printable ASCII characters, in the same order."""
LOOK_ALIKES: Final = {
    **dict.fromkeys("\u2010\u2011\u2012\u2013\u2014\u2015\u2212\ufe58\ufe63", "-"),
    **dict.fromkeys("\u201c\u201d\u201e\u201f\u00ab\u00bb\u2033\u3003", '"'),
    **dict.fromkeys("\u2018\u2019\u201a\u201b\u2032\u00b4\u02bc\u02b9", "'"),
    **dict.fromkeys("\u2215\u2044\u29f8", "/"),
    "\u2026": "...",
    "\u037e": ";",
    "\u2236": ":",
    "\u02dc": "~",
}
OTHER_SCRIPTS: Final = str.maketrans(
    "аеорсухіјѕһԁԛԝАВЕКМНОРСТХІЈЅοιΑΒΕΖΗΙΚΜΝΟΡΤΥΧ",  # noqa: RUF001 on purpose
    "aeopcyxijshdqwABEKMHOPCTXIJSoiABEZHIKMNOPTYX",
)
"""Cyrillic and Greek letters that look Latin; suspicious only in a word with Latin letters."""
_word: Final = re.compile(r"[^\W_]+")
_has_latin: Final = re.compile(r"[A-Za-z]").search


def plain(text: str) -> str:
    """Remove invisible characters from `text`, and replace look-alikes with their ASCII forms."""
    if text.isascii():
        return text
    return "".join(map(_typed, _word.sub(_in_one_script, text)))


def visible(text: str) -> str:
    """Return the text without invisible characters, and with all kinds of spaces as plain ones."""
    return "".join(map(_seen, text))


class SuspiciousCharacter(NamedTuple):
    what: str
    hint: str


def first_odd(text: str, corrected: str) -> SuspiciousCharacter | None:
    """Describe the first non-ASCII character from where `text` and `corrected` differ, or None."""
    for place, char in enumerate(text):
        if not char.isascii() and not corrected.startswith(text[: place + 1]):
            what = f"{named(char)} as character {place + 1}"
            typed = LOOK_ALIKES.get(char) or corrected[place : place + 1]
            if not _seen(char) or not typed:
                return SuspiciousCharacter(what, "remove it")
            blank = "type an ordinary space there"
            return SuspiciousCharacter(what, blank if typed == " " else f"type {typed} there")
    return None


def named(char: str) -> str:
    """Describe a character, as in `an en dash \u2013 (U+2013)`; an invisible one is not shown."""
    name = unicodedata.name(char, "character without a name").lower()
    article = "an" if name[0] in "aeiou" else "a"
    shown = f" {char}" if _seen(char) == char else ""
    return f"{article} {name}{shown} (U+{ord(char):04X})"


def _in_one_script(word: re.Match[str]) -> str:
    return word[0].translate(OTHER_SCRIPTS) if _has_latin(word[0]) else word[0]


def _typed(char: str) -> str:
    if ord(char) in FULL_WIDTH:
        return chr(ord(char) - FULL_WIDTH.start + ord("!"))
    return LOOK_ALIKES.get(char) or _seen(char)


def _seen(char: str) -> str:
    if char.isascii():
        return char
    kind = unicodedata.category(char)
    return " " if kind in BLANKS else "" if kind == INVISIBLE else char
