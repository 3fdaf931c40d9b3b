"""Parsing of synthetic rtnetlink messages."""

import errno
import socket
import struct

from watchdog.shell.monitors.interfaces import Interfaces, RtnetlinkType, dump_request

UP, RUNNING = 0x1, 0x40
INTERRUPTED = 0x10


def message(kind: int, body: bytes, seq: int = 0, flags: int = 0) -> bytes:
    """One netlink message, padded. Changes that the kernel reports by itself have the number 0."""
    size = 16 + len(body)
    return struct.pack("=IHHII", size, kind, flags, seq, 0) + body + bytes(-size % 4)


def done(seq: int, code: int = 0, flags: int = 0) -> bytes:
    """The end of the dump `seq`."""
    return message(RtnetlinkType.DONE, struct.pack("=i", -code), seq, flags)


def refused(seq: int, code: int) -> bytes:
    """Return an error reply to request `seq`; code 0 is an acknowledgement."""
    return message(RtnetlinkType.ERROR, struct.pack("=i", -code) + bytes(16), seq)


def attribute(number: int, value: bytes) -> bytes:
    """One attribute, padded."""
    return struct.pack("=HH", 4 + len(value), number) + value + bytes(-len(value) % 4)


def link(index: int, flags: int, kind: int = RtnetlinkType.NEW_LINK, family: int = 0) -> bytes:
    """Interface `index`, called eth<index>."""
    head = struct.pack("=BxHiII", family, 1, index, flags, 0)
    return message(kind, head + attribute(3, f"eth{index}\0".encode()))


def address(
    index: int, text: str, kind: int = RtnetlinkType.NEW_ADDRESS, prefix: int = 24, flags: int = 0
) -> bytes:
    """`text` on interface `index`."""
    family = socket.AF_INET6 if ":" in text else socket.AF_INET
    head = struct.pack("=BBBBI", family, prefix, flags, 0, index)
    return message(kind, head + attribute(1, socket.inet_pton(family, text)))


def test_an_address_on_a_running_interface_is_usable() -> None:
    """The normal case: both families, several messages in one datagram."""
    interfaces = Interfaces()
    interfaces.feed(link(2, UP | RUNNING) + address(2, "10.0.0.11") + address(2, "fd00::11"))
    assert interfaces.check_address("10.0.0.11") == (True, "eth2 has 10.0.0.11 and is up")
    assert interfaces.check_address("fd00::11")[0]


def test_a_lost_carrier_makes_it_unusable_until_it_is_back() -> None:
    """A pulled cable leaves the interface up, but not running."""
    interfaces = Interfaces()
    interfaces.feed(link(2, UP | RUNNING) + address(2, "10.0.0.11"))
    interfaces.feed(link(2, UP))
    assert interfaces.check_address("10.0.0.11") == (False, "eth2 is down or has no carrier")
    interfaces.feed(link(2, UP | RUNNING))
    assert interfaces.check_address("10.0.0.11")[0]


def test_a_removed_address_or_interface_makes_it_unusable() -> None:
    """For example by `ip addr del`, or because a card was removed."""
    interfaces = Interfaces()
    interfaces.feed(link(2, UP | RUNNING) + address(2, "10.0.0.11"))
    interfaces.feed(address(2, "10.0.0.11", RtnetlinkType.DELETE_ADDRESS))
    assert interfaces.check_address("10.0.0.11") == (
        False,
        "no interface has the address 10.0.0.11",
    )
    interfaces.feed(address(2, "10.0.0.11"))
    interfaces.feed(link(2, 0, RtnetlinkType.DELETE_LINK))
    assert not interfaces.check_address("10.0.0.11")[0]


def test_an_address_whose_prefix_length_is_changed_stays() -> None:
    """It is there twice after `ip addr add 10.0.0.11/16`, until `ip addr del 10.0.0.11/24`."""
    interfaces = Interfaces()
    interfaces.feed(link(2, UP | RUNNING) + address(2, "10.0.0.11"))
    interfaces.feed(address(2, "10.0.0.11", prefix=16))
    interfaces.feed(address(2, "10.0.0.11", RtnetlinkType.DELETE_ADDRESS))
    assert interfaces.check_address("10.0.0.11")[0]
    assert interfaces.has(2, "10.0.0.11")
    interfaces.feed(address(2, "10.0.0.11", RtnetlinkType.DELETE_ADDRESS, prefix=16))
    assert not interfaces.check_address("10.0.0.11")[0]


def test_a_duplicate_address_is_unusable_until_the_conflict_is_resolved() -> None:
    """The kernel keeps it on the interface as `dadfailed`, and does not use it."""
    interfaces = Interfaces()
    interfaces.feed(link(2, UP | RUNNING) + address(2, "fd00::11"))
    interfaces.feed(address(2, "fd00::11", flags=0x08))
    why = "another machine has the address fd00::11, too (dadfailed)"
    assert interfaces.check_address("fd00::11") == (False, why)
    interfaces.feed(address(2, "fd00::11"))
    assert interfaces.check_address("fd00::11")[0]


def test_the_local_end_of_a_point_to_point_link_is_the_address() -> None:
    """There, IFA_ADDRESS is the address of the other end."""
    head = struct.pack("=BBBBI", socket.AF_INET, 32, 0, 0, 5)
    both = attribute(1, bytes([10, 0, 0, 12])) + attribute(2, bytes([10, 0, 0, 11]))
    interfaces = Interfaces()
    interfaces.feed(link(5, UP | RUNNING) + message(RtnetlinkType.NEW_ADDRESS, head + both))
    assert interfaces.check_address("10.0.0.11")[0]
    assert not interfaces.check_address("10.0.0.12")[0]


def test_a_bridge_ports_message_does_not_count_as_the_interfaces() -> None:
    """The kernel's bridge code sends messages of its own family with the same index."""
    interfaces = Interfaces()
    interfaces.feed(link(2, UP | RUNNING) + address(2, "10.0.0.11"))
    interfaces.feed(link(2, 0, family=socket.AF_BRIDGE))
    interfaces.feed(link(2, 0, RtnetlinkType.DELETE_LINK, family=socket.AF_BRIDGE))
    assert interfaces.check_address("10.0.0.11")[0]


def test_unknown_and_truncated_messages_are_skipped() -> None:
    """A newer kernel may send more than we know."""
    interfaces = Interfaces()
    interfaces.feed(message(99, b"news") + link(2, UP | RUNNING) + address(2, "10.0.0.11"))
    interfaces.feed(b"\1\2\3")
    interfaces.feed(bytes(64))
    for kind in RtnetlinkType:
        interfaces.feed(message(kind, b"") + message(kind, b"\0\0\0"))
    assert interfaces.check_address("10.0.0.11")[0]


def test_the_state_is_complete_after_the_link_and_address_dumps() -> None:
    """The two lists are requested one after the other, each with its own number."""
    interfaces = Interfaces()
    assert interfaces.next_request() == dump_request(RtnetlinkType.GET_LINK, 1)
    interfaces.feed(done(1))
    assert (interfaces.done, interfaces.is_complete) == (1, False)
    assert interfaces.next_request() == dump_request(RtnetlinkType.GET_ADDRESS, 2)
    interfaces.feed(done(2))
    interfaces.feed(done(2) + done(3) + refused(3, errno.EBUSY))
    assert (interfaces.done, interfaces.is_complete, interfaces.has_failed) == (2, True, False)
    size, kind, flags, seq = struct.unpack_from("=IHHI", dump_request(RtnetlinkType.GET_ADDRESS, 2))
    assert (size, kind, flags, seq) == (32, RtnetlinkType.GET_ADDRESS, 0x301, 2)


def test_the_end_of_another_dump_does_not_count() -> None:
    """Otherwise the end of an old list could stand for links that were never listed."""
    interfaces = Interfaces()
    interfaces.feed(done(0) + done(2) + done(7) + refused(2, errno.EBUSY))
    assert (interfaces.done, interfaces.has_failed) == (0, False)
    interfaces.feed(done(1) + done(1))
    assert (interfaces.done, interfaces.has_failed) == (1, False)


def test_a_refused_or_interrupted_dump_never_completes_the_state() -> None:
    """Missing entries would look like deleted interfaces."""
    torn = message(RtnetlinkType.NEW_LINK, link(2, UP)[16:], 1, INTERRUPTED)
    faults = (
        refused(1, errno.EBUSY),
        done(1, errno.ENOBUFS),
        done(1, flags=INTERRUPTED),
        torn,
    )
    for fault in faults:
        interfaces = Interfaces()
        interfaces.feed(fault + done(1) + done(2))
        assert (interfaces.has_failed, interfaces.is_complete) == (True, False)


def test_an_acknowledgement_is_not_a_failure() -> None:
    """It is an NLMSG_ERROR with the code 0. A message that is too short is no failure either."""
    interfaces = Interfaces()
    interfaces.feed(refused(1, 0) + message(RtnetlinkType.ERROR, b"", 1))
    assert not interfaces.has_failed


def test_every_hardware_address_of_the_machine_is_known() -> None:
    """A bond port has both the bond's MAC address and its own permanent one."""
    shared, own, tunnel = bytes(range(1, 7)), bytes(range(7, 13)), b"\x0a\0\0\x01"

    def port(index: int, *more: bytes, kind: int = RtnetlinkType.NEW_LINK) -> bytes:
        head = struct.pack("=BxHiII", 0, 1, index, UP, 0)
        return message(kind, head + b"".join(more))

    interfaces = Interfaces()
    interfaces.feed(port(1, attribute(1, bytes(6))) + port(4, attribute(1, tunnel)))
    interfaces.feed(port(2, attribute(1, shared), attribute(54, own)))
    interfaces.feed(port(3, attribute(1, shared)))
    interfaces.feed(
        port(2)
    )  # a wireless event contains no address, and must not remove the known one
    assert interfaces.macs == {shared, own}
    interfaces.feed(port(2, kind=RtnetlinkType.DELETE_LINK))
    assert interfaces.macs == {shared}
