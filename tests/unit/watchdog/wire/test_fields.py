"""Every kind of field accepts exactly the values within its limits.

The elements of a long payload are counted before anything is built from it.
"""

from collections.abc import Callable
from typing import Final

import msgpack
import pytest

from tests.wire.samples import INC, SENT, TENURE
from watchdog.wire import fields
from watchdog.wire.fields import DEPTH_MAX, ELEMENTS_MAX, check_limits


def nested(depth: int) -> bytes:
    """Arrays of one item, nested this deep, with nil inside."""
    return b"\x91" * depth + b"\xc0"


def test_depth_counts_open_containers() -> None:
    """The deepest of our messages has four levels."""
    check_limits(nested(DEPTH_MAX))
    with pytest.raises(ValueError, match="deeper than 8"):
        check_limits(nested(DEPTH_MAX + 1))


def test_containers_side_by_side_are_not_deep() -> None:
    """A closed container no longer counts."""
    check_limits(msgpack.packb([[[i]] for i in range(100)]))


def test_elements_count_containers_keys_and_values() -> None:
    """A map of n pairs has 2n + 1 elements."""
    pairs = dict.fromkeys(range((ELEMENTS_MAX - 1) // 2))
    check_limits(msgpack.packb([pairs]))
    with pytest.raises(ValueError, match="more than 1024 elements"):
        check_limits(msgpack.packb([pairs, 1, 2]))


@pytest.mark.parametrize(
    "value",
    [
        *(0, 127, 128, 2**16, 2**32, 2**63, -1, -32, -33, -(2**15), -(2**31), -(2**63)),
        *(None, True, False, 1.5),
        *("", "x" * 31, "x" * 32, "x" * 256, "x" * 70_000),
        *(b"", b"x" * 255, b"x" * 256, b"x" * 70_000),
        *([], [1] * 15, [1] * 16, {}, {1: 2}, dict.fromkeys(range(16))),
        *(msgpack.ExtType(5, bytes(size)) for size in (0, 1, 2, 3, 4, 8, 16, 300, 70_000)),
    ],
    ids=lambda value: f"{type(value).__name__}-{str(value)[:12]}",
)
def test_every_token_is_measured_to_its_end(value: object) -> None:
    """With a wrong size, data would count as elements. Here exactly 1023 fit."""
    packed = msgpack.packb(value)
    inside = 0
    if isinstance(value, list | dict):
        inside = len(value) * (2 if isinstance(value, dict) else 1)
    fill = ELEMENTS_MAX - 2 - inside
    head = b"\xdc" + (1 + fill).to_bytes(2, "big")
    check_limits(head + packed + b"\xc0" * fill)
    longer = b"\xdc" + (2 + fill).to_bytes(2, "big")
    with pytest.raises(ValueError, match="elements"):
        check_limits(longer + packed + b"\xc0" * (fill + 1))


def test_float32_is_measured() -> None:
    """Msgpack for Python writes it only on request."""
    single = msgpack.packb(1.5, use_single_float=True)
    check_limits(b"\xdc\x03\xff" + single + b"\xc0" * (ELEMENTS_MAX - 2))


def test_the_limit_check_stops_at_the_end_of_the_data_despite_a_huge_count() -> None:
    """A count of four billion in five bytes ends where the bytes end."""
    for head in (b"\xdd\xff\xff\xff\xff", b"\xdf\xff\xff\xff\xff", b"\xc6\xff\xff\xff\xff"):
        check_limits(head)


@pytest.mark.parametrize("payload", [b"", b"\xc1", b"\x93\xc0\xc1", b"\xdc", b"\xc7\x05"])
def test_bytes_that_are_no_msgpack_are_left_to_the_parser(payload: bytes) -> None:
    """The parser has the better error text, and nothing large comes before it."""
    check_limits(payload)


BAD_NAMES: Final = ("", "A", "-a", "_a", ".a", "a b", "a/b", "a\n", "ä", "a" * 64, b"a", 1, None)
BAD_INTS: Final = (-1, True, False, 1.0, "1", None, (1,))


@pytest.mark.parametrize(
    ("read", "value"),
    [
        (fields.read_u64, 0),
        (fields.read_u64, 2**64 - 1),
        (fields.read_ms, 0),
        (fields.read_ms, 86_400_000),
        (fields.read_flag, True),
        (fields.read_flag, False),
        (fields.read_name, "a"),
        (fields.read_name, "0"),
        (fields.read_name, "n1.rack-2_b"),
        (fields.read_name, "a" * 63),
        (fields.read_text, ""),
        (fields.read_text, "€" * 256),
        (fields.read_inc, INC),
        (fields.read_digest, bytes(32)),
        (fields.read_mark, b"x"),
        (fields.read_mark, bytes(32)),
        (fields.read_tenure, TENURE),
        (fields.read_instant, SENT),
        (fields.read_instant, (0, 2**63 - 1)),
    ],
)
def test_a_value_within_its_bound_is_taken_unchanged(
    read: Callable[[object], object], value: object
) -> None:
    """docs/internals/protocol.md has the limits."""
    assert read(value) == value


@pytest.mark.parametrize(
    ("read", "values"),
    [
        (fields.read_u64, (*BAD_INTS, 2**64)),
        (fields.read_ms, (*BAD_INTS, 86_400_001)),
        (fields.read_flag, (0, 1, None, "true", ())),
        (fields.read_name, BAD_NAMES),
        (fields.read_text, ("x" * 257, b"x", 1, None, ())),
        (fields.read_inc, (b"", INC[1:], INC + b"x", "x" * 16, None, 1)),
        (fields.read_digest, (b"", bytes(31), bytes(33), "x" * 32, None)),
        (fields.read_mark, (b"", bytes(33), "x", None)),
        (fields.read_tenure, (None, (), TENURE[:2], (*TENURE, 1), "abc", {}, ("A", INC, 1))),
        (fields.read_tenure, (("a", INC[1:], 1), ("a", INC, -1), ("a", INC, True))),
        (fields.read_instant, (None, (), (1,), (1, 2, 3), "ab", (True, 1), (1, True))),
        (fields.read_instant, ((-1, 0), (0, -1), (2**63, 0), (0, 2**63), (1.0, 1))),
    ],
)
def test_a_value_beyond_its_bound_is_refused(
    read: Callable[[object], object], values: tuple[object, ...]
) -> None:
    """Nothing is converted: a bool is no int, and bytes are no text."""
    for value in values:
        with pytest.raises(ValueError, match=r".+"):
            read(value)


def test_nil_is_accepted_only_in_optional_fields() -> None:
    """`leader` may be nil; the node of a tenure may not."""
    kind = fields.maybe(fields.NAME)
    assert (kind.read(None), kind.read("a"), kind.word) == (None, "a", "name, nil")
    with pytest.raises(ValueError, match="a name"):
        kind.read("")


def test_an_array_is_bounded_and_its_items_are_read() -> None:
    """ITEMS_MAX limits what one HELLO makes every receiver store."""
    kind = fields.many(fields.NAME)
    full = ("a",) * fields.ITEMS_MAX
    assert (kind.read(()), kind.read(full), kind.word) == ((), full, "array of name")
    refused: tuple[object, ...] = ((*full, "a"), ("a", "B"), ("a", 1), None, "abc", {})
    for bad in refused:
        with pytest.raises(ValueError, match=r"array of at most 16|a name"):
            kind.read(bad)


def test_a_pair_field_validates_both_elements() -> None:
    """For example (part, digest) of the configuration."""
    kind = fields.pair(fields.NAME, fields.MARK)
    assert (kind.read(("a", b"x")), kind.word) == (("a", b"x"), "[name, mark]")
    refused: tuple[object, ...] = (("a",), ("a", b"x", 1), (b"x", "a"), None, "ab")
    for bad in refused:
        with pytest.raises(ValueError, match=r"a pair|a name|1 to 32 bytes"):
            kind.read(bad)


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ("x" * 10**6, "str of length 1000000"),
        (b"ab", "bytes of length 2"),
        ((1, 2), "tuple of length 2"),
        ({}, "dict of length 0"),
        (-5, "-5"),
        (True, "True"),
        (1.5, "1.5"),
        (None, "None"),
        (object(), "object"),
    ],
)
def test_a_refused_value_is_described_briefly(value: object, words: str) -> None:
    """A peer must not be able to fill the log with a value."""
    assert fields.describe(value) == words


@pytest.mark.parametrize("zone", ["eth0", "$(id)", '"\nport = 1'])
def test_the_address_of_a_member_has_no_zone(zone: str) -> None:
    assert fields.read_members((("alpha", "fd00::1", 9000, 1, False, False),))
    with pytest.raises(ValueError, match="IP address"):
        fields.read_members((("alpha", f"fd00::1%{zone}", 9000, 1, False, False),))
