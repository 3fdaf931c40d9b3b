"""The sentinel process, which tears the node down if the guardian fails to.

It acts in two cases (docs/election.md, G10): the guardian has died, or teardown is not confirmed at
`hard` - slack. Until VIPs, hooks, primary and services are confirmed gone, it makes no call that
another program could block. If the guardian is dead, it then sends the exit release, deletes the
gate's tables and exits, so that the next guardian can start. A guardian that was only stalled
detects the expired lease by its own timer.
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
from watchdog.guardian.forks import separate
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import Timer
from watchdog.guardian.network import gate
from watchdog.guardian.network.vip import VipSet
from watchdog.guardian.programs import processes
from watchdog.guardian.programs.orphans import OrphanKiller
from watchdog.guardian.resources.database import ProcessKiller
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.guardian.rules.due import Due, wake_ns
from watchdog.guardian.rules.policy import policy_of
from watchdog.guardian.storage import stored_vips
from watchdog.guardian.storage.directories import tag_of
from watchdog.history.sink import HistorySink
from watchdog.plan.model import Plan
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND, Instant

NAME: Final = "qd-sentinel"
READY: Final = b"ready"
PRIORITY: Final = 11
"""Real-time priority; above the guardian's, so that a spinning guardian cannot starve it."""
EAGER_LOOKS: Final = 50
EAGER_NS: Final = MS
"""Interval of the first retries.

Killed processes exit quickly, and the service manager may soon kill the sentinel.
"""
RETRY_NS: Final = 50 * MS
TELL_GAP_NS: Final = SECOND
WILL_COPIES: Final = 3
WILL_GAP_S: Final = 0.02
COUNT_SIZE: Final = 8
EXIT_DONE: Final = 0
EXIT_FAULT: Final = 1


class SentinelContext(NamedTuple):
    """The state that the sentinel inherits from the guardian through fork."""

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
    """Socket for history entries."""


def be_sentinel(given: SentinelContext) -> Never:
    """Run the sentinel in the forked child. Never returns, so no guardian code runs there."""
    try:
        os.close(given.guardian_lock)
        fault = _separate(given)
        node = given.plan.node
        also = HistorySink(given.entries, "guardian").put if given.entries else None
        log = GuardianLog(sys.stderr.fileno(), is_json=node.log_json, node=node.name, also=also)
        try:
            os._exit(_live(given, log, fault))
        except BaseException as error:
            why = f"{type(error).__name__}: {error}"
            log.alarm("sentinel_failed", why=why)
            os.write(given.ready, why.encode())
            raise
    finally:
        os._exit(EXIT_FAULT)


def _separate(given: SentinelContext) -> str:
    """Detach from the guardian and set the priority. Return an error message, or ""."""
    entries = {given.entries.fileno()} if given.entries else set()
    separate(NAME, {given.wake, given.node_lock, given.ready} | entries)
    scheduling.lock_memory()  # the guardian has already logged a failure
    scheduling.lift_session(given.plan.node.scheduling)
    if given.plan.node.scheduling != "rt":
        return ""  # niceness was inherited
    try:
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(PRIORITY))
    except PermissionError:
        return f"the sentinel may not have real-time priority {PRIORITY}: {scheduling.WAYS_OUT}"
    return ""


def _live(given: SentinelContext, log: GuardianLog, fault: str) -> int:
    if fault:
        os.write(given.ready, fault.encode())
        return EXIT_FAULT
    guardian = os.pidfd_open(given.guardian)
    if os.getppid() != given.guardian:
        return EXIT_FAULT  # the guardian died before it could escalate
    life = SentinelLoop(given, guardian, log)
    os.write(given.ready, READY)
    life.run()
    return EXIT_DONE


def may_send_will(watched: WatchedClaim, now: Instant, *, has_de_escalation: bool) -> bool:
    """Return True if voters may be released from their promises. Requires a finished teardown.

    The sentinel cannot run the de-escalation hook, which may have to stop something on another
    host. If such a hook is configured, no exit release is sent before `hard`.
    """
    if not has_de_escalation or not watched.hard_ns:
        return True
    return Due(watched.s, watched.hard_ns).is_past(now)


class SentinelLoop:
    """The sentinel's event loop. `guardian` is a pidfd of the guardian."""

    def __init__(self, given: SentinelContext, guardian: int, log: GuardianLog) -> None:
        self._plan = given.plan
        self._tag = tag_of(given.plan.node.data_dir)
        self._page = given.page
        self._wake = given.wake
        self._log = log
        self._vips = VipSet.unwatched(given.plan.held_vips)
        self._had_vips = bool(given.plan.held_vips)
        self._leftovers = OrphanKiller(given.plan, given.tag, given.mark, given.guardian)
        self._timer = Timer()
        self._guardian = guardian
        self._watched = NEVER
        self._node = NOBODY
        self._server = ""
        self._ender: ProcessKiller | None = None
        has_services = policy_of(given.plan).has_services
        self._services = ServiceGroups(PREFIX + given.tag) if has_services else None
        self._is_off = False
        """True once everything that the shared page lists as active is confirmed gone."""
        self._next_log_line: Due | None = None
        self._poll = select.poll()
        for fd in (guardian, given.wake, self._timer.fd):
            self._poll.register(fd, select.POLLIN)

    def run(self) -> None:
        """Monitor the guardian until it dies, then clean up after it."""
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
        """Tear the node down if the guardian has missed its deadline."""
        self._read()
        if not self._watched.is_on or not self._due.is_past(clock.now()):
            self._is_off = False
            return
        # A stalled guardian that runs briefly may finish its current action, such as adding a VIP.
        # So repeat the teardown until the shared page changes.
        why = self._take_off(self._node.pid, is_again=self._is_off)
        if why:
            self._is_off = False
            self._log_resisting(why)
        elif not self._is_off:
            self._is_off = True
            self._log.alarm("sentinel_acted", why="the guardian did not go off in time")

    def _read(self) -> None:
        """Reload the shared page. On failure keep the last state, whose deadline is earlier."""
        self._watched = self._page.read_watched() or self._watched
        self._node = self._page.read_node() or self._node
        duties = self._page.read_duties()
        if duties:
            self._vips.follow(duties.vips)
            self._had_vips = duties.had_vips
            self._log.use_json(is_json=duties.log_json)
            if duties.has_hooks:
                self._leftovers.expect_hooks()
        server = self._page.read_server()
        if server is not None and server != self._server:
            if self._ender:
                self._ender.close()
            self._server, self._ender = server, ProcessKiller.of(server)

    def _take_off(self, node: int, *, is_again: bool) -> str:
        """Remove the VIPs and kill hooks, server and services. Return what remains, or ""."""
        vip = self._vips.remove()
        # A primary may run without a lease, waiting to be adopted, and is then spared.
        server = self._ender.end() if self._ender and self._watched.is_on else ""
        services = self._services.end() if self._services and self._watched.is_on else ""
        rest = self._leftovers.kill(node, is_again=is_again)
        return "; ".join(fault for fault in (vip, server, services, rest) if fault)

    def _log_resisting(self, why: str) -> None:
        now = clock.now()
        if self._next_log_line and not self._next_log_line.is_past(now):
            return
        self._next_log_line = Due(now, TELL_GAP_NS)
        self._log.alarm("sentinel_resisted", why=why)

    # --- when the guardian is dead

    def _clean_up_after_death(self) -> None:
        self._read()
        looks = 0
        while why := self._end_everything():
            looks += 1
            if looks > EAGER_LOOKS:
                self._log_resisting(why)
            clock.pause((EAGER_NS if looks <= EAGER_LOOKS else RETRY_NS) / SECOND)
        self._log.alarm("sentinel_acted", why="the guardian is dead", reason_code="guardian_lost")
        self._send_will(self._node)
        if not self._had_vips:
            return
        # Do this last, because the disk or another program's nftables rules may delay it.
        fault = "" if self._plan.node.gate == "none" else gate.clear(self._tag)
        if fault:
            self._log.warning("gate_left", why=fault)
        else:
            stored_vips.forget(self._plan.node.data_dir)

    def _end_everything(self) -> str:
        left = self._take_off(0, is_again=False)
        node = self._node
        if node.pid and not processes.end(node.pid, node.start):
            return left or f"the node process, pid {node.pid}, does not end"
        return left

    def _send_will(self, node: NodeRecord) -> None:
        if self._services and self._services.owed():
            return  # shared storage is still in use, so the other nodes must fence this one
        policy = policy_of(self._plan)
        if not node.will or not may_send_will(
            self._watched, clock.now(), has_de_escalation=policy.has_de_escalation
        ):
            return
        with contextlib.suppress(PacketError):  # the guardian has validated the packet
            will = unpack_to_guardian(node.will)
            if isinstance(will, ArmExitRelease):
                sender = ExitReleaseSender()
                for copy in range(WILL_COPIES):
                    if copy:
                        clock.pause(WILL_GAP_S)
                    sender.send(will)
