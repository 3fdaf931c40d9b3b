"""Splits a log into lines, each truncated to 4 KiB to bound memory use. No I/O."""

from typing import Final

LINE_MAX: Final = 4 * 1024
QUIET_POLLS: Final = 2


class LineSplitter:
    def __init__(self) -> None:
        self._partial = bytearray()
        self._skipping = False
        self._quiet_polls = 0

    def feed(self, data: bytes) -> list[bytes]:
        """Add `data` to the buffer, and return the lines that are now complete.

        After two calls without new data, an unterminated line is returned too, but only once. The
        last message of a crashed program often lacks its newline.
        """
        if not data:
            return self._unchanged()
        found = []
        self._quiet_polls = 0
        *ended, rest = data.split(b"\n")
        for piece in ended:
            self._add(piece)
            if not self._skipping:
                found.append(bytes(self._partial))
            self.drop()
        self._add(rest)
        return found

    def finish(self) -> list[bytes]:
        """Return the unterminated last line, if any, of a file that will not grow any more."""
        last = [] if self._skipping or not self._partial else [bytes(self._partial)]
        self.drop()
        return last

    def drop(self, *, skipping: bool = False) -> None:
        """Discard the buffered line. If `skipping`, also ignore input up to the next newline."""
        self._partial.clear()
        self._skipping = skipping
        self._quiet_polls = 0

    def _add(self, piece: bytes) -> None:
        self._partial += piece[: LINE_MAX - len(self._partial)]

    def _unchanged(self) -> list[bytes]:
        self._quiet_polls += 1
        not_due = self._quiet_polls != QUIET_POLLS  # return the line exactly once
        return [] if not_due or self._skipping or not self._partial else [bytes(self._partial)]
