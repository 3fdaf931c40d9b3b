"""Splits the bytes of a log into lines; pure.

Rule: only the first LINE_MAX bytes of a line are kept, so that long lines cannot fill the memory.
"""

from typing import Final

LINE_MAX: Final = 4 * 1024
QUIET_LOOKS: Final = 2


class LineSplitter:
    """Splits bytes into lines, and keeps the last line until it is complete."""

    def __init__(self) -> None:
        self._partial = bytearray()
        self._skipping = False
        self._quiet_looks = 0

    def feed(self, data: bytes) -> list[bytes]:
        """Return the lines that `data` completes.

        A line without a line end is returned once, after QUIET_LOOKS calls without new data: the
        last message of a program that died is often cut short.
        """
        if not data:
            return self._unchanged()
        found = []
        self._quiet_looks = 0
        *ended, rest = data.split(b"\n")
        for piece in ended:
            self._add(piece)
            if not self._skipping:
                found.append(bytes(self._partial))
            self.drop()
        self._add(rest)
        return found

    def finish(self) -> list[bytes]:
        """Return the incomplete last line: the file will not grow any more."""
        last = [] if self._skipping or not self._partial else [bytes(self._partial)]
        self.drop()
        return last

    def drop(self, *, skipping: bool = False) -> None:
        """Start anew. `skipping`: the next bytes are the middle of a line, which is ignored."""
        self._partial.clear()
        self._skipping = skipping
        self._quiet_looks = 0

    def _add(self, piece: bytes) -> None:
        self._partial += piece[: LINE_MAX - len(self._partial)]

    def _unchanged(self) -> list[bytes]:
        self._quiet_looks += 1
        said = self._quiet_looks != QUIET_LOOKS  # return the line exactly once
        return [] if said or self._skipping or not self._partial else [bytes(self._partial)]
