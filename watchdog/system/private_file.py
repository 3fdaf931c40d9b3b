"""Reads, creates and atomically replaces files that contain secret keys or configuration."""

import contextlib
import os
from pathlib import Path


def read(path: Path, size_max: int) -> bytes:
    """Read up to `size_max` bytes, without following a link or blocking on a FIFO."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        return os.read(descriptor, size_max)
    finally:
        os.close(descriptor)


def replace(path: Path, content: bytes) -> None:
    """Atomically and durably replace `path`, with mode 0600 and the same owner. Raises OSError."""
    draft = path.with_name(f".{path.name}.draft")
    draft.unlink(missing_ok=True)
    descriptor = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        with os.fdopen(descriptor, "wb") as file:
            with contextlib.suppress(FileNotFoundError, PermissionError):
                os.fchown(descriptor, path.stat().st_uid, -1)
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        draft.replace(path)
    except OSError:
        draft.unlink(missing_ok=True)
        raise
    _sync_directory(path.parent)


def create(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Create a new file durably, or leave none. Raises OSError, such as FileExistsError."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        sync_parents(path)
    except OSError:
        path.unlink()
        raise


def sync_parents(path: Path) -> None:
    """Make the name of `path` durable, with any directories just created for it. Raises OSError."""
    for parent in path.resolve().parents:
        if os.access(parent, os.R_OK | os.W_OK):
            _sync_directory(parent)
        if parent.is_mount():
            return


def _sync_directory(path: Path) -> None:
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
