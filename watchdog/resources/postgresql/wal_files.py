"""Finds out from the files in `pg_wal` how far a server has written, without its help.

Each WAL page begins with its own position (`XLogPageHeaderData`). A page that has not been written
yet has zeros there, or in a recycled segment an earlier position. Pages are written in order, so a
binary search finds the last one. `pg_waldump` would have to read every record instead.

All functions but `read` and `is_incomplete` raise OSError.
"""

import os
import re
import struct
import sys
from bisect import bisect_left
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.control_data import FILE_HEAD, PAGE_HEAD
from watchdog.resources.postgresql.rules.server import WalExtent
from watchdog.resources.postgresql.rules.timelines import segment_name, segment_number

HEADER: Final = struct.Struct("@8xQ4xQII")
"""The position of a page. A segment's first page also has the system identifier, the segment size
and the page size."""
LENGTH_SIZE: Final = 4
"""A record begins with its length, which never spans two pages."""
REMAINDER_AT: Final = 16
"""The offset of `xlp_rem_len`: how much is left of a record that began on an earlier page."""
_name: Final = re.compile(r"[0-9A-F]{24}")


class Segment(NamedTuple):
    file: Path
    begin: int
    system: int
    size: int
    page_size: int

    @property
    def timeline(self) -> int:
        return int(self.file.name[:8], 16)

    def lacks(self, position: int) -> bool:
        """Return True if the page with this position has not been written."""
        page = position - position % self.page_size
        return _header(self.file, page - self.begin)[0] != page

    def last_page(self) -> int:
        pages = range(self.begin, self.begin + self.size, self.page_size)
        return pages[bisect_left(pages, True, lo=1, key=self.lacks) - 1]


def _header(file: Path, offset: int) -> tuple[int, ...]:
    with file.open("rb", buffering=0) as opened:
        content = os.pread(opened.fileno(), HEADER.size, offset)
    return HEADER.unpack(content.ljust(HEADER.size, b"\0"))


def _segment(file: Path) -> Segment | None:
    """Return None if the segment is only reserved for future WAL."""
    one = Segment(file, *_header(file, 0))
    is_valid = 0 < one.page_size <= one.size
    return one if is_valid and one.begin == segment_number(file.name, one.size) * one.size else None


def is_full(file: Path) -> bool:
    """Return True if the last page of a segment has been begun."""
    one = _segment(file)
    return one is not None and not one.lacks(one.begin + one.size - 1)


def _names(directory: Path) -> list[str]:
    return sorted(filter(_name.fullmatch, os.listdir(directory)))  # noqa: PTH208 thousands of names


def read(directory: Path, timeline: int, position: int, length: int, size: int) -> bytes:
    """Return bytes of one segment; nothing if that fails. A promotion may have renamed the file."""
    name = segment_name(timeline, position // size, size)
    for file in (name, f"{name}.partial", segment_name(timeline + 1, position // size, size)):
        with suppress(OSError), (directory / file).open("rb", buffering=0) as opened:
            return os.pread(opened.fileno(), length, position % size)
    return b""


def is_incomplete(directory: Path, timeline: int, span: range, size: int, page_size: int) -> bool:
    """Return True if `span`, which follows a record, is shown to end within the next one.

    The last page must still continue it: after a crash, new records replace its missing part.
    """

    def length_at(at: int) -> int:
        return int.from_bytes(read(directory, timeline, at, LENGTH_SIZE, size), sys.byteorder)

    def header_size(at: int) -> int:
        return 0 if at % page_size else PAGE_HEAD if at % size else FILE_HEAD

    position = span.start + header_size(span.start)
    length = length_at(position)
    last_page = (span.stop - PAGE_HEAD) // page_size * page_size
    while length and position < span.stop:
        if position == last_page and length_at(position + REMAINDER_AT) != length:
            return False
        position += header_size(position)
        part = min(length, page_size - position % page_size)
        position, length = position + part, length - part
    return length > 0 or position > span.stop


def last_segment(directory: Path) -> Segment | None:
    """Return the last written segment of the newest timeline; None if there is none."""
    names = _names(directory)
    newest = [name for name in names if name[:8] == names[-1][:8]]
    used = bisect_left(newest, True, key=lambda name: _segment(directory / name) is None)
    return _segment(directory / newest[used - 1]) if used else None


def written_end(directory: Path) -> WalExtent | None:
    """Return where the last written page of the newest timeline begins; None if there is none."""
    if (last := last_segment(directory)) is None:
        return None
    return WalExtent(last.system, last.timeline, last.last_page())


def has_reached(directory: Path, timeline: int, position: int) -> bool:
    """Return True if the page at `position` or a later one is written, or a later timeline.

    Before the answer is no, all files are read, because a restore may have mixed old and new ones.
    """
    with suppress(FileNotFoundError):
        last = last_segment(directory)
        if last and (not last.lacks(max(position, last.begin)) or last.last_page() >= position):
            return True
    for name in reversed(_names(directory)):
        with suppress(FileNotFoundError):  # it has just been recycled
            one = _segment(directory / name)
            if one and (int(name[:8], 16) > timeline or not one.lacks(max(position, one.begin))):
                return True
    return False
