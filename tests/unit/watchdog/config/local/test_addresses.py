"""Finds out which node this machine is."""

import struct

import pytest

from watchdog.config.local.addresses import (
    InterfaceAddress,
    _read_dump,
    broadcasts,
    find_node,
    is_local,
)
from watchdog.config.schema import NodeConfig

NODES = {
    "alpha": NodeConfig(address="10.0.0.11"),
    "beta": NodeConfig(address="fd00::12"),
    "gamma": NodeConfig(address="10.0.0.13"),
}
LOOPBACK = {"a": NodeConfig(address="127.0.0.1"), "b": NodeConfig(address="127.0.0.2")}


@pytest.mark.parametrize(
    ("machine", "name"),
    [({"127.0.0.1", "10.0.0.11"}, "alpha"), ({"::1", "fd00::12"}, "beta")],
)
def test_node_is_found_by_its_address(machine: set[str], name: str) -> None:
    """The file is the same on all nodes, so the machine's address decides."""
    assert find_node(NODES, None, frozenset(machine)) == (name, None)


def test_without_a_matching_node_the_configured_and_local_addresses_are_listed() -> None:
    """Usually an address is misspelled or not up yet; the two lists show which."""
    name, problem = find_node(NODES, None, frozenset({"127.0.0.1", "192.0.2.7", "fe80::1"}))
    assert name is None
    assert problem is not None
    assert "alpha 10.0.0.11, beta fd00::12" in problem.what
    assert "this machine has 127.0.0.1, 192.0.2.7)" in problem.what
    assert "--node NAME" in problem.hint


@pytest.mark.parametrize(
    ("nodes", "machine", "names"),
    [
        (NODES, {"10.0.0.11", "10.0.0.13"}, "alpha, gamma"),
        (LOOPBACK, {"127.0.0.1"}, "a, b"),
    ],
    ids=["two addresses", "loopback"],
)
def test_several_matches_need_a_name(
    nodes: dict[str, NodeConfig], machine: set[str], names: str
) -> None:
    """All of 127.0.0.0/8 is local, so tests on one machine must name the node."""
    name, problem = find_node(nodes, None, frozenset(machine))
    assert name is None
    assert problem is not None
    assert f"several nodes have addresses of this machine: {names}" in problem.what
    assert f"--node {names[0]}" in problem.hint


def test_an_explicit_node_name_overrides_the_address() -> None:
    """If this machine does not have the address, there is a warning."""
    machine = frozenset({"10.0.0.11", "10.0.0.13"})
    assert find_node(NODES, "gamma", machine) == ("gamma", None)
    name, problem = find_node(NODES, "beta", machine)
    assert name == "beta"
    assert problem is not None
    assert "which this machine does not have now" in problem.what


@pytest.mark.parametrize(
    ("machine", "listen", "is_accepted"),
    [
        ({"192.168.7.2"}, "0.0.0.0", True),
        ({"192.168.7.2"}, "192.168.7.2", True),
        ({"192.168.7.2"}, "192.168.7.3", False),
        ({"192.168.7.2"}, None, False),
        ({"10.0.0.11"}, "0.0.0.0", False),
    ],
    ids=["wildcard", "private address", "missing address", "no listen", "another node"],
)
def test_a_named_node_may_be_behind_nat_if_it_can_listen(
    machine: set[str], listen: str | None, is_accepted: bool
) -> None:
    name, problem = find_node(NODES, "gamma", frozenset(machine), listen)
    assert name == "gamma"
    assert problem is None if is_accepted else "behind 1:1 NAT" in problem.hint


def test_an_unknown_node_name_is_refused() -> None:
    """The message suggests the most similar name."""
    name, problem = find_node(NODES, "gama", frozenset())
    assert name is None
    assert problem is not None
    assert problem.what == "there is no node `gama` (--node)"
    assert problem.hint == "did you mean `gamma`?"


def test_loopback_is_local_only_where_there_is_one() -> None:
    """In a network namespace the loopback interface may be down."""
    assert is_local("127.0.0.3", {"127.0.0.1"})
    assert not is_local("127.0.0.3", {"10.0.0.1"})


def message(kind: int, body: bytes) -> bytes:
    """Return one netlink message."""
    size = 16 + len(body)
    return struct.pack("=IHHII", size, kind, 0, 1, 0) + body + bytes(-size % 4)


def attribute(kind: int, value: bytes) -> bytes:
    """Return one rtnetlink attribute."""
    size = 4 + len(value)
    return struct.pack("=HH", size, kind) + value + bytes(-size % 4)


IFADDRMSG = bytes(8)
V4 = attribute(1, bytes([10, 0, 0, 11])) + attribute(2, bytes([10, 0, 0, 12]))
V6 = attribute(1, bytes([0xFD, *[0] * 14, 1])) + attribute(3, b"eth0\0")
DUMP = message(20, IFADDRMSG + V4) + message(20, IFADDRMSG + V6)


def test_dump_of_the_kernel_is_read() -> None:
    """Point-to-point links have two addresses; other attributes are ignored."""
    found: list[InterfaceAddress] = []
    assert not _read_dump(DUMP, found)
    assert {text for held in found for text in (held.address, held.peer)} == {
        "10.0.0.11",
        "10.0.0.12",
        "fd00::1",
    }
    assert _read_dump(message(3, bytes(4)), found)


@pytest.mark.parametrize(
    "datagram",
    [message(2, bytes(4)), struct.pack("=IHHII", 8, 20, 0, 1, 0)],
    ids=["error", "short"],
)
def test_refusal_of_the_kernel_is_an_error(datagram: bytes) -> None:
    """It must not cause an endless loop, or look like a machine without addresses."""
    with pytest.raises(OSError, match=r"refused|impossible size"):
        _read_dump(datagram, [])


def test_attribute_of_no_length_ends_the_message() -> None:
    """With a length below its header, the parser would never advance."""
    found: list[InterfaceAddress] = []
    _read_dump(message(20, IFADDRMSG + struct.pack("=HH", 0, 1) + bytes(8)), found)
    assert found == []


def test_only_ipv4_networks_of_more_than_two_addresses_have_a_broadcast_address() -> None:
    """In the others the last address can be that of a node."""
    prefixes = {"10.0.0.1": 23, "10.1.0.0": 31, "10.2.0.1": 32, "fd00::1": 64}
    held = [InterfaceAddress(1, at, n, is_permanent=True, peer=at) for at, n in prefixes.items()]
    assert broadcasts(held) == {"10.0.1.255": "10.0.0.0/23"}
