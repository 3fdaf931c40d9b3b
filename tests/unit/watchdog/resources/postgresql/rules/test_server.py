"""Positions in the WAL.

The primary record.
"""

import pytest

from watchdog.resources.postgresql.rules.server import (
    PrimaryRecord,
    ServerRole,
    ServerState,
    conflict,
    describe_record,
    is_same,
    newest,
    position_of,
    record_of,
    text_of,
)

RECORD = PrimaryRecord(9, 7, 3, "alpha")


def test_only_a_primary_has_a_record() -> None:
    """A standby writes nothing of its own."""
    assert record_of(ServerState(ServerRole.PRIMARY, "", 7, 3), "a", 9) == PrimaryRecord(
        9, 7, 3, "a"
    )
    assert record_of(ServerState(ServerRole.STANDBY, "", 7, 3), "a", 9) is None


def test_the_record_of_the_last_election_is_the_newest() -> None:
    """The same server claims its record again in each epoch."""
    later = RECORD._replace(epoch=10)
    assert newest(None, later, RECORD) == later
    assert newest(None) is None
    assert is_same(RECORD, later)
    assert not is_same(RECORD, None)


@pytest.mark.parametrize(
    ("known", "why"),
    [
        (None, None),
        (RECORD._replace(epoch=8), None),
        (PrimaryRecord(8, 7, 2, "beta"), None),
        (PrimaryRecord(8, 7, 4, "beta"), "an old primary"),
        (PrimaryRecord(8, 7, 3, "beta"), "beta has written on the same timeline 3"),
        (PrimaryRecord(8, 8, 3, "alpha"), "another database cluster"),
    ],
)
def test_a_server_with_older_or_foreign_data_conflicts_with_the_record(
    known: PrimaryRecord | None, why: str | None
) -> None:
    """`known` is the newest record that any keeper has stored."""
    found = conflict(RECORD, known)
    assert (found is None) if why is None else (why in found)


def test_a_record_has_a_description_for_the_log() -> None:
    """They say who wrote last."""
    assert describe_record(RECORD) == "alpha, timeline 3, epoch 9"
    assert describe_record(None) == ""


@pytest.mark.parametrize(
    ("text", "position"), [("0/0", 0), ("0/3000148", 0x3000148), ("16/B374D848", 0x16B374D848)]
)
def test_a_position_is_a_number_of_bytes(text: str, position: int) -> None:
    """So positions can be compared and subtracted."""
    assert position_of(text) == position
    assert text_of(position) == text


@pytest.mark.parametrize("text", ["", "12", "x/y"])
def test_a_malformed_lsn_is_refused(text: str) -> None:
    """An empty value must not count as the beginning."""
    with pytest.raises(ValueError, match=r"position|invalid literal"):
        position_of(text)
