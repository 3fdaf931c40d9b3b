"""Finds the postmaster of a data directory, where it listens, and its binaries.

The postmaster writes `postmaster.pid`: pid, data directory, start time, port, socket directory, TCP
address, shared memory key and status. The file survives SIGKILL and the pid may be reused, so the
process must also have the data directory as its working directory.

The binaries are found through `postmaster.opts` and PG_VERSION, also while the server is down.
"""

import contextlib
import ipaddress
import os
import shutil
import struct
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules import settings
from watchdog.system import procfs

FILE: Final = "postmaster.pid"
LINES: Final = 6
STATUS_LINE: Final = 8
STOPPING: Final = "stopping"
WARM_STANDBY: Final = "standby"
UP: Final = (b"ready", WARM_STANDBY.encode())
ABSTRACT: Final = "@"
"""Since PostgreSQL 14, the prefix of a socket in the abstract namespace."""
LOOPBACK: Final = {"*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 not bound
TCP_LISTEN: Final = "0A"
SHARED: Final = "/dev/zero"
"""The name of anonymous shared memory in /proc/PID/maps. Huge pages have another name, and are not
counted, because freeing them hardly delays the exit of a killed server."""


class Postmaster(NamedTuple):
    pid: int
    port: int
    socket_path: str
    """The path of the server's Unix socket; "" if it has none."""
    host: str
    """The TCP address to use if there is no Unix socket."""
    is_stopping: bool = False
    """A shutdown was requested, and the server may be waiting for clients to disconnect."""
    version: int = 0
    """The major version; 0 if it is unknown."""
    is_warm_standby: bool = False
    """The server is in recovery with `hot_standby = off`, and never accepts a connection."""


def find(data: Path) -> Postmaster | None:
    """Return the server of this data directory; None if it does not run. Raises OSError.

    A postmaster that is exiting counts as gone, although the kernel may still be freeing its memory
    and its children may still be running.
    """
    try:
        lines = (data / FILE).read_text(encoding="utf-8", errors="replace").splitlines()
    except FileNotFoundError:
        data.stat()  # a missing data directory is an error, unlike a stopped server
        return None
    if len(lines) < LINES:
        return None  # the file is still being written
    pid, port, directory, host = lines[0], lines[3], lines[4], lines[5]
    if not pid.isdecimal() or not port.isdecimal() or not _works_in(int(pid), data):
        return None
    if procfs.is_exiting(int(pid)):
        return None
    version, state = major_version(data), lines[-1].strip()
    path = f"{directory}/.s.PGSQL.{port}" if directory else ""
    if path and not (path.startswith(ABSTRACT) and version >= 14):
        path = _reachable_path(int(pid), data / path)
    return Postmaster(
        int(pid),
        int(port),
        path,
        LOOPBACK.get(host, host),
        is_stopping=state == STOPPING,
        version=version,
        is_warm_standby=state == WARM_STANDBY,
    )


def is_up(data: Path) -> bool:
    """Return True if the server runs and has reached a consistent state. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        return find(data) is not None and (data / FILE).read_bytes().rstrip().endswith(UP)
    return False


def has_recorded_options(data: Path) -> bool:
    """Return True once a starting postmaster has written `postmaster.opts`.

    It adds the status line to `postmaster.pid` only after that.
    """
    with contextlib.suppress(FileNotFoundError):
        return len((data / FILE).read_bytes().splitlines()) >= STATUS_LINE
    return False


def major_version(data: Path) -> int:
    """Return the version in PG_VERSION; 0 if it cannot be read."""
    try:
        return int((data / "PG_VERSION").read_bytes().partition(b".")[0])
    except (OSError, ValueError):
        return 0


def _reachable_path(pid: int, socket: Path) -> str:
    """Return the socket's path, through /proc if a mount namespace (PrivateTmp=) hides it."""
    through_server = Path(f"/proc/{pid}/root{socket}")
    with contextlib.suppress(OSError):
        if not socket.exists() and through_server.exists():
            return str(through_server)
    return str(socket)


def _works_in(pid: int, data: Path) -> bool:
    with contextlib.suppress(OSError):  # it has exited, or belongs to another user
        return Path(f"/proc/{pid}/cwd").readlink() == data.resolve()
    return False


def memory_of(pid: int) -> int:
    """Return a postmaster's shared memory in bytes, without huge pages; 0 if it cannot be read."""
    size = 0
    with contextlib.suppress(OSError), Path(f"/proc/{pid}/maps").open(encoding="utf-8") as file:
        for line in file:
            span, permissions, *_, name = line.split()[:6]
            if permissions.endswith("s") and name == SHARED:
                begin, end = span.split("-")
                size += int(end, 16) - int(begin, 16)
    return size


def bound_addresses(server: Postmaster) -> list[str]:
    """Return the addresses at which the server listens. Raises OSError.

    `listen_addresses` does not tell: the server skips an address that is absent when it starts.
    """
    found, files = set(), set()
    for descriptor in Path(f"/proc/{server.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            files.add(str(descriptor.readlink()))
    ipv4, ipv6 = (Path(f"/proc/{server.pid}/net/{name}") for name in ("tcp", "tcp6"))
    for table in (ipv4, ipv6) if ipv6.exists() else (ipv4,):
        with table.open(encoding="ascii") as rows:
            next(rows)
            for row in rows:
                _, local, _, state, *_, inode = row.split()[:10]
                if state != TCP_LISTEN:  # the kernel lists the listening sockets first
                    break
                if f"socket:[{inode}]" in files:  # a pooler may have the same port at a VIP
                    words = struct.iter_unpack(">I", bytes.fromhex(local.partition(":")[0]))
                    packed = b"".join(struct.pack("=I", *word) for word in words)
                    found.add(str(ipaddress.ip_address(packed)))
    return sorted(found)


# --- the binaries

LAST_START: Final = "postmaster.opts"
PACKAGED: Final = ("/usr/lib/postgresql/{}/bin", "/usr/pgsql-{}/bin", "/usr/local/pgsql/bin")
LAST_START_SIZE_MAX: Final = 64 * 1024


def require_major_version(data: Path) -> str:
    """Return the major version in PG_VERSION. Raises OSError, ValueError."""
    version = (data / "PG_VERSION").read_text(encoding="utf-8").strip()
    if not version.isdecimal():
        raise ValueError(f"{data}/PG_VERSION does not name a supported major version")
    return version


def last_start(data: Path, uid: int) -> list[str]:
    """Return the command line of the server's last start; empty if it is unknown.

    `postmaster.opts` is trusted only if `uid` owns it, because the file determines which programs
    will run as that user.
    """
    try:
        descriptor = os.open(data / LAST_START, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        with os.fdopen(descriptor, "rb") as file:
            if os.fstat(descriptor).st_uid != uid:
                return []
            return settings.split_command_line(os.fsdecode(file.read(LAST_START_SIZE_MAX) or b""))
    except OSError:
        return []


def bin_directory(version: str, *executables: str) -> Path:
    """Return PostgreSQL's bin directory, trying the directories of `executables` first."""
    paths = [Path(name).parent for name in executables if name.startswith("/")]
    paths += [Path(path.format(version)) for path in PACKAGED]
    paths += [Path(found).resolve().parent for found in [shutil.which("postgres")] if found]
    for path in paths:
        if os.access(path / "pg_controldata", os.X_OK):
            return path
    raise FileNotFoundError(
        f"cannot find the binaries of PostgreSQL {version}; install them, or start the server once"
    )


def installed_programs(data: Path) -> set[str]:
    """Return the names of PostgreSQL's installed `p*` programs. Raises OSError, ValueError."""
    version, started = require_major_version(data), last_start(data, data.stat().st_uid)[:1]
    try:
        path = bin_directory(version, *started)
    except FileNotFoundError:
        if not started:
            return set()
        path = Path(started[0]).parent
    return {file.name for file in path.glob("p*") if os.access(file, os.X_OK)}
