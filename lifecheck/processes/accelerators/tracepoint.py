"""Reads the kernel's process exit tracepoint from perf ring buffers, one per CPU.

The pidfd of a killed process becomes readable only after its memory has been freed, which takes
about 80 ms per GiB. The tracepoint fires before that. Whoever opens the descriptors must set the
filter `group_dead==1`, so that only the last thread of a process fires it.
"""

import mmap
import struct
from typing import Final

PAGES: Final = 8
"""Number of data pages, a power of two; one more page holds the ring's metadata."""
_PAGE: Final = mmap.PAGESIZE
_SIZE: Final = PAGES * _PAGE
_HEAD_AT: Final = 1024
_TAIL_AT: Final = 1032
_COUNTER: Final = struct.Struct("=Q")
_HEADER: Final = struct.Struct("=IHH")
_SAMPLE: Final = struct.Struct("=II")
_KIND_SAMPLE: Final = 9


class PerfRingBuffer:
    def __init__(self, fd: int) -> None:
        self.fd = fd
        self._map = mmap.mmap(fd, _PAGE + _SIZE)

    def drain(self) -> list[int]:
        """Return the processes whose last thread has begun to exit since the last call."""
        (head,) = _COUNTER.unpack_from(self._map, _HEAD_AT)
        (tail,) = _COUNTER.unpack_from(self._map, _TAIL_AT)
        found = []
        while tail < head:
            kind, _, size = _HEADER.unpack(self._take(tail, _HEADER.size))
            if kind == _KIND_SAMPLE:
                found.append(_SAMPLE.unpack(self._take(tail + _HEADER.size, _SAMPLE.size))[0])
            tail += max(size, _HEADER.size)
        _COUNTER.pack_into(self._map, _TAIL_AT, tail)
        return found

    def _take(self, at: int, size: int) -> bytes:
        start = at % _SIZE
        data = self._map[_PAGE + start : _PAGE + min(start + size, _SIZE)]
        return data + self._map[_PAGE : _PAGE + size - len(data)]

    def close(self) -> None:
        """Unmap the ring. The descriptor stays open: its owner closes it."""
        self._map.close()
