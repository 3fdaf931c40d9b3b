"""Authkey: the key in the contents of an authkey file, and its fingerprint.

A file of random bytes is the key itself, byte by byte, because running clusters use it so. Any
other file is read as text that contains random bytes in hex or base64. In such a text, line ends,
blanks and the notation do not matter: `base64 authkey` gives the same key as `authkey`.
"""

import base64
import codecs
import hashlib
import itertools
import re
from typing import Final, NamedTuple

SIZE_MIN: Final = 32
SIZE_MAX: Final = 4096
VARIETY_MIN: Final = 16
"""The least number of different byte values in a file of random bytes. 32 of them have about 30."""
SPELLED_VARIETY_MIN: Final = 20
"""The same for bytes that are written as text, where a pattern is more likely."""
SAME_CASE_MAX: Final = 0.55
"""Above this share of neighbours with the same case, a text consists of words. Base64 has 0.16,
words have 0.6."""
WORD_SHARE_MIN: Final = 0.9
"""From this share of printable ASCII on, a file counts as text. Random bytes have 0.38."""
ROUNDS: Final = 50_000
"""Rounds of PBKDF2. They make a fingerprint no better for testing guesses than a certificate."""
_WORD_BYTES: Final = frozenset(range(0x20, 0x7F)) | frozenset(b"\t\r\n")
_HEX: Final = frozenset("0123456789abcdefABCDEF")
_MARKS: Final = {
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
HEX_MIN: Final = 2 * SIZE_MIN
BASE64_MIN: Final = 43
_find_long_words: Final = re.compile(rf"[\w+/-]{{{BASE64_MIN},}}", re.ASCII).findall
_find_other_key: Final = re.compile(r"-----BEGIN|ssh-|ecdsa-|sk-").search
GUESSABLE: Final = "is text, which can be guessed"
MARKED: Final = "begins with a byte-order mark, which is a part of the key"
ENDED: Final = "ends with a line end, which is a part of the key"
FETCH: Final = "run `quorumdog key save` on a working node, and copy the key file from there"
"""Advice for a node that lacks the key in use."""


class ParsedKey(NamedTuple):
    """The key in a file, or the fault that makes the file unusable.

    `notice` is one of GUESSABLE, MARKED and ENDED, or empty. The key works in spite of a notice.
    """

    key: bytes
    fault: str = ""
    notice: str = ""


def read(content: bytes) -> ParsedKey:
    """Find the key in the contents of a file. Fault and notice continue "the authkey FILE ..."."""
    if not SIZE_MIN <= len(content) <= SIZE_MAX:
        size = f"{len(content)} bytes" if len(content) <= SIZE_MAX else f"over {SIZE_MAX} bytes"
        return ParsedKey(b"", f"has {size}; it needs {SIZE_MIN} to {SIZE_MAX}")
    if not _WORD_BYTES.issuperset(content) and len(set(content)) >= VARIETY_MIN:
        return ParsedKey(content, notice=_notice(content))
    if not _WORD_BYTES.issuperset(content):
        return ParsedKey(b"", "is text or a pattern, not random bytes")
    return _from_text(content.decode())


def of(content: bytes) -> bytes:
    """The key in a file; the whole contents if `read` finds a fault."""
    return read(content).key or content


def fingerprint(key: bytes) -> str:
    """Eight hex digits to compare two keys by eye. They do not help to guess the key."""
    digest = hashlib.pbkdf2_hmac("sha256", key, b"quorumdog fingerprint", ROUNDS, 4).hex()
    return f"{digest[:4]}-{digest[4:]}"


def _from_text(text: str) -> ParsedKey:
    """Decode a text in hex, or in base64 of either alphabet."""
    words = text.split()
    joined = "".join(words)
    if _HEX.issuperset(joined):
        if len(joined) < HEX_MIN or len(joined) % 2:
            needs = f"it needs {HEX_MIN} or more, and an even number"
            return ParsedKey(b"", f"has {len(joined)} hex digits; {needs}")
        return _checked(bytes.fromhex(joined), is_text=joined.isdigit())
    if len(words[0]) >= HEX_MIN and _HEX.issuperset(words[0]):  # as sha256sum prints it
        return ParsedKey(b"", "has more in it than hex digits; remove all that follows them")
    is_wrapped = len({len(word) for word in words[:-1]}) <= 1 and len(words) == _lines(text)
    digits = joined.rstrip("=").replace("-", "+").replace("_", "/")
    if not is_wrapped or not digits.replace("+", "").replace("/", "").isalnum():
        if _has_key_inside(text):
            return ParsedKey(
                b"", "has more in it than the key: leave out quotes, names and comments"
            )
        return _checked(b"", is_text=True)
    is_text = _same_case(digits) > SAME_CASE_MAX
    if len(digits) < BASE64_MIN and not is_text:
        return ParsedKey(b"", f"is a text of {len(digits)} characters; base64 needs {BASE64_MIN}")
    digits = digits[: len(digits) - (len(digits) % 4 == 1)]  # one digit is too short for a byte
    key = base64.b64decode(digits + "=" * (-len(digits) % 4))
    return _checked(key, is_text=is_text)


def _has_key_inside(text: str) -> bool:
    """True if one word of the text would be a key.

    Keys of other programs (PEM, ssh) are not searched, because half of such a key is public.
    """
    if _find_other_key(text):
        return False
    return any(_from_text(word).key for word in _find_long_words(text))


def _checked(key: bytes, *, is_text: bool) -> ParsedKey:
    if is_text or len(set(key)) < SPELLED_VARIETY_MIN:
        return ParsedKey(b"", "is text or a pattern, not random bytes in hex or base64")
    return ParsedKey(key)


def _lines(text: str) -> int:
    return sum(bool(line.strip()) for line in text.splitlines())


def _same_case(text: str) -> float:
    """The share of neighbours that are both small or both capital letters: high in words."""
    pairs = list(itertools.pairwise(text))
    small = sum(a.islower() and b.islower() for a, b in pairs)
    capital = sum(a.isupper() and b.isupper() for a, b in pairs)
    return max(small, capital) / len(pairs)


def _notice(content: bytes) -> str:
    """What the operator should know about a key that is used as it is."""
    encoding = next((name for mark, name in _MARKS.items() if content.startswith(mark)), "utf-8")
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError:
        text = ""
    if text and encoding != "utf-8" and text.isascii() and _from_text(text).key:
        return MARKED
    known = sum(byte in _WORD_BYTES or not byte for byte in content)
    if text or known >= WORD_SHARE_MIN * len(content):
        return GUESSABLE
    for end in (b"\r\n", b"\n"):
        size = len(content) - len(end)
        if content.endswith(end) and size >= SIZE_MIN and size & (size - 1) == 0:
            return ENDED
    return ""
