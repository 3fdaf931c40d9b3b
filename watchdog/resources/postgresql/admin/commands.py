"""Runs programs under a deadline, and switches between root and the owner of the data directory.

When a call returns or raises, its program has exited.

All work that does not need root is done as the owner. A symlink in the data directory therefore
cannot trick root into accessing another user's files.
"""

import encodings.idna  # noqa: F401 name lookups load it, but the owner may be unable to read it
import os
import pwd
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any, Final, TypeVar

from watchdog.observation import UnknownError
from watchdog.resources.postgresql.admin import permit
from watchdog.system import access, lazy_imports, libc, procfs
from watchdog.system.postgresql_group import server_group

PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
Result = TypeVar("Result")
ProgressCallback = Callable[[str], None]


class AdminError(Exception):
    """An admin job has failed. The message is shown to operators."""


class DataOwner:
    """The user who owns the data directory. Without root privileges, the current user is used."""

    def __init__(self, uid: int, data: Path | None = None) -> None:
        """With `data`, use the group of its server. Raises AdminError if there is no such user."""
        try:
            entry = pwd.getpwuid(uid)
        except KeyError:
            raise AdminError(f"the data directory belongs to the unknown user {uid}") from None
        self.name, self.uid, self.gid = entry.pw_name, uid, entry.pw_gid
        if data is not None:
            self.gid = server_group(str(data), uid, entry.pw_gid)
        self._groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
        self._home = entry.pw_dir
        self._is_other = os.getuid() == 0 != uid
        lazy_imports.resolve()

    def privileges(self) -> AbstractContextManager[None]:
        """Return a context in which the effective user and groups are those of this owner."""
        return _acting_as(self.uid, self.gid, self._groups) if self._is_other else nullcontext()

    def popen_args(self, extra: Mapping[str, str]) -> dict[str, Any]:
        """Return the arguments with which `subprocess` runs a program as this user."""
        args: dict[str, Any] = {"env": {"PATH": PATH, "HOME": self._home, **extra}, "umask": 0o077}
        if self._is_other:
            args |= {"user": self.uid, "group": self.gid, "extra_groups": self._groups}
        return args


def as_root() -> AbstractContextManager[None]:
    """Regain root privileges temporarily. Never use them on a path that the data owner controls."""
    return _acting_as(0, 0, []) if os.getuid() == 0 else nullcontext()


@contextmanager
def _acting_as(uid: int, gid: int, groups: list[int]) -> Iterator[None]:
    before = os.geteuid(), os.getegid(), os.getgroups()
    _become(uid, gid, groups)
    try:
        yield
    finally:
        _become(*before)


def _become(uid: int, gid: int, groups: list[int]) -> None:
    os.seteuid(0)
    os.setgroups(groups)
    os.setegid(gid)
    os.seteuid(uid)


def owner_of(data: Path) -> DataOwner:
    """Return the owner of the data directory.

    Raises AdminError if that is root, or if the path contains a symlink that belongs to neither
    root nor the owner.
    """
    uid = data.stat().st_uid
    if uid == 0:
        raise AdminError(f"{data} belongs to root, who may not run PostgreSQL")
    for part in (data, *data.parents):
        if part.is_symlink() and part.lstat().st_uid not in (0, uid):
            raise AdminError(f"{part} is a link to another user's data; set `data` to its target")
    return DataOwner(uid, data)


# --- running programs

MARK: Final = "QUORUMDOG_WORKS_ON"
"""An environment variable that marks the programs working on a data directory, so that orphans can
be found."""
LIMIT_S: Final = 60.0
STALL_S: Final = 120.0
"""A long-running program is killed if it shows no CPU time and no context switch for this long."""
BEGIN_S: Final = 24 * 3600.0
"""How long a base backup may wait for the checkpoint of a primary that responds."""
KILL_S: Final = 30.0
TICK_S: Final = 0.5
POLL_S: Final = 0.02
PERMIT_POLL_S: Final = 0.05
TEXT_MAX: Final = 300
OUTPUT_MAX: Final = 4 << 20

Watcher = Callable[[str, float], None]
"""A callback that gets a program's stderr and the seconds without progress. It may raise to cancel
the program."""


class ExitStatusError(AdminError):
    def __init__(self, name: str, status: int, output: str) -> None:
        self.name, self.summary = name, error_summary(output)
        super().__init__(f"{name}: {self.summary}")
        self.status = status
        self.output = output


class RunningProgram:
    """A child process. Its output goes to memfd files, since a daemon would hold a pipe open."""

    def __init__(self, name: str, process: "subprocess.Popen[bytes]", out: int, err: int) -> None:
        self.name, self.process = name, process
        self._out, self._err = out, err

    @property
    def errors(self) -> str:
        return _tail(self._err)

    def has_exited(self, within_s: float = 0) -> bool:
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(within_s)
        return self.process.returncode is not None

    def wait_while_permitted(self, limit_s: float) -> bool:
        """Like `has_exited`, but raises JobCancelledError."""
        end = time.monotonic() + limit_s
        while not self.has_exited(min(PERMIT_POLL_S, end - time.monotonic())):
            permit.require()
            if time.monotonic() >= end:
                return False
        return True

    def result(self) -> str:
        """Return the output of the exited program. Raises ExitStatusError."""
        if status := self.process.returncode:
            raise ExitStatusError(self.name, status, self.errors or _tail(self._out))
        return _tail(self._out)


def _tail(descriptor: int) -> str:
    offset = max(0, os.fstat(descriptor).st_size - OUTPUT_MAX)
    return os.pread(descriptor, OUTPUT_MAX, offset).decode(errors="replace")


@contextmanager
def spawn(
    argv: Sequence[str], popen_args: Mapping[str, Any] | None = None
) -> Iterator[RunningProgram]:
    """Start a program, by default as root.

    When the `with` block ends, its process group is killed unless the program has exited with 0.
    """
    name = Path(argv[0]).name
    with os.fdopen(libc.memfd_create("out")) as out, os.fdopen(libc.memfd_create("err")) as err:
        streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": out, "stderr": err}
        streams |= popen_args or {"cwd": "/"}
        try:
            with as_root():
                process = subprocess.Popen(argv, start_new_session=True, **streams)
        except OSError as error:
            raise AdminError(f"{name} cannot be started: {error.strerror}") from None
        try:
            yield RunningProgram(name, process, out.fileno(), err.fileno())
        finally:
            if process.poll() != 0:
                with as_root():
                    kill_all(lambda entry: os.getpgid(int(entry.name)) == process.pid, name)
                process.wait()


def run(*argv: str, popen_args: Mapping[str, Any] | None = None, limit_s: float = LIMIT_S) -> str:
    """Run a short program, and return its output. Raises AdminError.

    Root's programs need no permit: they do not touch the data, and a clean-up may need them.
    """
    with spawn(argv, popen_args) as program:
        if popen_args:
            has_exited = program.wait_while_permitted(limit_s)
            permit.require()
        else:
            has_exited = program.has_exited(limit_s)
        if not has_exited:
            raise AdminError(f"{program.name} did not finish within {limit_s:g} s and was killed")
        return program.result()


def run_while_progressing(
    *argv: str,
    popen_args: Mapping[str, Any] | None = None,
    watch: Watcher | None = None,
    has_begun: Callable[[str], object] | None = None,
) -> None:
    """Run a long program, killing it only if it stalls. Raises AdminError.

    Activity of its children is ignored: the child of `pg_basebackup` streams WAL even while the
    backup hangs. Until `has_begun` is true of its stderr, the program may be idle for BEGIN_S.
    """
    job = os.getpid()

    def die_with_job() -> None:  # nothing would cancel or await an orphan
        libc.set_parent_death_signal(signal.SIGKILL)
        if os.getppid() != job:
            os._exit(1)

    permit.require()
    with spawn(argv, {**(popen_args or {"cwd": "/"}), "preexec_fn": die_with_job}) as program:
        last: list[object] = []
        since = time.monotonic()
        while not program.wait_while_permitted(TICK_S):
            if (activity := _activity(program.process.pid)) != last:
                last, since = activity, time.monotonic()
            idle_s = time.monotonic() - since
            limit_s = STALL_S if has_begun is None or has_begun(program.errors) else BEGIN_S
            if idle_s > limit_s:
                raise AdminError(f"{program.name} stalled for {limit_s:g} s and was killed")
            if watch is not None:
                watch(program.errors, idle_s)
        program.result()
        if watch is not None:
            watch(program.errors, 0)


def _activity(pid: int) -> list[object]:
    """Return a process's CPU time and context switches, as evidence that it has not stalled."""
    status, stat = procfs.read_all(f"/proc/{pid}/status").splitlines(), procfs.stat(pid)
    return [stat and stat.cpu_ticks, *(line for line in status if b"ctxt_switches" in line)]


def inspect_process(pid: int, read: Callable[[], Result]) -> Result:
    """Call `read`, which reads /proc/PID, even if the user's process has another group.

    Raises UnknownError if access is still denied, and PermissionError for another user's process.
    """
    try:
        return read()
    except PermissionError as error:
        uid = os.geteuid()
        if (group := access.group_of(pid, uid)) is None:
            raise
        if os.getuid() == 0:
            # Root in a container lacks CAP_SYS_PTRACE, which a binary with capabilities requires.
            for identity in (_acting_as(uid, group, os.getgroups()), as_root()):
                with identity, suppress(PermissionError):
                    return read()
        if procfs.is_exiting(pid) or not procfs.exists(pid):
            raise ProcessLookupError from None
        raise UnknownError(access.explain(f"/proc/{pid}", error)) from None


def processes(matches: Callable[[Path], bool]) -> list[int]:
    """Return the pids of the live processes for whose /proc directory `matches` is true.

    A PermissionError means another user's process, so `matches` must use `inspect_process` for one
    that may have another group. Raises OSError.
    """
    found = []
    for pid in procfs.pids():
        with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            if matches(Path(f"/proc/{pid}")) and (stat := procfs.stat(pid)) and stat.state != "Z":
                found.append(pid)
    return found


def kill_all(matches: Callable[[Path], bool], name: str) -> None:
    """Kill the matching processes, and wait until they have exited.

    Raises TimeoutError if one survives. An AdminError could make the caller try a fallback, which
    is unsafe while the process still runs.
    """
    end = time.monotonic() + KILL_S
    while found := processes(matches):
        if time.monotonic() > end:
            raise TimeoutError(f"{name} (process {found[0]}) survives SIGKILL; check the disk")
        for pid in found:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(POLL_S)


def kill_orphans(data: Path) -> None:
    """Kill the programs that an interrupted admin job has left running on the data directory."""
    mark = os.fsencode(f"{MARK}={data}")

    def is_marked(entry: Path) -> bool:
        try:
            environment = inspect_process(int(entry.name), (entry / "environ").read_bytes)
        except UnknownError:
            return False  # such as ssh-agent; a job can read the programs that a job has started
        return mark in environment.split(b"\0")

    kill_all(is_marked, "an earlier job")


def error_summary(output: str) -> str:
    """Summarize a program's output: its error lines if it has any, otherwise its last lines."""
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    errors = [line for line in lines if "error:" in line or "FATAL:" in line]
    return " ".join(errors or lines[-2:])[-TEXT_MAX:] or "it gave no reason"
