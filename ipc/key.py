"""Parses the file that holds the optional authentication key of the control socket.

Surrounding whitespace and a byte-order mark (added by Windows editors) are ignored, because they
are invisible to the operator.
"""

import codecs
from typing import Final

MARK: Final = "\ufeff"
_WIDE: Final = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


def clean(content: bytes) -> bytes:
    """Return the key from a key file without whitespace or BOM, converting UTF-16 to UTF-8.

    A BOM is a byte-order mark. Content that only looks like UTF-16 is returned unchanged.
    """
    if content.startswith(_WIDE):
        try:
            return content.decode("utf-16").strip().encode() or content
        except UnicodeError:
            return content
    return content.strip().removeprefix(codecs.BOM_UTF8).strip()
