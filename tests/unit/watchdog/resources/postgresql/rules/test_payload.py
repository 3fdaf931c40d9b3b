"""The payload that keepers exchange in heartbeats."""

import pytest

from watchdog.resources.postgresql.rules.choice import Candidate
from watchdog.resources.postgresql.rules.payload import (
    DetachedState,
    KeeperPayload,
    WalPosition,
    read,
    write,
)
from watchdog.resources.postgresql.rules.record import PrimaryRecord

LINE = PrimaryRecord(1_797_000_000_123, 7_300_000_000_000_000_001, 3, "alpha")


@pytest.mark.parametrize(
    "answered",
    [
        None,
        DetachedState(1_797_000_000_125, None),
        DetachedState(1_797_000_000_125, Candidate("beta", 7, 3, 0x16B374D848)),
        DetachedState(1_797_000_000_125, Candidate("beta", 7, 4, 9, is_fork=True)),
        DetachedState(1_797_000_000_125, Candidate("beta", 7, 4, 9, was_there=False)),
    ],
)
@pytest.mark.parametrize(
    "place", [None, WalPosition(3, 0x16B374D848), WalPosition(3, 0x16B374D8C0, is_final=True)]
)
def test_a_payload_survives_a_round_trip(
    answered: DetachedState | None, place: WalPosition | None
) -> None:
    """Even if a later version appends fields."""
    text = write(KeeperPayload(LINE, answered, place))
    assert read(text, "beta") == KeeperPayload(LINE, answered, place)
    assert read(f"{text} and more", "beta") == KeeperPayload(LINE, answered, place)


def test_the_position_of_the_primary_is_read_with_and_without_other_parts() -> None:
    """It comes with every beat of a primary."""
    for note in (
        KeeperPayload(LINE, reached=9),
        KeeperPayload(LINE, is_manual=True),
        KeeperPayload(LINE, DetachedState(5, None), WalPosition(3, 7), 2**40),
    ):
        assert read(write(note), "beta") == note


def test_the_longest_payload_fits_into_a_heartbeat() -> None:
    """A text has at most 256 characters there."""
    big = 2**64 - 1
    line = PrimaryRecord(2**63 - 1, big, 2**32 - 1, "n" * 63)
    answer = Candidate("b", big, 2**32 - 1, big, is_fork=True)
    place = WalPosition(2**32 - 1, big, is_final=True)
    assert len(write(KeeperPayload(line, DetachedState(2**63 - 1, answer), place, big))) <= 256


@pytest.mark.parametrize("text", ["", "2 1 7 3 alpha", "1 1 7 x alpha", "1 1 7 3", "1 1 7 3 A/b"])
def test_an_invalid_payload_has_no_primary_record(text: str) -> None:
    """A member without a keeper sends an empty payload."""
    assert read(text, "beta") is None
