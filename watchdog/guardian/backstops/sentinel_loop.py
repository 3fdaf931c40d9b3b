"""The backup (sentinel) process, which releases VIPs and resources if the guardian fails to.

It acts if the guardian has died, or has not confirmed the release shortly before the lease expires
(docs/internals/election.md, G10). It removes the VIPs and kills the hooks, the PostgreSQL primary
and the services. Until they are confirmed gone, it makes no call that another program could block.
If the guardian is dead, it then tells the peers that the lease is given up, deletes the nftables
VIP filter and exits, so that the next guardian can start. A guardian that was only stalled detects
the expired lease by its own timer.
"""

import contextlib
import os
import select
import socket
import sys
from typing import Final, NamedTuple, Never

from watchdog.child.packets import ArmExitRelease, PacketError, unpack_to_guardian
from watchdog.guardian import scheduling
from watchdog.guardian.backstops.shared_page import (
    NEVER,
    NOBODY,
    NodeRecord,
    SharedPage,
    WatchedClaim,
)
from watchdog.guardian.exit_release import ExitReleaseSender
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import Timer
from watchdog.guardian.network import gate
from watchdog.guardian.network.routes import RouteSet
from watchdog.guardian.network.vip import VipSet
from watchdog.guardian.programs import processes
from watchdog.guardian.programs.orphans import OrphanKiller
from watchdog.guardian.programs.spawning import separate
from watchdog.guardian.resources.database import ProcessKiller
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.guardian.rules.due import Due, wake_ns
from watchdog.guardian.rules.policy import policy_of
from watchdog.guardian.storage import stored_vips
from watchdog.guardian.storage.directories import tag_of
from watchdog.log.history_sink import HistorySink
from watchdog.plan.model import Plan
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND, Instant

NAME: Final = "qd-sentinel"
READY: Final = b"ready"
PRIORITY: Final = 11
"""Real-time priority; above the guardian's, so that a spinning guardian cannot starve it."""
FAST_RETRIES: Final = 50
FAST_RETRY_NS: Final = MS
"""Interval of the first retries; short, because systemd may soon kill the sentinel too."""
RETRY_NS: Final = 50 * MS
LOG_GAP_NS: Final = SECOND
RELEASE_COPIES: Final = 3
RELEASE_GAP_S: Final = 0.02
COUNT_SIZE: Final = 8
EXIT_DONE: Final = 0
EXIT_FAILURE: Final = 1


class SentinelContext(NamedTuple):
    """The state that the backup (sentinel) process inherits from the guardian through fork."""

    plan: Plan
    tag: str
    page: SharedPage
    wake: int
    node_lock: int
    guardian_lock: int
    guardian: int
    mark: int
    ready: int
    entries: socket.socket | None


def run_sentinel(context: SentinelContext) -> Never:
    """Run the backup process in the forked child. Never returns, so no guardian code runs there."""
    try:
        os.close(context.guardian_lock)
        problem = _separate(context)
        node = context.plan.node
        also = HistorySink(context.entries, "guardian").put if context.entries else None
        log = GuardianLog(sys.stderr.fileno(), is_json=node.log_json, node=node.name, also=also)
        try:
            os._exit(_run_child(context, log, problem))
        except BaseException as error:
            why = f"{type(error).__name__}: {error}"
            log.alarm("sentinel_failed", why=why)
            os.write(context.ready, why.encode())
            raise
    finally:
        os._exit(EXIT_FAILURE)


def _separate(context: SentinelContext) -> str:
    """Detach from the guardian and set the priority. Return an error message, or ""."""
    entries = {context.entries.fileno()} if context.entries else set()
    separate(NAME, {context.wake, context.node_lock, context.ready} | entries)
    scheduling.lock_memory()  # the guardian has already logged a failure
    scheduling.boost_session(context.plan.node.scheduling)
    if context.plan.node.scheduling != "rt":
        return ""  # niceness was inherited
    try:
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(PRIORITY))
    except PermissionError:
        return f"the sentinel may not have real-time priority {PRIORITY}: {scheduling.REMEDIES}"
    return ""


def _run_child(context: SentinelContext, log: GuardianLog, problem: str) -> int:
    if problem:
        os.write(context.ready, problem.encode())
        return EXIT_FAILURE
    guardian = os.pidfd_open(context.guardian)
    if os.getppid() != context.guardian:
        return EXIT_FAILURE  # the guardian died before it could acquire the VIPs
    loop = SentinelLoop(context, guardian, log)
    os.write(context.ready, READY)
    loop.run()
    return EXIT_DONE


def may_send_exit_release(watched: WatchedClaim, now: Instant, *, has_de_escalation: bool) -> bool:
    """Return True if peers may be told that the lease is given up. Call once the VIPs are gone.

    The backup process cannot run the de-escalation hook, which may have to stop something on
    another host. So if that hook is configured, the result is False until the lease expires.
    """
    if not has_de_escalation or not watched.hard_ns:
        return True
    return Due(watched.s, watched.hard_ns).is_past(now)


class SentinelLoop:
    """The event loop of the backup (sentinel) process. `guardian` is a pidfd of the guardian."""

    def __init__(self, context: SentinelContext, guardian: int, log: GuardianLog) -> None:
        self._plan = context.plan
        self._tag = tag_of(context.plan.node.data_dir)
        self._page = context.page
        self._wake = context.wake
        self._log = log
        self._vips = VipSet.unwatched(context.plan.held_vips)
        self._routes = RouteSet(context.plan.routes)
        self._had_vips = context.plan.has_gated_traffic
        self._orphans = OrphanKiller(context.plan, context.tag, context.mark, context.guardian)
        self._timer = Timer()
        self._guardian = guardian
        self._watched = NEVER
        self._node = NOBODY
        self._server = ""
        self._killer: ProcessKiller | None = None
        has_services = policy_of(context.plan).has_services
        self._tree = PREFIX + context.tag
        self._services = ServiceGroups(self._tree) if has_services else None
        self._is_off = False
        """True once all VIPs and processes that the guardian registered are confirmed gone."""
        self._next_log_line: Due | None = None
        self._poll = select.poll()
        for fd in (guardian, context.wake, self._timer.fd):
            self._poll.register(fd, select.POLLIN)

    def run(self) -> None:
        while self._guardian not in self._wait():
            self._check()
        self._clean_up_after_death()

    # --- while the guardian is alive

    def _wait(self) -> set[int]:
        now = clock.now()
        self._timer.arm(self._wake_at(now))
        ready = {fd for fd, _ in self._poll.poll()}
        if self._timer.fd in ready:
            self._timer.clear()
        if self._wake in ready:
            with contextlib.suppress(BlockingIOError):
                os.read(self._wake, COUNT_SIZE)  # unlike eventfd_read, this survives a SIGSTOP
        return ready

    def _wake_at(self, now: Instant) -> int | None:
        if not self._watched.is_on:
            return None
        if self._due.is_past(now):
            return now.boot_ns + RETRY_NS
        return wake_ns(now, [self._due])

    @property
    def _due(self) -> Due:
        watched = self._watched
        return Due(watched.s, watched.hard_ns - self._plan.timing.slack_ns)

    def _check(self) -> None:
        self._read()
        if not self._watched.is_on or not self._due.is_past(clock.now()):
            self._is_off = False
            return
        # A stalled guardian that runs briefly may finish its current action, such as adding a VIP.
        # So repeat the teardown until the shared page changes.
        why = self._tear_down(self._node.pid, is_again=self._is_off)
        if why:
            self._is_off = False
            self._log_remaining(why)
        elif not self._is_off:
            self._is_off = True
            self._log.alarm("sentinel_acted", why="the guardian did not de-escalate in time")

    def _read(self) -> None:
        """Reread the guardian's shared memory. On failure, the earlier deadline safely remains."""
        self._watched = self._page.read_watched() or self._watched
        self._node = self._page.read_node() or self._node
        targets = self._page.read_targets()
        if targets:
            self._vips.set_vips(targets.vips)
            self._routes.set_routes(targets.routes)
            self._had_vips = targets.had_vips
            self._log.use_json(is_json=targets.log_json)
            if targets.has_hooks:
                self._orphans.expect_hooks()
            if targets.has_services and not self._services:
                self._services = ServiceGroups(self._tree)
        server = self._page.read_server()
        if server is not None and server != self._server:
            if self._killer:
                self._killer.close()
            self._server, self._killer = server, ProcessKiller.of(server)

    def _tear_down(self, node: int, *, is_again: bool) -> str:
        """Remove the VIPs; kill hooks, PostgreSQL and services. Describe what remains, or ""."""
        vip = self._vips.remove()
        # A primary that quorumdog has not taken over yet may run without a lease, and is spared.
        server = self._killer.end() if self._killer and self._watched.is_on else ""
        services = self._services.end() if self._services and self._watched.is_on else ""
        rest = self._orphans.kill(node, is_again=is_again)
        self._routes.remove()  # if one is left, the guardian or its successor reports that
        return "; ".join(problem for problem in (vip, server, services, rest) if problem)

    def _log_remaining(self, why: str) -> None:
        now = clock.now()
        if self._next_log_line and not self._next_log_line.is_past(now):
            return
        self._next_log_line = Due(now, LOG_GAP_NS)
        self._log.alarm("sentinel_resisted", why=why)

    # --- when the guardian is dead

    def _clean_up_after_death(self) -> None:
        self._read()
        attempts = 0
        while why := self._kill_everything():
            attempts += 1
            if attempts > FAST_RETRIES:
                self._log_remaining(why)
            clock.pause((FAST_RETRY_NS if attempts <= FAST_RETRIES else RETRY_NS) / SECOND)
        self._log.alarm("sentinel_acted", why="the guardian is dead", reason_code="guardian_lost")
        self._send_exit_release(self._node)
        if not self._had_vips:
            return
        # Do this last, because the disk or another program's nftables rules may delay it.
        problem = "" if self._plan.node.gate == "none" else gate.clear(self._tag)
        if problem:
            self._log.warning("gate_left", why=problem)
        else:
            stored_vips.forget(self._plan.node.data_dir)

    def _kill_everything(self) -> str:
        left = self._tear_down(0, is_again=False)
        node = self._node
        if node.pid and not processes.end(node.pid, node.start):
            return left or f"the node process, pid {node.pid}, does not exit"
        return left

    def _send_exit_release(self, node: NodeRecord) -> None:
        if self._services and self._services.owed():
            return  # shared storage is still in use, so the other nodes must fence this one
        policy = policy_of(self._plan)
        if not node.exit_release or not may_send_exit_release(
            self._watched, clock.now(), has_de_escalation=policy.has_de_escalation
        ):
            return
        with contextlib.suppress(PacketError):  # the guardian has validated the packet
            exit_release = unpack_to_guardian(node.exit_release)
            if isinstance(exit_release, ArmExitRelease):
                sender = ExitReleaseSender()
                for copy in range(RELEASE_COPIES):
                    if copy:
                        clock.pause(RELEASE_GAP_S)
                    sender.send(exit_release)
