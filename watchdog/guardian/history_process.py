"""The process that writes this node's event history, so that no other process waits for disk.

It is forked from the guardian before any thread exists, which saves the start-up time and memory of
another interpreter. If it dies, forking is no longer safe, so its successor is spawned. It exits
when all other processes of the node have exited and their entries are written.

The *sentinel* is the process that releases VIPs and resources if the guardian fails.
"""

import contextlib
import gc
import os
import socket
import sys
from collections.abc import Callable
from typing import Final, NamedTuple, Never

from watchdog.guardian import scheduling
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.programs import children, processes, users
from watchdog.guardian.programs.spawning import Reaper, separate
from watchdog.log import history_writer
from watchdog.log.history_sink import ROOM, open_pair
from watchdog.plan.model import Plan
from watchdog.system import libc
from watchdog.timing.instant import SECOND

COMMAND: Final = (sys.executable, "-I", "-m", "watchdog.history")
FIRST_FD: Final = 3
OOM_SCORE: Final = 0
"""OOM score that drops the guardian's OOM killer protection, which this process does not need."""
RESTART_NS: Final = SECOND
INTERRUPTED: Final = "history_interrupted"
ERROR_SIZE_MAX: Final = 500
EXIT_FAILURE: Final = 1
END_WITHIN_MS: Final = 300
"""How long the guardian waits at exit for the last history entries to be written."""


class RestartContext(NamedTuple):
    """What the guardian needs to restart the history process.

    `plan_fd()` returns a descriptor of the current configuration, which a reload may replace.
    """

    loop: EventLoop
    reaper: Reaper
    log: GuardianLog
    account: users.Account | None
    scheduling: str
    plan_fd: Callable[[], int]


class HistoryProcess:
    """The guardian's handle on the process that writes the event history.

    All processes write their events to the socket `entries`, which buffers them while that process
    is not running. The node process sends queries to the socket `questions`.
    """

    def __init__(self) -> None:
        self._written, self.entries = open_pair()
        self._asked, self.questions = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._asked.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, ROOM)
        self._error = libc.memfd_create("history-error", libc.MFD_CLOEXEC)
        self._prepared: tuple[Plan, users.Account | None] | None = None
        self.pid = 0
        self._pidfd = -1

    def prepare(self, plan: Plan, account: users.Account | None) -> None:
        """Store the configuration and the user for `start`, which does nothing without them.

        Call this only after locking the data directory, where the history process writes.
        """
        self._prepared = plan, account

    def start(self) -> None:
        """Fork the prepared process, before any thread exists. Raises OSError.

        Do this just before the sentinel is forked, so that the two share their memory.
        """
        if self._prepared is None:
            return
        (plan, account), self._prepared = self._prepared, None
        gc.collect()
        gc.freeze()  # avoids copy-on-write of pages that only the garbage collector touches
        self.pid = os.fork()
        if self.pid == 0:
            self._run_child(plan, account)
        scheduling.apply_to_hook(self.pid, plan.node.scheduling)
        self._pidfd = libc.pidfd_open(self.pid)

    def supervise(self, context: RestartContext) -> None:
        """Restart the process whenever it exits, or if it could not be started."""
        if self._pidfd < 0:
            context.loop.call_in(RESTART_NS, lambda: self._spawn(context))
            return
        context.reaper.expect(self.pid, lambda code: self._on_exited(context, code))
        context.loop.watch(self._pidfd, context.reaper.reap)

    def close(self) -> None:
        """Close the sockets, and briefly wait for the process to write the last entries."""
        with contextlib.suppress(OSError):
            self.start()  # records why the guardian did not get that far
        self.entries.close()
        self.questions.close()
        if self._pidfd >= 0:
            processes.has_exited(self._pidfd, END_WITHIN_MS)

    def _on_exited(self, context: RestartContext, code: int) -> None:
        context.loop.forget(self._pidfd)
        os.close(self._pidfd)
        self.pid, self._pidfd = 0, -1
        error = os.pread(self._error, ERROR_SIZE_MAX, 0).decode(errors="replace")
        os.ftruncate(self._error, 0)
        if code < 0:
            context.log.warning(INTERRUPTED, why=f"signal {-code} killed the history writer")
        else:
            context.log.alarm(INTERRUPTED, why=error or f"the writer exited with code {code}")
        self.supervise(context)

    def _spawn(self, context: RestartContext) -> None:
        ours = context.plan_fd(), self._written.fileno(), self._asked.fileno(), self._error
        inherited = dict(enumerate(ours, FIRST_FD))
        whose = users.prefix(context.account, keeps_nothing=True) if context.account else []
        try:
            argv = [*whose, *COMMAND, *map(str, inherited)]
            self.pid = children.spawn(argv, inherited, children.ENVIRONMENT)
            self._pidfd = libc.pidfd_open(self.pid)
        except OSError as error:
            context.log.warning(INTERRUPTED, why=error.strerror or str(error))
        else:
            scheduling.apply_to_hook(self.pid, context.scheduling)
            # Unlike the fork, it has the guardian's mark. This keeps it from counting as a hook.
            processes.set_oom_score(self.pid, processes.KEPT_OOM_SCORE)
        self.supervise(context)

    def _run_child(self, plan: Plan, account: users.Account | None) -> Never:
        """Run the writer in the fork. Never returns, so no guardian code runs in the child."""
        try:
            kept = {self._written.fileno(), self._asked.fileno(), self._error}
            separate(history_writer.PROCESS_NAME, kept)
            _drop_privileges(account)
            gc.enable()
            os._exit(history_writer.serve(plan, self._written, self._asked, self._error))
        finally:
            os._exit(EXIT_FAILURE)


def _drop_privileges(account: users.Account | None) -> None:
    processes.set_oom_score("self", OOM_SCORE)
    if account:
        os.setgroups(account.groups)
        os.setresgid(account.gid, account.gid, account.gid)
        os.setresuid(account.uid, account.uid, account.uid)
