"""Tells an incomplete last WAL record from one that has not been replayed."""

import struct

import pytest

from watchdog.resources.postgresql.rules.timelines import segment_name
from watchdog.resources.postgresql.wal_files import is_incomplete

PAGE, SEGMENT = 1024, 4096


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
    content = bytes(start + header) + struct.pack("=I", length)
    (tmp_path / segment_name(1, 0, SEGMENT)).write_bytes(content)
    assert is_incomplete(tmp_path, 1, range(start, end - 1), SEGMENT, PAGE)
    assert not is_incomplete(tmp_path, 1, range(start, end), SEGMENT, PAGE)


def test_unreadable_wal_may_have_complete_records(tmp_path):
    assert not is_incomplete(tmp_path, 1, range(64, PAGE), SEGMENT, PAGE)
