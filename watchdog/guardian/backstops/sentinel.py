"""Starts the backup (sentinel) process and controls it through shared memory.

If the guardian dies, or is stalled when its lease expires, the sentinel removes the VIPs and kills
the hooks, the PostgreSQL primary and the services. `sentinel_loop` is the code of that process. It
must be forked before any thread exists.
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
from watchdog.guardian.backstops.sentinel_loop import READY, SentinelContext, run_sentinel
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
ERROR_SIZE_MAX: Final = 4096
END_WITHIN_MS: Final = 2000


class SentinelError(Exception):
    """The sentinel process could not be started."""


def is_needed(plan: Plan) -> bool:
    policy = policy_of(plan)
    return policy.has_vips or policy.has_hooks or policy.has_server or policy.has_services


def start(
    plan: Plan,
    tag: str,
    node_lock: int,
    guardian_lock: int,
    mark: int,
    entries: socket.socket | None = None,
) -> "Sentinel":
    """Fork the backup (sentinel) process and wait until it is ready. Raises SentinelError.

    `mark` is the number that identifies this guardian's descendants. `entries` is the socket to the
    event history.
    """
    page = SharedPage()
    wake = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
    readable, writable = os.pipe2(os.O_CLOEXEC)
    context = SentinelContext(
        plan=plan,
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
    gc.freeze()  # keeps the child's garbage collector from dirtying copy-on-write pages
    pid = os.fork()
    if pid == 0:
        run_sentinel(context)
    os.close(writable)
    created = Sentinel(pid, page, wake)
    problem = _wait_until_ready(readable)
    if problem:
        created.end()
        raise SentinelError(problem)
    return created


def _wait_until_ready(readable: int) -> str:
    poll = select.poll()
    poll.register(readable, select.POLLIN)
    try:
        if not poll.poll(READY_WITHIN_MS):
            return f"the sentinel did not start within {READY_WITHIN_MS // 1000} s"
        payload = os.read(readable, ERROR_SIZE_MAX)
    finally:
        os.close(readable)
    if payload == READY:
        return ""
    return (
        payload.decode("utf-8", "replace") or "the sentinel died at its start; see the lines above"
    )


class Sentinel:
    """The guardian's handle on its backup (sentinel) process. Only the method `end` blocks."""

    def __init__(self, pid: int, page: SharedPage, wake: int) -> None:
        self.pid = pid
        self.pidfd = os.pidfd_open(pid)
        self._page = page
        self._wake = wake
        self._watched = False
        self._node = NOBODY
        self._last = (Instant(0, 0), 0)

    def watch(self, s: Instant, hard_ns: int) -> None:
        """Make the backup process enforce a lease that expires `hard_ns` after the time `s`.

        Call this before acquiring the VIPs and before each lease renewal.
        """
        self._last = (s, hard_ns)
        self._page.write_watched(WatchedClaim(is_on=True, s=s, hard_ns=hard_ns))
        if not self._watched:
            self._watched = True
            os.eventfd_write(self._wake, 1)

    def unwatch(self) -> None:
        """Cancel the backup process's deadline, as VIPs and resources are confirmed released."""
        s, hard_ns = self._last
        self._watched = False
        self._page.write_watched(WatchedClaim(is_on=False, s=s, hard_ns=hard_ns))

    def node_started(self, pid: int) -> None:
        """Tell the backup process that the unreaped child `pid` is the node process."""
        found = processes.stat_of(pid)
        self._node = NodeRecord(pid, found.start if found else 0, b"")
        self._page.write_node(self._node)

    def node_gone(self) -> None:
        """Tell the backup process that the node process exited; keep its lease release message."""
        self._node = self._node._replace(pid=0, start=0)
        self._page.write_node(self._node)

    def arm_exit_release(self, exit_release: ArmExitRelease) -> None:
        """Store the lease release that the backup process sends to peers if the guardian dies."""
        self._node = self._node._replace(exit_release=pack(exit_release))
        self._page.write_node(self._node)

    def register_server(self, server: str) -> None:
        """Record the PostgreSQL server to kill when the lease expires; empty for none."""
        self._page.write_server(server)
        if self._watched:  # wake the sentinel so that it opens a pidfd of the postmaster
            os.eventfd_write(self._wake, 1)

    def assign(self, targets: CleanupTargets) -> None:
        """Replace the VIPs and hooks that the backup process cleans up if the guardian fails."""
        self._page.write_targets(targets)
        os.eventfd_write(self._wake, 1)

    def end(self) -> None:
        """Kill and reap the backup process, even if stopped. The VIPs must be released first."""
        with contextlib.suppress(OSError):  # the process has already exited
            signal.pidfd_send_signal(self.pidfd, signal.SIGKILL)
        processes.has_exited(self.pidfd, END_WITHIN_MS)
        # The reaper may already have reaped it.
        with contextlib.suppress(ChildProcessError), scheduling.lowest_priority():
            os.waitpid(self.pid, os.WNOHANG)
        os.close(self.pidfd)
        os.close(self._wake)
