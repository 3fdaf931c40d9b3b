"""The key of the control socket, in files as people save them."""

import pytest

from ipc import key
from ipc.server import is_same


@pytest.mark.parametrize(
    "content",
    [
        b"grun",
        b" grun\r\n",
        b"\xef\xbb\xbfgrun\r\n",
        "grun\r\n".encode("utf-16"),
        b"\xfe\xff" + "grun".encode("utf-16-be"),
    ],
    ids=range(5),
)
def test_whitespace_and_byte_order_marks_around_the_key_are_ignored(content: bytes) -> None:
    """The same key is typed into wd_authkey of pgpool.conf, without these characters."""
    assert key.clean(content) == b"grun"


@pytest.mark.parametrize(
    "content", [b"\xff\xfe\x00\xd8", b"\x00\xff\x80", b"\xff\xfe"], ids=range(3)
)
def test_bytes_that_are_not_text_are_not_changed(content: bytes) -> None:
    """`check` warns of such a key, because no client can send it."""
    assert key.clean(content) == content


def test_a_request_may_include_the_files_byte_order_mark() -> None:
    """Clients that read the file themselves may send the byte-order mark."""
    assert is_same("secret", b"secret")
    assert is_same("\ufeffsecret", b"secret")
    assert not is_same("secret ", b"secret")
    assert not is_same("\ud800", b"secret")
