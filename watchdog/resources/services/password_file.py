"""Reads a password that root sends to a local server."""

import os
from pathlib import Path
from typing import Final

LINE_SIZE_MAX: Final = 1024


def first_line(parameter: str, file: str) -> bytes:
    """Raises a plain OSError: a FileNotFoundError would be taken for that of the server's socket.

    The owner of a directory such as /etc/redis could link to any file, and would receive it.
    """
    path = Path(file).absolute()
    try:
        with open(path, "rb", opener=lambda x, flags: os.open(x, flags | os.O_NONBLOCK)) as opened:
            trusted = 0, os.geteuid(), os.lstat("/").st_uid, os.fstat(opened.fileno()).st_uid
            for place in (path, *path.parents, *path.resolve().parents):
                if (uid := os.lstat(place).st_uid) not in trusted:
                    why = f"{place} belongs to uid {uid}; move the file to /etc/quorumdog"
                    break
            else:
                return opened.readline(LINE_SIZE_MAX).rstrip(b"\r\n")
    except OSError as error:
        why = error.strerror or str(error)
    raise OSError(f"cannot read {parameter}: {why}")
