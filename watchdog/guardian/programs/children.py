"""Starts the node process, with its descriptors, its user and its scheduling class.

The child gets only these descriptors (socketpair, plan, key, node.lock, feed, two sockets for the
history) and two environment variables. The guardian watches it through a pidfd. The kernel kills it
when the guardian dies: the child sets PR_SET_PDEATHSIG itself, because a change of the user clears
it, and then checks that its parent is still alive.
"""

import fcntl
import os
import signal
import socket
import sys
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from watchdog.child.packets import PACKET_SIZE_MAX
from watchdog.guardian import scheduling
from watchdog.guardian.programs import processes, spawning, users
from watchdog.guardian.storage.sealed_plan import SealedPlan

NODE_COMMAND: Final = (sys.executable, "-I", "-m", "watchdog.shell")
GUARD_FD: Final = 3
PLAN_FD: Final = 4
KEY_FD: Final = 5
LOCK_FD: Final = 6
QUESTIONS_FD: Final = 7
HISTORY_FD: Final = 8
FEED_FD: Final = 9
FEED_OPTION: Final = "--reload-fd"
ABOVE_ALL: Final = 20
"""The descriptors are first copied to numbers from here on, so that no copy overwrites another."""
ENVIRONMENT: Final = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8"}
NODE_OOM_SCORE: Final = -900
SEND_FLAGS: Final = int(socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL)


class InheritedDescriptors(NamedTuple):
    """Descriptors that every node process inherits from the guardian."""

    plan: SealedPlan
    key: int
    lock: int
    questions: int
    """Where the node process asks the history process."""
    history: int
    """Where every process of this node writes them."""
    feed: int | None = None
    """Where it gets the plans of reloads; a new one for each process."""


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
        self.pidfd = os.pidfd_open(self.pid)
        self._class_due = scheduling_class
        is_later = scheduling.apply_to_starting_node(self.pid, scheduling_class)
        self.scheduling_fault = "" if is_later else self.give_class()
        processes.set_oom_score(self.pid, NODE_OOM_SCORE)

    def give_class(self) -> str:
        """Give it the scheduling class, if it does not have it yet. Returns the error text."""
        due, self._class_due = self._class_due, ""
        return scheduling.apply_to_node(self.pid, due) if due else ""

    @property
    def fd(self) -> int:
        """Readable when the node process has written a packet, or has closed its end."""
        return self._socket.fileno()

    def read(self) -> bytes | None:
        """One packet; None if there is none yet, empty if the other end is closed."""
        try:
            return self._socket.recv(PACKET_SIZE_MAX + 1)
        except BlockingIOError:
            return None
        except OSError:
            return b""

    def write(self, data: bytes) -> bool:
        """Write one packet. False if the node process does not read them."""
        try:
            self._socket.send(data, SEND_FLAGS)
        except BlockingIOError:
            return False
        except OSError:
            return True  # it has ended; the pidfd reports that
        return True

    def signal(self, number: signal.Signals) -> None:
        """Send it a signal. It may have ended already."""
        self.give_class()  # so that it ends at once on a busy machine, also during its start
        try:
            signal.pidfd_send_signal(self.pidfd, number)
        except ProcessLookupError:
            return

    def close(self) -> None:
        """Close its descriptors. It has ended and has been waited for."""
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
    whose = users.prefix(account, keeps_nothing=True) if account else []
    argv = [*whose, *command, *numbers]
    given = {
        GUARD_FD: theirs.fileno(),
        PLAN_FD: handles.plan.public,
        KEY_FD: handles.key,
        LOCK_FD: handles.lock,
        QUESTIONS_FD: handles.questions,
        HISTORY_FD: handles.history,
    }
    for fd in (handles.plan.public, handles.key):
        os.lseek(fd, 0, os.SEEK_SET)  # the earlier node process has moved the shared offset
    return spawn(argv, given, ENVIRONMENT, is_leader=is_leader, feed=handles.feed)


def spawn(
    argv: list[str],
    given: Mapping[int, int],
    environment: Mapping[str, str],
    *,
    is_leader: bool = True,
    feed: int | None = None,
) -> int:
    """Start a process with exactly the `given` descriptors (target -> ours) above stderr.

    Returns its pid. It leads a session of its own, unless not `is_leader` (`spawning.spawn`).
    `feed` is passed too, and named in its arguments. Raises OSError.
    """
    if feed is not None:
        argv, given = [*argv, FEED_OPTION, str(FEED_FD)], {**given, FEED_FD: feed}
    moved = {to: fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, ABOVE_ALL) for to, fd in given.items()}
    try:
        moves = [(fd, to) for to, fd in moved.items()]
        return spawning.spawn(argv, environment, moves, is_leader=is_leader)
    finally:
        for fd in moved.values():
            os.close(fd)


def account_for(user: str) -> tuple[users.Account | None, str]:
    """The user for the node process. None: it keeps ours, with the reason if it should not."""
    if os.geteuid() != 0 or not user:
        return None, ""
    account = users.find(user)
    if not account:
        return None, f"there is no user {user}: the node process runs as root"
    if account.uid == 0:
        return None, ""
    if not users.setpriv():
        return None, "setpriv (util-linux) is not installed: the node process runs as root"
    place = _unreadable(account)
    if place:
        return None, f"user {user} cannot read {place}: the node process runs as root"
    return account, ""


def keeper_account(data: str, run_dir: str) -> users.Account | None:
    """The owner of a database server's data, for the keeper. None: it keeps our user.

    In the group of the run directory it can open the control socket.
    """
    if os.geteuid() != 0 or not users.setpriv():
        return None
    account = users.owner_of(data, run_dir)
    return account if account and account.uid and not _unreadable(account) else None


def _unreadable(account: users.Account) -> str:
    """The first place of the interpreter or our code that the user cannot read; or empty."""
    package = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
    return users.unreadable(account, [sys.executable, os.path.dirname(os.__file__), package])
