"""Encodings that Windows uses for text files."""

import pytest

from watchdog.config.text import EncodingError, decode

TEXT = '[cluster]\r\nname = "köln"\r\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_text_with_a_byte_order_mark_is_read(encoding: str) -> None:
    """Notepad writes one, and so does `Out-File` of PowerShell 5."""
    assert decode(TEXT.encode(encoding)) == TEXT
    assert decode(b"\xfe\xff" + TEXT.encode("utf-16-be")) == TEXT
    assert decode(b"a = 1\rb = 2\r") == "a = 1\nb = 2\n"


@pytest.mark.parametrize(
    ("raw", "line", "sentence"),
    [
        (TEXT.encode("cp1252"), 2, "its encoding may be Windows-1252"),
        (TEXT.encode("utf-16-le"), 2, "is not UTF-8 text"),
        ("[cluster]\n".encode("utf-16-le"), 1, "UTF-16 without a byte-order mark"),
        (b"\x7fELF\x02\x80\x81", 1, "is this the right file?"),
    ],
    ids=range(4),
)
def test_text_without_a_mark_must_be_utf_8(raw: bytes, line: int, sentence: str) -> None:
    """The encoding is never guessed, because a wrong guess would change names."""
    with pytest.raises(EncodingError, match=sentence) as refused:
        decode(raw)
    assert refused.value.line == line
