"""The ring buffer of the exit tracepoint: real events, and one across the end of the buffer."""

import mmap
import os
import struct
from pathlib import Path

import pytest

from harness.process_lab import sleeper, title
from lifecheck.processes.accelerators import PAGES, PerfRingBuffer
from tests.support import readable
from watchdog.guardian.programs.privileged import open_exit_tracepoint

SIZE = PAGES * mmap.PAGESIZE
SAMPLE = struct.pack("=IHHII", 9, 0, 16, 77, 77)
LOST = struct.pack("=IHHQQ", 2, 0, 24, 1, 1)


def ring(path: Path, records: bytes, at: int) -> PerfRingBuffer:
    """A buffer whose records begin at `at`, in a file instead of the kernel."""
    data = bytearray(SIZE)
    for offset, byte in enumerate(records):
        data[(at + offset) % SIZE] = byte
    head = bytearray(mmap.PAGESIZE)
    struct.pack_into("=QQ", head, 1024, at + len(records), at)
    path.write_bytes(head + data)
    fd = os.open(path, os.O_RDWR)
    try:
        return PerfRingBuffer(fd)
    finally:
        os.close(fd)


@pytest.mark.parametrize("at", [0, SIZE - 8, SIZE - 16, 5 * SIZE - 4])
def test_a_record_may_wrap_around_the_end_of_the_ring(at: int, tmp_path: Path) -> None:
    """The rest is at the beginning. Other kinds of records are skipped."""
    made = ring(tmp_path / "ring", SAMPLE + LOST + SAMPLE, at)
    assert made.drain() == [77, 77]
    assert made.drain() == []
    made.close()


@pytest.mark.needs("exit_tracepoint")
def test_an_exit_is_reported_by_one_of_the_rings() -> None:
    """The exit of a single thread is not reported."""
    fds = open_exit_tracepoint()
    rings = [PerfRingBuffer(fd) for fd in fds]
    reported: list[int] = []
    try:
        with sleeper(title()) as child:
            child.kill()
            while child.pid not in reported:
                assert readable(10, *fds)
                reported += [pid for one in rings for pid in one.drain()]
        assert reported.count(child.pid) == 1
    finally:
        for one in rings:
            one.close()
        for fd in fds:
            os.close(fd)
