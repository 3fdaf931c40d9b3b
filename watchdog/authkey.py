"""Parses the authkey file (the cluster's shared secret) and computes key fingerprints.

A binary file is used as the key byte for byte, because running clusters depend on that. A text file
must contain random bytes in hex or base64; whitespace and the choice of encoding do not matter, so
the output of `base64 authkey` yields the same key as `authkey`.
"""

import base64
import codecs
import itertools
import re
from typing import Final, NamedTuple

RING_FILE: Final = "keys"
"""The file in the data directory that has the keys after a rotation (see `wire.keyring`)."""
SIZE_MIN: Final = 32
SIZE_MAX: Final = 4096
VARIETY_MIN: Final = 16
"""Minimum number of distinct byte values in a binary key; 32 random bytes have about 30."""
SPELLED_VARIETY_MIN: Final = 20
"""Minimum number of distinct byte values in a hex or base64 key, where patterns are more likely."""
SAME_CASE_MAX: Final = 0.55
"""The threshold that distinguishes a passphrase from a random base64 key.

A key is rejected if a larger fraction of its adjacent characters are both lower case, or both upper
case. The fraction is about 0.6 in words, and 0.16 in random base64.
"""
WORD_SHARE_MIN: Final = 0.9
"""A file with at least this fraction of printable ASCII counts as text. Random bytes have 0.38."""
ROUNDS: Final = 50_000
"""The number of PBKDF2 iterations for a fingerprint. Fingerprints are not secret, so testing a
guessed key against one must be slow."""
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
"""The remedy shown when a node does not have the cluster's current key."""
RESTORE: Final = "`quorumdog key save` restores the key from the running daemon"
"""The remedy shown when a daemon runs, but its key file has lost the key."""
RECOVER: Final = (
    "run `quorumdog key save` on a node whose daemon still runs, and copy the key file from there. "
    "If no node has the current key, move the file away, run `quorumdog key gen` on one node, and "
    "copy the new key to all nodes"
)
"""The remedy shown when the key file has a retired key, and possibly no daemon runs."""


class ParsedKey(NamedTuple):
    """The key in an authkey file, or why it is unusable. `notice` is a non-fatal warning."""

    key: bytes
    error: str = ""
    notice: str = ""


def read(content: bytes) -> ParsedKey:
    """Parse an authkey file. An error or warning is a phrase to print after the file's name."""
    if not SIZE_MIN <= len(content) <= SIZE_MAX:
        size = f"{len(content)} bytes" if len(content) <= SIZE_MAX else f"over {SIZE_MAX} bytes"
        return ParsedKey(b"", f"has {size}; it needs {SIZE_MIN} to {SIZE_MAX}")
    if not _WORD_BYTES.issuperset(content) and len(set(content)) >= VARIETY_MIN:
        return ParsedKey(content, notice=_notice(content))
    if not _WORD_BYTES.issuperset(content):
        return ParsedKey(b"", "is text or a pattern, not random bytes")
    return _from_text(content.decode())


def of(content: bytes) -> bytes:
    """Return the key in an authkey file, or the raw contents if they cannot be parsed."""
    return read(content).key or content


def fingerprint(key: bytes) -> str:
    """Return eight hex digits that let an operator compare keys without revealing them."""
    import hashlib  # noqa: PLC0415 loads OpenSSL, which the guardian does not need

    digest = hashlib.pbkdf2_hmac("sha256", key, b"quorumdog fingerprint", ROUNDS, 4).hex()
    return f"{digest[:4]}-{digest[4:]}"


def _from_text(text: str) -> ParsedKey:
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
    """Return whether a word of `text` is a valid key. PEM and SSH key files never count."""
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
    """Return the fraction of adjacent letters with equal case. It is low in random base64."""
    pairs = list(itertools.pairwise(text))
    small = sum(a.islower() and b.islower() for a, b in pairs)
    capital = sum(a.isupper() and b.isupper() for a, b in pairs)
    return max(small, capital) / len(pairs)


def _notice(content: bytes) -> str:
    """Return the warning, if any, about a file whose raw bytes are used as the key."""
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
