"""Encoding and decoding of netlink messages."""

import errno
import struct

import pytest

from watchdog.system.netlink import NLMSG_ERROR, RTM_NEWADDR, attribute, error_of, messages, request


def test_messages_are_split_at_their_lengths() -> None:
    """One recv may hold many, each padded to four bytes."""
    one = request(RTM_NEWADDR, 0, 7, b"abcde")
    data = one + b"\0" * 3 + request(NLMSG_ERROR, 0, 8, struct.pack("=i", -errno.EEXIST))
    first, second = messages(data)
    assert (first.kind, first.seq, first.body) == (RTM_NEWADDR, 7, b"abcde")
    assert error_of(second.body) == errno.EEXIST


@pytest.mark.parametrize("size", [0, 15, 1000])
def test_an_invalid_length_is_an_error_instead_of_an_endless_loop(size: int) -> None:
    data = struct.pack("=IHHII", size, RTM_NEWADDR, 0, 1, 0)
    with pytest.raises(OSError, match="impossible size"):
        list(messages(data))


def test_attributes_are_padded_to_four_bytes() -> None:
    assert attribute(1, b"abcde") == struct.pack("=HH", 9, 1) + b"abcde\0\0\0"


def test_an_error_message_yields_only_a_valid_errno() -> None:
    """An errno outside the kernel's range would break the lookup of its description."""
    assert error_of(struct.pack("=i", -errno.EEXIST)) == errno.EEXIST
    assert error_of(struct.pack("=i", -(2**31))) == error_of(struct.pack("=i", 1)) == errno.EPROTO
    with pytest.raises(OSError, match="without its number"):
        error_of(b"\0\0")
