"""The few system calls that the state file needs, as an interface for tests.

`storage.RealDisk` is the real one. Every method may raise OSError.
"""

import stat
from dataclasses import dataclass
from typing import Protocol


@dataclass(frozen=True, slots=True)
class FileStat:
    """Mode, owner and size of a file, from fstat."""

    mode: int
    uid: int
    size: int


class Disk(Protocol):
    """The files in one directory, by name."""

    def open(self, name: str, *, create: bool) -> int:
        """Open to read and write, without following a link or blocking on a fifo."""

    def facts(self, descriptor: int) -> FileStat:
        """Mode, owner and size of the file."""

    def read(self, descriptor: int, size: int) -> bytes:
        """The first `size` bytes of the file, or fewer if it is shorter."""

    def write(self, descriptor: int, data: bytes, offset: int) -> int:
        """Write at `offset`. Returns how many bytes were written."""

    def allocate(self, descriptor: int, size: int) -> None:
        """Reserve the blocks of the file, so that no later write finds the disk full."""

    def cut(self, descriptor: int, size: int) -> None:
        """Cut the file to `size` bytes."""

    def sync(self, descriptor: int) -> None:
        """Return when the data of the file are durable."""

    def sync_directory(self) -> None:
        """Return when the name of a new file is durable."""

    def close(self, descriptor: int) -> None:
        """Close the descriptor."""


def kind_of(mode: int) -> str:
    """The kind of file in words, for a message to an operator."""
    if stat.S_ISDIR(mode):
        return "a directory"
    if stat.S_ISFIFO(mode):
        return "a fifo"
    if stat.S_ISSOCK(mode):
        return "a socket"
    if stat.S_ISREG(mode):
        return "a file"
    return "a device"
