"""Attributes are written in the kernel's format, and read strictly.

Each expression has the same bytes as nft sends for it.

Batches: their first and last message, their numbers, and the kernel's answers.
"""

import errno
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.unit.watchdog.guardian.network.captured_rules import RULES
from watchdog.guardian.network import nft_codec
from watchdog.system import netlink


def test_numbers_are_in_network_order_and_values_padded() -> None:
    """linux/netlink.h: length without padding, kind, value, padding to four."""
    assert nft_codec.u32(3, 1).hex() == "0800030000000001"
    assert nft_codec.s32(2, -300).hex() == "08000200fffffed4"
    assert nft_codec.u64(4, 900).hex() == "0c0004000000000000000384"
    assert nft_codec.text(1, "x").hex() == "0600010078000000"
    assert nft_codec.nest(3, nft_codec.u32(1, 7)).hex() == "0c0003800800010000000007"


@given(st.lists(st.tuples(st.integers(1, 100), st.binary(max_size=40)), max_size=8))
def test_written_attributes_can_be_parsed(found: list[tuple[int, bytes]]) -> None:
    """In order, without the flag of a nest."""
    data = b"".join(nft_codec.raw(kind, value) for kind, value in found)
    assert nft_codec.parse(data) == found
    assert nft_codec.parse(nft_codec.nest(5, data)) == [(5, data)]


@pytest.mark.parametrize("data", ["0300010000", "ffff010000000000", "08", "080001000000"])
def test_a_length_that_does_not_fit_is_an_error(data: str) -> None:
    """Otherwise a cut list would look like a complete one."""
    with pytest.raises(ValueError, match="attribute"):
        nft_codec.parse(bytes.fromhex(data))


@given(st.binary(max_size=64))
def test_any_bytes_are_read_or_refused(data: bytes) -> None:
    """The only error is ValueError, and every loop ends."""
    try:
        found = nft_codec.parse(data)
    except ValueError:
        return
    assert sum(4 + len(value) for _, value in found) <= len(data)


def test_values_are_checked() -> None:
    """One of a kind, a number of four or eight bytes, a text with an end."""
    assert nft_codec.only([(1, b"a"), (2, b"b")], 2) == b"b"
    for found in ([(1, b"a")], [(2, b"a"), (2, b"b")]):
        with pytest.raises(ValueError, match="not one"):
            nft_codec.only(found, 2)
    assert nft_codec.number(b"\0\0\1\0") == 256
    assert nft_codec.number(b"\0" * 7 + b"\1") == 1
    with pytest.raises(ValueError, match="3 bytes"):
        nft_codec.number(b"abc")
    assert nft_codec.name(b"lease\0") == "lease"
    for value in (b"", b"lease"):
        with pytest.raises(ValueError, match="without an end"):
            nft_codec.name(value)


VIP = bytes((10, 8, 0, 100))


def expressions_of(words: str) -> bytes:
    """The bytes of the expressions of a recorded rule."""
    body = bytes.fromhex(RULES[words])[4:]
    return nft_codec.only(nft_codec.parse(body), 4)


def parts(data: bytes) -> list[tuple[str, list[tuple[int, bytes]]]]:
    """Name and attributes of each expression, without the number of a set."""
    found = []
    for _, expression in nft_codec.parse(data):
        name, attributes = (value for _, value in nft_codec.parse(expression))
        kept = [a for a in nft_codec.parse(attributes) if (name, a[0]) != (b"lookup\0", 4)]
        found.append((nft_codec.name(name), kept))
    return found


def test_every_kind_of_expression_is_as_nft_sends_it() -> None:
    """One rule contains all kinds."""
    ours = (
        nft_codec.meta(nft_codec.META_NFPROTO, b"\x02")
        + nft_codec.payload(nft_codec.NETWORK, 16, VIP)
        + nft_codec.is_to_this_machine()
        + nft_codec.unless_in("lease")
        + nft_codec.drop()
    )
    caught = expressions_of("inet prerouting ip daddr 10.8.0.100 fib daddr type local")
    assert parts(ours) == parts(caught)
    names = " ".join(name for name, _ in parts(ours))
    assert names == "meta cmp payload cmp fib cmp meta bitwise lookup immediate"


def test_a_lookup_is_inverted_and_its_key_depends_on_nothing() -> None:
    """All bits of the packet's mark are cleared, so the key is always ZERO."""
    expressions = dict(parts(nft_codec.unless_in("lease")))
    assert (5, (1).to_bytes(4, "big")) in expressions["lookup"]
    assert expressions["bitwise"][-2:] == [
        (4, nft_codec.value(nft_codec.ZERO)),
        (5, nft_codec.value(nft_codec.ZERO)),
    ]


ONE = nft_codec.NftRequest(nft_codec.DELTABLE, 0, nft_codec.INET, nft_codec.text(1, "x"))
TWO = nft_codec.NftRequest(
    nft_codec.NEWTABLE, nft_codec.NLM_F_CREATE, nft_codec.ARP, nft_codec.text(1, "y")
)


def outcome(seq: int, code: int) -> bytes:
    """The kernel's answer about one message."""
    body = struct.pack("=i", -code) + bytes(16)
    return netlink.request(netlink.NLMSG_ERROR, 0, seq, body)


def test_a_batch_is_framed_and_numbered_and_only_its_last_is_acknowledged() -> None:
    """linux/netfilter/nfnetlink.h: BEGIN and END name the subsystem in network order."""
    begin, one, two, end = netlink.messages(nft_codec.batch([ONE, TWO]))
    assert (begin.kind, begin.flags, begin.seq, begin.body.hex()) == (0x10, 1, 0, "0000000a")
    assert (one.kind, one.flags, one.seq) == (0xA02, 1, 1)
    assert one.body.hex() == "01000000" + "0600010078000000"
    assert (two.kind, two.flags, two.seq) == (0xA00, 0x405, 2)
    assert two.body[:4].hex() == "03000000"
    assert (end.kind, end.flags, end.seq, end.body.hex()) == (0x11, 1, 3, "0000000a")


def test_batch_errors_carry_the_sequence_number_of_their_message() -> None:
    """They name the message that failed, and its error."""
    data = outcome(1, errno.ENOENT) + outcome(2, 0)
    assert nft_codec.outcome(data) == [(1, errno.ENOENT), (2, 0)]


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"abc",
        netlink.request(netlink.NLMSG_ERROR, 0, 1, b"ab"),
        netlink.request(0xA00, 0, 1, bytes(16)),
        struct.pack("=IHHII", 9999, 2, 0, 1, 0),
    ],
)
def test_an_invalid_outcome_is_an_error(data: bytes) -> None:
    """It must never count as success."""
    with pytest.raises(ValueError, match=r"nf_tables|netlink"):
        nft_codec.outcome(data)


def test_query_replies_are_collected_until_the_final_message() -> None:
    """A list ends with DONE, a single answer with an acknowledgement."""
    thing = netlink.request(0xA00, 0, 7, b"\x01\0\0\0" + nft_codec.text(1, "x"))
    expected = nft_codec.NftReply(nft_codec.NEWTABLE, nft_codec.INET, nft_codec.text(1, "x"))
    assert nft_codec.answers(thing, 7) == ([expected], False)
    done = netlink.request(netlink.NLMSG_DONE, 0, 7, bytes(4))
    assert nft_codec.answers(thing + thing + done, 7) == ([expected] * 2, True)
    assert nft_codec.answers(outcome(7, 0), 7) == ([], True)
    with pytest.raises(FileNotFoundError):
        nft_codec.answers(outcome(7, errno.ENOENT), 7)


def test_a_list_that_fails_midway_is_not_complete() -> None:
    done = netlink.request(netlink.NLMSG_DONE, 0, 7, netlink.ERROR.pack(-errno.ENOMEM))
    with pytest.raises(OSError, match=rf"Errno {errno.ENOMEM}"):
        nft_codec.answers(done, 7)


@pytest.mark.parametrize(
    "data",
    [
        netlink.request(0xA00, 0, 8, bytes(4)),
        netlink.request(0xA00, 0, 7, b"ab"),
        netlink.request(0x300, 0, 7, bytes(4)),
        b"",
    ],
)
def test_an_invalid_answer_is_an_error(data: bytes) -> None:
    """Another number, another subsystem, no family."""
    with pytest.raises(ValueError, match="nf_tables"):
        nft_codec.answers(data, 7)


def test_an_interrupted_dump_is_detected() -> None:
    """The caller asks again then."""
    whole = netlink.request(0xA00, 0, 7, bytes(4))
    torn = netlink.request(0xA00, netlink.NLM_F_DUMP_INTR, 7, bytes(4))
    assert not nft_codec.was_torn(whole)
    assert nft_codec.was_torn(whole + torn)
