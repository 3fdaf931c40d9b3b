"""Explains why a file cannot be read, and finds the group that lets a process be inspected.

The links and most files in /proc/PID are readable only by a process with the same user *and* the
same primary group (ptrace(2), "Ptrace access mode checking"). Supplementary groups do not count.
"""

import grp
import os
import pwd
import stat
from contextlib import suppress

from watchdog.observation import Unknown, UnknownError, unreadable
from watchdog.system import procfs


def explain(subject: object, error: OSError) -> Unknown:
    """Describe a failed read of `subject`. A denial names the owner and mode of the obstacle."""
    if isinstance(error, UnknownError):
        return error.unknown
    found = unreadable(error.filename or subject, error)
    if not isinstance(error, PermissionError):
        return found
    path = os.path.abspath(found.subject)
    while path != "/":
        with suppress(OSError):  # a directory further up is the obstacle
            status = os.stat(path)
            owner, mode = _names(status.st_uid, status.st_gid), stat.S_IMODE(status.st_mode)
            name = "it" if path == found.subject else path
            user = _names(os.geteuid(), os.getegid())
            cause = f"{found.cause} for {user} ({name} has owner {owner} and mode {mode:04o})"
            return found._replace(cause=cause)
        path = os.path.dirname(path)
    return found


def _names(uid: int, gid: int) -> str:
    user, group = str(uid), str(gid)
    with suppress(KeyError):
        user = pwd.getpwuid(uid).pw_name
    with suppress(KeyError):
        group = grp.getgrgid(gid).gr_name
    return f"{user}:{group}"


def group_of(pid: int, uid: int) -> int | None:
    """Return the real group of a process; None unless it is seen to run as `uid` alone."""
    rows = (line.partition(b":") for line in procfs.read_all(f"/proc/{pid}/status").split(b"\n"))
    ids = {name: [*map(int, row.split())] for name, _, row in rows if name in (b"Uid", b"Gid")}
    return ids[b"Gid"][0] if set(ids.get(b"Uid", ())) == {uid} else None
