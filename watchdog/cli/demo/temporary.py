"""Chooses the parent of the demo's temporary directory.

The directory holds hooks and sockets. Its ancestors must therefore be writable only by root and the
current user, a socket path must fit in 107 bytes, and the node process's user must have access.
"""

import os
import pwd
import stat
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Final

SIZE_MAX: Final = 40
"""Maximum length of the temporary directory's path, so that socket paths below it fit."""
NODE_USER: Final = "quorumdog"


def choose(usual: str | None = None) -> str:
    """Return a directory suitable for the demo's hooks and sockets, or else the default one."""
    usual = usual or tempfile.gettempdir()
    home = os.environ.get("HOME", "/")
    candidates = [usual, "/tmp", "/var/tmp", home]  # noqa: S108 mkdtemp makes this safe
    is_shared = os.geteuid() == 0 and _has_node_user()
    return next((path for path in candidates if is_usable(path, is_shared=is_shared)), usual)


def is_usable(folder: str, *, is_shared: bool) -> bool:
    """Return whether hooks and sockets work below `folder`; if `is_shared`, for other users too."""
    real = Path(folder).resolve()
    try:
        ancestors = [parent.stat() for parent in (real, *real.parents)]
    except OSError:
        return False
    is_short = len(os.fsencode(folder)) <= SIZE_MAX
    return (
        is_short
        and os.access(real, os.W_OK | os.X_OK)
        and _are_trusted(ancestors, is_shared=is_shared)
    )


def _are_trusted(ancestors: Iterable[os.stat_result], *, is_shared: bool) -> bool:
    for ancestor in ancestors:
        is_open = (
            ancestor.st_mode & (stat.S_IWGRP | stat.S_IWOTH) and not ancestor.st_mode & stat.S_ISVTX
        )
        if is_open or ancestor.st_uid not in {0, os.geteuid()}:
            return False
        if is_shared and not ancestor.st_mode & stat.S_IXOTH:
            return False
    return True


def _has_node_user() -> bool:
    try:
        pwd.getpwnam(NODE_USER)
    except KeyError:
        return False
    return True
