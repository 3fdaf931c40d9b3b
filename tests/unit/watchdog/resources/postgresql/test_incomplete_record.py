"""Tells an incomplete last WAL record from one that has not been replayed."""

import struct

import pytest

from watchdog.resources.postgresql.rules.timelines import segment_name
from watchdog.resources.postgresql.wal_files import is_incomplete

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
