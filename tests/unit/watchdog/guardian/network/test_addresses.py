"""The bytes of rtnetlink: what we ask for, and what the kernel answers."""

import socket
import struct

import pytest

from watchdog.guardian.network.addresses import Address, address_body, parse_address

V4 = Address(3, socket.AF_INET, socket.inet_pton(socket.AF_INET, "10.0.0.100"), 24)
V6 = Address(4, socket.AF_INET6, socket.inet_pton(socket.AF_INET6, "fd00::100"), 64)


@pytest.mark.parametrize("address", [V4, V6])
def test_an_address_reads_back(address: Address) -> None:
    """Requests have the same layout as the kernel's lists."""
    assert parse_address(address_body(address)) == address
    assert parse_address(address_body(address, lifetime_s=3)) == address


def test_an_address_has_a_lifetime_and_ipv6_skips_duplicate_address_detection() -> None:
    """IPv6: no duplicate address detection. Deprecated, so that no connection starts from it."""
    assert struct.pack("=IIII", 3, 3, 0, 0) in address_body(V4, 3)
    assert struct.pack("=IIII", 0, 3, 0, 0) in address_body(V6, 3)
    assert address_body(V4)[2] == 0
    assert address_body(V6)[2] == 0x02


def test_an_unknown_address_family_is_ignored() -> None:
    """The kernel lists addresses of all families."""
    assert parse_address(struct.pack("=BBBBI", 99, 0, 0, 0, 1)) is None
    assert parse_address(struct.pack("=BBBBI", socket.AF_INET, 24, 0, 0, 1)) is None
    broken = struct.pack("=BBBBIHH", socket.AF_INET, 24, 0, 0, 1, 0, 2)
    assert parse_address(broken) is None


@pytest.mark.parametrize("size", [0, 7, 12, 17])
def test_a_truncated_address_is_ignored(size: int) -> None:
    """Wrong lengths must not make the parser read beyond the message."""
    assert parse_address(address_body(V6)[:size]) is None
