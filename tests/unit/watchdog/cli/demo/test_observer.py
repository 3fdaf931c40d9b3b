"""Parses the kernel's messages about addresses; the bytes are written by hand (rtnetlink(7))."""

import struct
from ipaddress import ip_address

import pytest

from watchdog.cli.demo.observer import AddressChange, parse

NEWADDR, DELADDR, NEWLINK = 20, 21, 16
ADDRESS, LOCAL, LABEL = 1, 2, 3


def attribute(kind: int, value: bytes) -> bytes:
    """Return one rtattr."""
    padding = -len(value) % 4
    return struct.pack("=HH", 4 + len(value), kind) + value + bytes(padding)


def message(kind: int, *attributes: bytes) -> bytes:
    """Return one message with its header."""
    body = struct.pack("=BBBBI", 2, 24, 0, 0, 2) + b"".join(attributes)
    return struct.pack("=IHHII", 16 + len(body), kind, 0, 0, 0) + body


def ipv4(text: str) -> bytes:
    """Return the packed address."""
    return ip_address(text).packed


def test_an_added_address_is_reported_with_its_namespace() -> None:
    """The length of the label needs padding."""
    raw = message(NEWADDR, attribute(LOCAL, ipv4("10.0.0.1")), attribute(LABEL, b"eth0\0"))
    assert list(parse(3, raw)) == [AddressChange(3, True, "10.0.0.1")]


def test_the_local_address_wins_over_the_peer_address() -> None:
    """On a point-to-point link IFA_ADDRESS is the other end."""
    raw = message(DELADDR, attribute(ADDRESS, ipv4("10.0.0.9")), attribute(LOCAL, ipv4("10.0.0.1")))
    assert list(parse(0, raw)) == [AddressChange(0, False, "10.0.0.1")]


def test_an_ipv6_address_has_no_local_attribute() -> None:
    """The kernel sends only IFA_ADDRESS for IPv6."""
    raw = message(NEWADDR, attribute(ADDRESS, ip_address("fd77::100").packed))
    assert list(parse(1, raw)) == [AddressChange(1, True, "fd77::100")]


def test_messages_of_one_datagram_keep_their_order() -> None:
    """The order shows whether two nodes held an address at the same time."""
    raw = message(DELADDR, attribute(LOCAL, ipv4("10.0.0.1"))) + message(
        NEWADDR, attribute(LOCAL, ipv4("10.0.0.2"))
    )
    assert [change.is_up for change in parse(1, raw)] == [False, True]


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        bytes(64),
        message(NEWLINK, attribute(LOCAL, ipv4("10.0.0.1"))),
        message(NEWADDR),
        message(NEWADDR, struct.pack("=HH", 0, LOCAL)),
    ],
)
def test_other_messages_are_ignored(raw: bytes) -> None:
    """The socket also receives other messages."""
    assert list(parse(1, raw)) == []
