"""Starts the sentinel process and gives it its orders through shared memory.

If the guardian is dead, or was stopped until the end of its tenure, the sentinel removes the VIPs
and kills the hooks. `sentinel_life` is the code that runs there. The fork is made before there is a
thread.
"""

import contextlib
import gc
import os
import select
import signal
import socket
from typing import Final

from watchdog.child.packets import ArmExitRelease, pack
from watchdog.guardian import scheduling
from watchdog.guardian.backstops.sentinel_loop import READY, SentinelContext, be_sentinel
from watchdog.guardian.backstops.shared_page import (
    NOBODY,
    CleanupTargets,
    NodeRecord,
    SharedPage,
    WatchedClaim,
)
from watchdog.guardian.programs import processes
from watchdog.guardian.rules.policy import policy_of
from watchdog.plan.model import Plan
from watchdog.timing.instant import Instant

READY_WITHIN_MS: Final = 10_000
FAULT_SIZE_MAX: Final = 4096
END_WITHIN_MS: Final = 2000


class SentinelError(Exception):
    """The sentinel could not be started. The text says why."""


def is_needed(plan: Plan) -> bool:
    """True if there are VIPs, hooks, a server or services that a sentinel would have to remove."""
    policy = policy_of(plan)
    return policy.has_vips or policy.has_hooks or policy.has_server or policy.has_services


def start(
    the_plan: Plan,
    tag: str,
    node_lock: int,
    guardian_lock: int,
    mark: int,
    entries: socket.socket | None = None,
) -> "Sentinel":
    """Fork the sentinel, and wait until it is ready. Raises SentinelError.

    `mark`: the mark of this guardian (see `marks`). `entries`: where to write to the history.
    """
    page = SharedPage()
    wake = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
    readable, writable = os.pipe2(os.O_CLOEXEC)
    given = SentinelContext(
        plan=the_plan,
        tag=tag,
        page=page,
        wake=wake,
        node_lock=node_lock,
        guardian_lock=guardian_lock,
        guardian=os.getpid(),
        mark=mark,
        ready=writable,
        entries=entries,
    )
    gc.collect()
    gc.freeze()  # so the child's garbage collector writes to no page, and none is copied
    pid = os.fork()
    if pid == 0:
        be_sentinel(given)
    os.close(writable)
    made = Sentinel(pid, page, wake)
    fault = _wait_until_ready(readable)
    if fault:
        made.end()
        raise SentinelError(fault)
    return made


def _wait_until_ready(readable: int) -> str:
    poll = select.poll()
    poll.register(readable, select.POLLIN)
    try:
        if not poll.poll(READY_WITHIN_MS):
            return f"the sentinel did not start within {READY_WITHIN_MS // 1000} s"
        said = os.read(readable, FAULT_SIZE_MAX)
    finally:
        os.close(readable)
    if said == READY:
        return ""
    return said.decode("utf-8", "replace") or "the sentinel died at its start; see the lines above"


class Sentinel:
    """The running sentinel. No method waits for it, except `end`."""

    def __init__(self, pid: int, page: SharedPage, wake: int) -> None:
        self.pid = pid
        self.pidfd = os.pidfd_open(pid)
        self._page = page
        self._wake = wake
        self._watched = False
        self._node = NOBODY
        self._last = (Instant(0, 0), 0)

    def watch(self, s: Instant, hard_ns: int) -> None:
        """Everything must be off by `s` + `hard_ns`. Call it before going on, and for a new `s`."""
        self._last = (s, hard_ns)
        self._page.write_watched(WatchedClaim(is_on=True, s=s, hard_ns=hard_ns))
        if not self._watched:
            self._watched = True
            os.eventfd_write(self._wake, 1)

    def unwatch(self) -> None:
        """Everything is confirmed off."""
        s, hard_ns = self._last
        self._watched = False
        self._page.write_watched(WatchedClaim(is_on=False, s=s, hard_ns=hard_ns))

    def node_started(self, pid: int) -> None:
        """Child `pid` is the node process. It has not been waited for yet."""
        found = processes.stat_of(pid)
        self._node = NodeRecord(pid, found.start if found else 0, b"")
        self._page.write_node(self._node)

    def node_gone(self) -> None:
        """The node process was waited for. Its will is kept until the next process is alive."""
        self._node = self._node._replace(pid=0, start=0)
        self._page.write_node(self._node)

    def arm_will(self, will: ArmExitRelease) -> None:
        """Store what to send when the node process has ended and everything is off."""
        self._node = self._node._replace(will=pack(will))
        self._page.write_node(self._node)

    def name_server(self, server: str) -> None:
        """This database server must end with the tenure; empty: none."""
        self._page.write_server(server)
        if self._watched:  # it holds a descriptor of the server's first process
            os.eventfd_write(self._wake, 1)

    def assign(self, duties: CleanupTargets) -> None:
        """Give it other duties. It reads them before it acts, so they count at once."""
        self._page.write_duties(duties)
        os.eventfd_write(self._wake, 1)

    def end(self) -> None:
        """Kill it before it acts, even if it is stopped. Call it only when everything is off."""
        with contextlib.suppress(OSError):  # it is gone already
            signal.pidfd_send_signal(self.pidfd, signal.SIGKILL)
        poll = select.poll()
        poll.register(self.pidfd, select.POLLIN)
        poll.poll(END_WITHIN_MS)
        # The reaper may have waited for it already.
        with contextlib.suppress(ChildProcessError), scheduling.behind_all():
            os.waitpid(self.pid, os.WNOHANG)
        os.close(self.pidfd)
        os.close(self._wake)
