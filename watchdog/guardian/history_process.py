"""The process that writes this node's event history, so that no other process waits for disk.

It is forked from the guardian before any thread exists, which saves the start-up time and memory of
another interpreter. It restarts the writer if that is killed. It exits when all other processes of
the node have exited and their entries are written.
"""

import gc
import mmap
import os
import socket
import sys
from typing import Final, Never

from watchdog.guardian.log import GuardianLog
from watchdog.guardian.programs import processes
from watchdog.guardian.programs.spawning import separate
from watchdog.guardian.programs.users import Account
from watchdog.history.file import HistoryFile
from watchdog.history.sink import ROOM, open_pair
from watchdog.history.writer import HistoryWriter
from watchdog.plan.model import Plan
from watchdog.timing import clock

NAME: Final = "qd-history"
OOM_SCORE: Final = 0
"""OOM score that drops the guardian's OOM killer protection, which this process does not need."""
AGAIN_S: Final = 1.0
INTERRUPTED: Final = "history_interrupted"
EXIT_FAILURE: Final = 1
END_WITHIN_MS: Final = 300
"""How long the guardian waits at exit for the last history entries to be written."""


class HistoryProcess:
    """The guardian's handle on the process that writes the event history.

    All processes write their events to the socket `entries`, which buffers them until `start` is
    called. The node process sends queries to the socket `questions`.
    """

    def __init__(self) -> None:
        self._written, self.entries = open_pair()
        self._asked, self.questions = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._asked.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, ROOM)
        self.pid = 0
        self._pidfd = -1
        self._is_json = mmap.mmap(-1, 1)
        """The log format flag, shared with the forked process."""

    def use_json(self, is_json: bool) -> None:
        self._is_json[0] = is_json

    def start(self, plan: Plan, account: Account | None) -> None:
        """Fork the process, before any thread exists and before the scheduling class is set."""
        self.use_json(plan.node.log_json)
        gc.collect()
        gc.freeze()  # avoids copy-on-write of pages that only the garbage collector touches
        self.pid = os.fork()
        if self.pid == 0:
            self._run_child(plan, account)
        self._pidfd = os.pidfd_open(self.pid)
        self._written.close()
        self._asked.close()

    def end(self) -> None:
        self.entries.close()
        self.questions.close()
        if self._pidfd >= 0:
            processes.has_exited(self._pidfd, END_WITHIN_MS)

    # --- in the forked process

    def _run_child(self, plan: Plan, account: Account | None) -> Never:
        """Supervise the history writer. Never returns, so no guardian code runs in the child."""
        try:
            separate(NAME, {self._written.fileno(), self._asked.fileno()})
            log = GuardianLog(sys.stderr.fileno(), is_json=plan.node.log_json, node=plan.node.name)
            try:
                _drop_privileges(account)
                while code := self._run_writer(plan):
                    log.use_json(is_json=bool(self._is_json[0]))
                    if code < 0:  # otherwise the writer has logged the reason
                        log.warning(INTERRUPTED, why=f"signal {-code} killed the history writer")
                    clock.pause(AGAIN_S)
                os._exit(0)
            except BaseException as error:
                log.use_json(is_json=bool(self._is_json[0]))
                log.alarm(INTERRUPTED, why=f"{type(error).__name__}: {error}")
                raise
        finally:
            os._exit(EXIT_FAILURE)

    def _run_writer(self, plan: Plan) -> int:
        pid = os.fork()
        if pid:
            return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        gc.enable()
        file = HistoryFile(plan.node.data_dir, plan.node.history_mib << 20)
        HistoryWriter(file, self._written, self._asked, plan.node.outage_ms, plan.node.name).run()
        os._exit(0)


def _drop_privileges(account: Account | None) -> None:
    processes.set_oom_score("self", OOM_SCORE)
    if account:
        os.setgroups(account.groups)
        os.setresgid(account.gid, account.gid, account.gid)
        os.setresuid(account.uid, account.uid, account.uid)
