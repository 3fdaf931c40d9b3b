"""Finds the postmaster of a data directory, where it listens, and its binaries.

The postmaster writes `postmaster.pid`: pid, data directory, start time, port, socket directory, TCP
address, shared memory key and status. The file survives SIGKILL and the pid may be reused, so the
process must also have the data directory as its working directory.

"Stopped" permits kills and rewinds, so it needs evidence: the file names no process that works in
the directory, and no other process there has started with a shared memory segment.

The binaries are found through `postmaster.opts` and PG_VERSION, also while the server is down.
"""

import contextlib
import ipaddress
import os
import shutil
import stat
import struct
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.observation import Unknown, UnknownError
from watchdog.resources.postgresql.rules import settings
from watchdog.system import access, bounded, procfs

FILE: Final = "postmaster.pid"
PROCESS_NAMES: Final = (b"postgres\n", b"postmaster\n")
SEGMENTS: Final = Path("/proc/sysvipc/shm")
GONE: Final = (FileNotFoundError, ProcessLookupError)
"""The errors in /proc/PID of a process that has exited."""
START_GAP_S: Final = 5
"""How much the start time in `postmaster.pid` may differ from that of the process."""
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


class PidFile(NamedTuple):
    """The lines of `postmaster.pid`. Those that are not written yet are empty."""

    pid: str = ""
    """Negative in single-user mode."""
    data: str = ""
    started: str = ""
    port: str = ""
    socket_directory: str = ""
    host: str = ""
    segment: str = ""
    state: str = ""


def observe(data: Path) -> Postmaster | Unknown | None:
    """Return the server of this data directory; None if it is shown to be stopped.

    A postmaster that is exiting counts as gone, although the kernel may still be freeing its memory
    and its children may still be running. Raises FileNotFoundError if there is no such directory.
    """
    try:
        if isinstance(first := _observe(data), Unknown):
            # The scan is not atomic: a server that starts meanwhile can look like a renamed one.
            return first if (second := _observe(data)) is None else second
        return first
    except FileNotFoundError:
        if (found := _renamed_server(data, _working_directories())) is None:
            raise
        return found
    except OSError as error:
        return access.explain(data / FILE, error)


def _observe(data: Path) -> Postmaster | Unknown | None:
    if _names_server(file := _read_pid_file(data), data):
        return _described(file, data)
    places = _working_directories()
    if not file.pid.startswith("-") and (pid := _unlisted_server(data, places)) is not None:
        if _names_server(file := _read_pid_file(data), data):  # it has just started
            return _described(file, data)
        if not file.pid.startswith("-") and is_alive(pid):
            cause = f"it is missing or wrong, but the server runs (process {pid})"
            return Unknown(str(data / FILE), cause)
    return _renamed_server(data, places)


def _working_directories() -> dict[str, list[int]]:
    """Group the processes by their working directory. A failover waits for this."""
    places: dict[str, list[int]] = {}
    for pid in procfs.pids():
        try:
            place = os.readlink(f"/proc/{pid}/cwd")  # noqa: PTH115 thousands of pids
        except (PermissionError, *GONE):  # a process of another user
            continue
        places.setdefault(place, []).append(pid)
    return places


def _renamed_server(data: Path, places: Mapping[str, list[int]]) -> Unknown | None:
    """Describe a server that was started in `data`, and whose directory has another name now."""
    for place in places.keys() - {"/", str(data.resolve())}:
        # The directory of another program may be on a volume that hangs.
        for pid in filter(_is_named, places[place]):
            with contextlib.suppress(OSError):  # it may have exited since the scan
                file = _read_pid_file(Path(f"/proc/{pid}/cwd"))
                is_listed = file.pid in map(str, places[place])
                if is_listed and _is_own_file(file, data) and is_alive(int(file.pid)):
                    cause = f"its server still runs, in {place}; rename that back"
                    return Unknown(str(data), cause)
                break
    return None


def _is_named(pid: int) -> bool:
    return procfs.read_all(f"/proc/{pid}/comm").endswith(PROCESS_NAMES)


def find(data: Path) -> Postmaster | None:
    """Like `observe`, for an action that must fail if in doubt. Raises OSError."""
    found = observe(data)
    if isinstance(found, Unknown):
        raise UnknownError(found)
    return found


def read_file(data: Path, name: str) -> bytes:
    """Like `bounded.read_bytes`, but cheaper, for the files that every poll reads."""
    with open(f"{data}/{name}", "rb", buffering=0) as file:  # noqa: PTH123
        return bounded.read(file)


def _read_pid_file(data: Path) -> PidFile:
    try:
        return PidFile(*os.fsdecode(read_file(data, FILE)).split("\n")[:STATUS_LINE])
    except FileNotFoundError:
        data.stat()  # a missing data directory is an error, unlike a stopped server
        return PidFile()


def _described(file: PidFile, data: Path) -> Postmaster:
    version, state = major_version(data), file.state.strip()
    path = f"{file.socket_directory}/.s.PGSQL.{file.port}" if file.socket_directory else ""
    if path and not (path.startswith(ABSTRACT) and version >= 14):
        path = _reachable_path(int(file.pid), data / path)
    return Postmaster(
        int(file.pid),
        int(file.port),
        path,
        LOOPBACK.get(file.host, file.host),
        is_stopping=state == STOPPING,
        version=version,
        is_warm_standby=state == WARM_STANDBY,
    )


def _names_server(file: PidFile, data: Path) -> bool:
    """Return True if the process in `file` is the postmaster of `data`. Raises OSError."""
    if not (file.pid.isdecimal() and file.port.isdecimal() and is_alive(pid := int(file.pid))):
        return False
    if not file.segment and b" -C " in procfs.command(pid):
        return False  # `postgres -C` holds the file while it computes a setting
    try:
        is_server = works_in(pid, data)
    except GONE:  # or /proc is mounted with hidepid
        is_server = _is_own_file(file, data) and _has_segment(file)
    except PermissionError:  # it has another user or group
        if _is_other_program(pid, data):
            return False
        is_server = _is_own_file(file, data) and (_has_segment(file) or _has_start_time(file))
        if not is_server and is_alive(pid):
            raise
    return is_server and is_alive(pid)


def is_alive(pid: int) -> bool:
    """Return False if a process has exited or is exiting. This needs no access to it."""
    if procfs.is_exiting(pid):
        return False
    try:
        os.getsid(pid)
    except (ProcessLookupError, OverflowError):
        return False
    return pid > 0


def works_in(pid: int, data: Path) -> bool:
    """Return True if `data` is a process's working directory, by any mount. Raises OSError."""
    link = f"/proc/{pid}/cwd"
    place = os.readlink(link)  # noqa: PTH115 every poll does this
    return place == str(data) or place == str(data.resolve()) or Path(link).samefile(data)


def is_child(pid: int) -> bool:
    """Return True if a process was forked without an exec, as backends are."""
    found = procfs.stat(pid)
    return found is not None and bool(found.flags & procfs.PF_FORKNOEXEC)


def _is_other_program(pid: int, data: Path) -> bool:
    """Return True if the public facts of a process rule out that it is the postmaster of `data`."""
    try:
        if Path(f"/proc/{pid}").stat().st_uid != data.stat().st_uid:
            # After a `chown`, the server still runs as the former owner.
            file = _read_pid_file(data)
            return not (_has_segment(file) and _is_own_file(file, data))
        return is_child(pid) or not Path(f"/proc/{pid}/comm").read_bytes().endswith(PROCESS_NAMES)
    except GONE:
        return True


def _is_own_file(file: PidFile, data: Path) -> bool:
    """Return False for the file in a copy of a running server's directory."""
    return Path(file.data).resolve() == data.resolve()


def _has_segment(file: PidFile) -> bool:
    return _segment_creators().get(file.segment.rpartition(" ")[2]) == file.pid


def _has_start_time(file: PidFile) -> bool:
    """Recognize a server without shared memory. False proves nothing, as the clock can be set."""
    found = procfs.stat(int(file.pid))
    if found is None or not file.started.isdecimal():
        return False
    age_s = time.clock_gettime(time.CLOCK_BOOTTIME) - found.start * procfs.TICK_MS / 1000
    return abs(time.time() - age_s - int(file.started)) <= START_GAP_S


def _segment_creators() -> dict[str, str]:
    """Map the ID of each attached System V segment to its creator's pid. Anyone may read this."""
    try:
        return {row[1]: row[4] for row in _attached_segments()}
    except FileNotFoundError:  # ProcSubset=pid hides it
        return {}


def _attached_segments() -> list[list[str]]:
    rows = (line.split() for line in bounded.read_text(SEGMENTS, "utf-8").splitlines()[1:])
    return [row for row in rows if row[6] != "0"]


def _unlisted_server(data: Path, places: Mapping[str, list[int]]) -> int | None:
    """Return the pid of a server whose pid file was lost. It runs on for up to a minute.

    If its database was deleted as well, there is nothing to protect, and a failover must not wait.
    """
    for pid in places.get(str(data.resolve()), ()):
        with contextlib.suppress(PermissionError, *GONE):
            if is_alive(pid) and _has_created_segment(pid):
                return pid if (data / "global").exists() else None
    return None


def _has_created_segment(pid: int) -> bool:
    """The kernel does not list the segments of other IPC namespaces. Raises OSError."""
    return not is_child(pid) and b" /SYSV" in Path(f"/proc/{pid}/maps").read_bytes()


def may_run(data: Path) -> bool:
    """Return False if the process table alone shows that the unreadable `data` has no server.

    Only its owner can run one. If hidepid hides that process, its shared memory still shows it.
    """
    owners = {os.geteuid()}
    for path in (data, data / FILE):
        with contextlib.suppress(OSError):
            owners.add(path.stat().st_uid)

    def is_owner(uid: int) -> bool:
        return uid in owners or owners == {0}

    try:
        for pid in procfs.pids():
            with contextlib.suppress(*GONE):
                if is_owner(Path(f"/proc/{pid}").stat().st_uid) and _is_postmaster_of(pid, data):
                    return True
        rows = _attached_segments() if procfs.hides_others() else []
    except OSError:
        return True
    creators = (int(row[4]) for row in rows if is_owner(int(row[7])))
    return any(is_alive(pid) and procfs.stat(pid) is None for pid in creators)


def _is_postmaster_of(pid: int, data: Path) -> bool:
    is_named = Path(f"/proc/{pid}/comm").read_bytes().endswith(PROCESS_NAMES)
    return is_named and not is_child(pid) and is_alive(pid) and works_in(pid, data)


def is_up(data: Path) -> bool:
    """Return True if the server runs and has reached a consistent state. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        return find(data) is not None and bounded.read_bytes(data / FILE).rstrip().endswith(UP)
    return False


def has_recorded_options(data: Path) -> bool:
    """Return True once a starting postmaster has written `postmaster.opts`.

    It adds the status line to `postmaster.pid` only after that.
    """
    with contextlib.suppress(FileNotFoundError):
        return len(bounded.read_bytes(data / FILE).splitlines()) >= STATUS_LINE
    return False


def major_version(data: Path) -> int:
    """Return the version in PG_VERSION; 0 if it cannot be read."""
    try:
        return int(read_file(data, "PG_VERSION").partition(b".")[0])
    except (OSError, ValueError):
        return 0


def _reachable_path(pid: int, socket: Path) -> str:
    """Return the socket's path, through /proc if a mount namespace (PrivateTmp=) hides it."""
    through_server = Path(f"/proc/{pid}/root{socket}")
    with contextlib.suppress(OSError):
        if not socket.exists() and through_server.exists():
            return str(through_server)
    return str(socket)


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
        with table.open(encoding="utf-8") as rows:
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
    version = bounded.read_text(data / "PG_VERSION", "utf-8").strip()
    if not version.isdecimal():
        raise ValueError(f"{data}/PG_VERSION does not name a supported major version")
    return version


def last_start(data: Path, uid: int) -> list[str]:
    """Return the command line of the server's last start; empty if none is recorded.

    `postmaster.opts` is trusted only if `uid` owns it, because the file determines which programs
    will run as that user. Raises OSError, because a start must not silently lose its options.
    """
    try:
        status = (data / LAST_START).lstat()
        if status.st_uid != uid or not stat.S_ISREG(status.st_mode):
            return []
        descriptor = os.open(data / LAST_START, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        with os.fdopen(descriptor, "rb") as file:
            if os.fstat(descriptor).st_uid != uid:
                return []
            return settings.split_command_line(os.fsdecode(file.read(LAST_START_SIZE_MAX) or b""))
    except FileNotFoundError:
        return []
    except OSError as error:
        raise UnknownError(access.explain(data / LAST_START, error)) from None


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
