"""Tells an incomplete last WAL record from one that has not been replayed."""

import struct

import pytest

from watchdog.resources.postgresql import monitor
from watchdog.resources.postgresql.rules.server import ReplayState, text_of
from watchdog.resources.postgresql.rules.timelines import segment_name
from watchdog.resources.postgresql.wal_files import is_full, is_incomplete

PAGE, SEGMENT = 1024, 4096


def write_record(directory, start, length):
    """Write its length, and in each further page's header how much of it remains."""
    wal = bytearray(2 * SEGMENT)
    struct.pack_into("=I", wal, start, length)
    for page in range(start - start % PAGE + PAGE, len(wal), PAGE):
        length = max(0, length - (page - start))
        struct.pack_into("=I", wal, page + 16, length)
        start = page + (24 if page % SEGMENT else 40)
    for number in (0, 1):
        (directory / segment_name(1, number, SEGMENT)).write_bytes(wal[number * SEGMENT :])


@pytest.mark.parametrize(
    ("start", "header", "length", "end"),
    [
        (64, 0, 34, 98),
        (64, 0, PAGE - 64, PAGE),
        (PAGE - 8, 0, 34, PAGE + 24 + 26),
        (PAGE, 24, 34, PAGE + 24 + 34),
        (0, 40, SEGMENT, SEGMENT + 2 * 40 + 3 * 24),
    ],
)
def test_a_record_is_incomplete_up_to_its_last_byte(tmp_path, start, header, length, end):
    write_record(tmp_path, start + header, length)
    assert is_incomplete(tmp_path, 1, range(start, end - 1), SEGMENT, PAGE)
    assert not is_incomplete(tmp_path, 1, range(start, end), SEGMENT, PAGE)


def test_complete_records_may_follow_one_that_a_crash_has_cut_short(tmp_path):
    write_record(tmp_path, 64, SEGMENT)
    with (tmp_path / segment_name(1, 0, SEGMENT)).open("r+b") as file:
        file.seek(PAGE)
        file.write(bytes(PAGE))
    assert not is_incomplete(tmp_path, 1, range(64, PAGE + 200), SEGMENT, PAGE)


def test_unreadable_wal_may_have_complete_records(tmp_path):
    assert not is_incomplete(tmp_path, 1, range(64, PAGE), SEGMENT, PAGE)


@pytest.mark.parametrize(
    ("timeline", "position", "expected"),
    [(2, 2 * SEGMENT - PAGE, True), (2, SEGMENT - PAGE, False), (1, 2 * SEGMENT - PAGE, False)],
    ids=["written", "recycled", "abandoned"],
)
def test_a_segment_is_full_if_its_last_page_is_its_own(tmp_path, timeline, position, expected):
    wal = bytearray(SEGMENT)
    struct.pack_into("=4xIQ8xQII", wal, 0, 2, SEGMENT, 7, SEGMENT, PAGE)
    struct.pack_into("=4xIQ", wal, SEGMENT - PAGE, timeline, position)
    file = tmp_path / segment_name(2, 1, SEGMENT)
    file.write_bytes(wal)
    assert is_full(file) is expected


@pytest.mark.parametrize(
    ("received", "seen", "expected"),
    [
        (SEGMENT, None, ReplayState.IDLE),
        (SEGMENT, "paused", ReplayState.PAUSED),
        (2 * SEGMENT, None, ReplayState.RUNNING),
    ],
)
def test_replay_that_only_rereads_an_incomplete_record_is_idle(tmp_path, received, seen, expected):
    (tmp_path / "pg_wal").mkdir()
    write_record(tmp_path / "pg_wal", 64, SEGMENT)
    facts = {
        **dict.fromkeys(("names", "conninfo", "apply_delay"), ""),
        **dict.fromkeys(("waits", "awaits_replay", "streaming"), False),
        "system": 7,
        "timeline": 1,
        "segment_size": SEGMENT,
        "page_size": PAGE,
        "replayed": text_of(64),
        "received": text_of(received),
        "replay": seen,
    }
    assert monitor._decode(facts, tmp_path).replay is expected
