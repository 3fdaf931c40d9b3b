"""The bytes of netlink messages: how they are built, and how the kernel's are split."""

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
def test_an_impossible_length_is_an_error(size: int) -> None:
    """Never an endless loop."""
    data = struct.pack("=IHHII", size, RTM_NEWADDR, 0, 1, 0)
    with pytest.raises(OSError, match="impossible size"):
        list(messages(data))


def test_attributes_are_padded() -> None:
    """The next one begins at a multiple of four."""
    assert attribute(1, b"abcde") == struct.pack("=HH", 9, 1) + b"abcde\0\0\0"


def test_an_error_holds_a_number_that_the_kernel_gives() -> None:
    """A number that is none of its own would break whoever looks for its name."""
    assert error_of(struct.pack("=i", -errno.EEXIST)) == errno.EEXIST
    assert error_of(struct.pack("=i", -(2**31))) == error_of(struct.pack("=i", 1)) == errno.EPROTO
    with pytest.raises(OSError, match="without its number"):
        error_of(b"\0\0")
