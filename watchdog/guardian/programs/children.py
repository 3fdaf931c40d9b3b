"""Starts the node process, and passes the configuration and the key to the guardian's children.

The node process gets only two environment variables and these descriptors: socketpair,
configuration, key, node.lock, reload socket and two history sockets. The guardian monitors it
through a pidfd. The kernel kills it when the guardian dies: the child sets PR_SET_PDEATHSIG itself,
because changing the user clears it, and then verifies that its parent is still alive.

Of the children, only the node process keeps CAP_IPC_LOCK. A process cannot trace or inspect one
that has a capability which it lacks. This protects the key from other processes of the same user
from the exec on, before the node process can make itself undumpable.

The configuration and the cluster key are passed in sealed memfds. The seals make them read-only, so
one process cannot modify the data that another reads. Only two root processes get the passwords of
services and fence agent: the service runner, and the process that reads the configuration file for
a reload.

Reloaded configurations are sent over sockets (`PlanFeeds`). Each child process gets its own socket
(`watchdog.plan.feed`). If a child sends an invalid packet, its socket is closed, and it counts as
not having applied the next configuration.

The *keeper* is the process that manages PostgreSQL. The *service runner* is the process that
manages services and fencing.
"""

import contextlib
import fcntl
import json
import os
import signal
import socket
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from watchdog.child.packets import PACKET_SIZE_MAX
from watchdog.guardian import scheduling
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.programs import processes, spawning, users
from watchdog.plan.feed import DRY_RUN, KEY_SAVED, PACKET, RELOAD, TAKEN
from watchdog.system import capabilities, libc
from watchdog.system.postgresql_group import server_group

SEALS: Final = libc.F_SEAL_WRITE | libc.F_SEAL_GROW | libc.F_SEAL_SHRINK | libc.F_SEAL_SEAL


def sealed(name: str, data: bytes) -> int:
    """Return a sealed, close-on-exec memfd that contains `data`."""
    memory = libc.memfd_create(name, libc.MFD_CLOEXEC | libc.MFD_ALLOW_SEALING)
    os.fchmod(memory, 0o400)  # by default, any user may open it again through /proc/PID/fd
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(memory, rest) :]
    fcntl.fcntl(memory, libc.F_ADD_SEALS, SEALS)
    os.lseek(memory, 0, os.SEEK_SET)
    return memory


class SealedPlan(NamedTuple):
    """Two memfds of the configuration: `whole` includes passwords, and `public` omits them.

    Both fields have the same descriptor if neither services nor fencing are configured.
    """

    whole: int
    public: int

    def close(self) -> None:
        for descriptor in set(self):
            os.close(descriptor)


def seal(document: bytes) -> SealedPlan:
    """Copy the JSON configuration into sealed memfds, with and without secrets. Raises OSError."""
    plan = json.loads(document)
    whole = sealed("plan", document)
    if not plan.get("services") and not plan.get("fence"):
        return SealedPlan(whole, whole)
    for service in plan["services"]:
        service.update(params={}, secrets=[])
    if plan["fence"]:
        plan["fence"].update(argv=[], params={})
    source = plan.get("source", {})  # `source` repeats the options from the file and from --set
    plan["source"] = {key: source[key] for key in ("file", "number") if key in source}
    try:
        return SealedPlan(whole, sealed("plan", json.dumps(plan).encode()))
    except OSError:
        os.close(whole)
        raise


# --- reload sockets

NODE: Final = "node"


class PlanFeeds:
    """The guardian's ends of the reload sockets, by the name of the child."""

    def __init__(self, loop: EventLoop, *, is_used: bool) -> None:
        self._loop = loop
        self._is_used = is_used
        self.ends: dict[str, socket.socket] = {}
        self.taken: dict[str, int] = {}
        """The latest configuration version that each child has acknowledged."""
        self.on_taken: Callable[[], None] = lambda: None
        self.on_request: Callable[[int, int], None] = lambda _kind, _uid: None

    @contextlib.contextmanager
    def opened(self, name: str) -> Iterator[int | None]:
        """Create a reload socket for child `name`, and yield the child's end. Raises OSError."""
        if not self._is_used:
            yield None
            return
        self.close(name)
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)
        self.ends[name] = ours
        self._loop.watch(ours.fileno(), lambda: self._read(name))
        with theirs:
            yield theirs.fileno()

    def close(self, name: str) -> None:
        self.taken.pop(name, None)
        if end := self.ends.pop(name, None):
            self._loop.forget(end.fileno())
            end.close()

    def _read(self, name: str) -> None:
        try:
            data = self.ends[name].recv(PACKET.size + 1)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        kind, number = PACKET.unpack(data) if len(data) == PACKET.size else (0, 0)
        if kind == TAKEN and number > self.taken.get(name, -1):
            self.taken[name] = number
            self.on_taken()
        elif kind in (RELOAD, DRY_RUN, KEY_SAVED) and name == NODE:
            self.on_request(kind, number)
        else:
            self.close(name)


# --- starting processes

PYTHON: Final = (sys.executable, "-I", "-X", "no_debug_ranges")
"""The interpreter for long-lived processes. Column numbers for tracebacks would cost 0.5 MiB."""
NODE_COMMAND: Final = (*PYTHON, "-m", "watchdog.shell")
GUARD_FD: Final = 3
PLAN_FD: Final = 4
KEY_FD: Final = 5
LOCK_FD: Final = 6
QUESTIONS_FD: Final = 7
HISTORY_FD: Final = 8
FEED_FD: Final = 9
INOTIFY_FD: Final = 10
FEED_OPTION: Final = "--reload-fd"
ABOVE_ALL: Final = 20
"""Descriptors are first duplicated above this number, so that no dup2 overwrites a source."""
ENVIRONMENT: Final = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8"}
NODE_OOM_SCORE: Final = -900
SEND_FLAGS: Final = int(socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL)


class InheritedDescriptors(NamedTuple):
    """Descriptors that every node process inherits from the guardian."""

    plan: SealedPlan
    key: int
    lock: int
    questions: int
    history: int
    feed: int | None = None
    """Socket that delivers reloaded configurations; each process gets a new one."""
    inotify: int | None = None
    """Reports changes of PostgreSQL's configuration files. The keeper adds the watches."""


class NodeProcess:
    """A running node process. Raises OSError if it cannot be started."""

    def __init__(
        self,
        command: Sequence[str],
        handles: InheritedDescriptors,
        account: users.Account | None,
        scheduling_class: str,
    ) -> None:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            is_leader = scheduling_class != "nice"
            self.pid = _spawn(command, theirs, handles, account, is_leader=is_leader)
        except OSError:
            ours.close()
            raise
        finally:
            theirs.close()
        self._socket = ours
        ours.setblocking(False)
        self.pidfd = libc.pidfd_open(self.pid)
        self._class_due = scheduling_class
        is_later = scheduling.apply_to_starting_node(self.pid, scheduling_class)
        self.scheduling_error = "" if is_later else self.apply_class()
        processes.set_oom_score(self.pid, NODE_OOM_SCORE)

    def apply_class(self) -> str:
        """Set the node process's scheduling class, unless already done. Return an error or ""."""
        due, self._class_due = self._class_due, ""
        return scheduling.apply_to_node(self.pid, due) if due else ""

    @property
    def fd(self) -> int:
        return self._socket.fileno()

    def read(self) -> bytes | None:
        """Return one packet, None if none is waiting, or b"" if the peer has closed the socket."""
        try:
            return self._socket.recv(PACKET_SIZE_MAX + 1)
        except BlockingIOError:
            return None
        except OSError:
            return b""

    def write(self, data: bytes) -> bool:
        """Send one packet. Return False if the socket buffer is full."""
        try:
            self._socket.send(data, SEND_FLAGS)
        except BlockingIOError:
            return False
        except OSError:
            return True  # the process has exited, which the pidfd reports
        return True

    def signal(self, number: signal.Signals) -> None:
        self.apply_class()  # so that it exits promptly on a busy host, even during start-up
        try:
            libc.pidfd_send_signal(self.pidfd, number)
        except ProcessLookupError:
            return

    def close(self) -> None:
        self._socket.close()
        os.close(self.pidfd)


def _spawn(
    command: Sequence[str],
    theirs: socket.socket,
    handles: InheritedDescriptors,
    account: users.Account | None,
    *,
    is_leader: bool,
) -> int:
    names = {
        "guard": GUARD_FD,
        "plan": PLAN_FD,
        "key": KEY_FD,
        "questions": QUESTIONS_FD,
        "history": HISTORY_FD,
    }
    numbers = [word for name, fd in names.items() for word in (f"--{name}-fd", str(fd))]
    whose = []
    if account:
        may_lock = not capabilities.missing(capabilities.FOR_LOCKING_MEMORY)
        whose = users.prefix(account, keeps_nothing=True, may_lock_memory=may_lock)
    argv = [*whose, *command, *numbers]
    inherited = {
        GUARD_FD: theirs.fileno(),
        PLAN_FD: handles.plan.public,
        KEY_FD: handles.key,
        LOCK_FD: handles.lock,
        QUESTIONS_FD: handles.questions,
        HISTORY_FD: handles.history,
    }
    if handles.inotify is not None:
        argv += ["--inotify-fd", str(INOTIFY_FD)]
        inherited[INOTIFY_FD] = handles.inotify
    for fd in (handles.plan.public, handles.key):
        os.lseek(fd, 0, os.SEEK_SET)  # the previous node process has moved the shared offset
    return spawn(argv, inherited, ENVIRONMENT, is_leader=is_leader, feed=handles.feed)


def spawn(
    argv: list[str],
    inherited: Mapping[int, int],
    environment: Mapping[str, str],
    *,
    is_leader: bool = True,
    feed: int | None = None,
) -> int:
    """Spawn a process, in a new session if `is_leader`, and return its pid. Raises OSError.

    `inherited` maps the child's descriptor numbers to ours. Besides stdio, the child gets only
    these and the reload socket `feed`, whose number is appended to its arguments.
    """
    if feed is not None:
        argv, inherited = [*argv, FEED_OPTION, str(FEED_FD)], {**inherited, FEED_FD: feed}
    moved = {to: fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, ABOVE_ALL) for to, fd in inherited.items()}
    try:
        moves = [(fd, to) for to, fd in moved.items()]
        return spawning.spawn(argv, environment, moves, is_leader=is_leader)
    finally:
        for fd in moved.values():
            os.close(fd)


def account_for(user: str) -> tuple[users.Account | None, str]:
    """Return the node process's account (None for the guardian's user), and a warning or ""."""
    if os.geteuid() != 0 or not user:
        return None, ""
    account = users.find(user)
    if not account:
        return None, f"there is no user {user}: the node process runs as root"
    if account.uid == 0:
        return None, ""
    if missing := capabilities.missing(capabilities.FOR_SWITCHING_USERS):
        return None, f"{', '.join(missing)} not granted: the node process runs as root"
    if not users.setpriv():
        return None, "setpriv (util-linux) is not installed: the node process runs as root"
    place = _unreadable(account)
    if place:
        return None, f"user {user} cannot read {place}: the node process runs as root"
    return account, ""


def keeper_account(data: str, run_dir: str) -> users.Account | None:
    """Return the account for the keeper, which is the owner of PGDATA (`data`).

    The run directory's group is added, so that the keeper can open the control socket. Return None
    if that user cannot be used.
    """
    if os.geteuid() != 0 or not users.setpriv():
        return None
    account = users.owner_of(data, run_dir, users.POSTGRES)
    if not (account and account.uid) or _unreadable(account):
        return None
    return account._replace(gid=server_group(data, account.uid, account.gid))


def _unreadable(account: users.Account) -> str:
    """Return the first interpreter or package path that `account` cannot read, or ""."""
    package = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
    return users.unreadable(account, [sys.executable, os.path.dirname(os.__file__), package])
