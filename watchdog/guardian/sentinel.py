"""The *sentinel*: a process that releases VIPs and resources if the guardian fails to.

It acts if the guardian has died, or has not confirmed the release shortly before the lease expires
(docs/internals/election.md, G10). It removes the VIPs and kills the hooks, the PostgreSQL primary
and the services. Until they are confirmed gone, it makes no call that another program could block.
If the guardian is dead, it then tells the peers that the lease is given up, deletes the gate and
exits, so that the next guardian can start. A guardian that was only stalled detects the expired
lease by its own timer.

`start` forks it, which must happen before any thread exists. `SentinelLoop` runs in the child, and
`Sentinel` is the guardian's handle on it.

The guardian controls the sentinel through shared memory (`SharedPage`). It holds the lease
deadline, the node process's pid, its exit release, the PostgreSQL server to kill, and the list of
VIPs if a reload has changed it.

The guardian may be killed or stopped in the middle of a write. Each record therefore has two slots
that are written alternately, and a slot is valid only if its sequence number, size and CRC match.
The reader gets the newest valid slot. At worst that is the previous value, which is safe because
its deadline is earlier. Writing needs no system call.

The sentinel may stall too, and must not resume an old teardown under a newer lease. So it raises
`TeardownFlag` and then rereads the lease, while the guardian cancels the lease and then reads the
flag. Either the sentinel sees the cancellation, or the guardian sees the flag and waits. The
sentinel never waits for the guardian.

The *exit release* is the datagram that gives up the lease of a dead node process. The node process
prepared the datagram in advance. It is sent several times and is not acknowledged. If all copies
are lost, the peers wait for the lease to expire.

The *gate* is the nftables filter that blocks VIP traffic without a lease.
"""

import contextlib
import gc
import json
import mmap
import os
import select
import signal
import socket
import struct
import sys
from binascii import crc32
from typing import Final, NamedTuple, Never

from watchdog.child.packets import (
    PACKET_SIZE_MAX,
    ArmExitRelease,
    PacketError,
    pack,
    unpack_to_guardian,
)
from watchdog.guardian import ledger, scheduling
from watchdog.guardian.directories import tag_of
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import Timer
from watchdog.guardian.network import gate
from watchdog.guardian.network.addresses import family_of
from watchdog.guardian.network.routes import RouteSet
from watchdog.guardian.network.vip import VipSet
from watchdog.guardian.programs import processes
from watchdog.guardian.programs.orphans import OrphanKiller
from watchdog.guardian.programs.spawning import separate
from watchdog.guardian.resources.database import TEXT_SIZE_MAX, ProcessKiller
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.guardian.rules.policy import Due, policy_of, wake_ns
from watchdog.guardian.rules.supervisors import RELEASE_COPIES, RELEASE_GAP_NS
from watchdog.log.history_sink import HistorySink
from watchdog.plan.model import VIP_LIST_SIZE_MAX, Plan, RoutePlan, VipPlan, routes_from
from watchdog.system import activity, libc, slow_start
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND, Instant

# --- shared memory

READS_MAX: Final = 16
"""How often to try reading a shared record. A read can fail while the guardian is writing, but each
write leaves one slot intact, so a retry is likely to succeed."""
SLOTS: Final = 2
_HEAD: Final = struct.Struct("=QII")
"""Slot header: sequence number (0 if unused), payload size, and a CRC over both and the payload."""
_WATCHED: Final = struct.Struct("=?QQQ")
_NODE: Final = struct.Struct("=QQ")

WATCHED_SIZE: Final = _WATCHED.size
NODE_SIZE: Final = _NODE.size + PACKET_SIZE_MAX
SERVER_SIZE: Final = TEXT_SIZE_MAX
TARGETS_SIZE: Final = VIP_LIST_SIZE_MAX
"""The bytes of shared memory for one `CleanupTargets`. Only pages that are written use RAM."""


class WatchedClaim(NamedTuple):
    """The lease that the sentinel enforces if `is_on`. It was last renewed at time `s`."""

    is_on: bool
    s: Instant
    hard_ns: int
    """Time from `s` until the VIPs must be released; 0 if this guardian has never held them."""

    def deadline(self, slack_ns: int) -> Due:
        return Due(self.s, self.hard_ns - slack_ns)

    def is_overdue(self, now: Instant, slack_ns: int) -> bool:
        return self.is_on and self.deadline(slack_ns).is_past(now)


class NodeRecord(NamedTuple):
    """The node process's pid and start time, and its message to peers that gives up the lease."""

    pid: int
    """The pid of the node process, or 0 if none is running."""
    start: int
    exit_release: bytes


class CleanupTargets(NamedTuple):
    """What the sentinel must clean up after a reload has changed the configuration."""

    vips: tuple[VipPlan, ...]
    has_hooks: bool
    had_vips: bool
    """True if nftables rules and a stored VIP list may exist, even if `vips` is now empty."""
    log_json: bool
    has_services: bool = False
    routes: tuple[RoutePlan, ...] = ()


NEVER: Final = WatchedClaim(is_on=False, s=Instant(0, 0), hard_ns=0)
NOBODY: Final = NodeRecord(0, 0, b"")


class SharedRecord:
    """A shared-memory record that alternates between two copies, for one writer and one reader."""

    def __init__(self, memory: memoryview, size_max: int) -> None:
        assert len(memory) == record_size(size_max), "memory of another size"
        half = len(memory) // SLOTS
        self._slots = (memory[:half], memory[half:])
        self._size_max = size_max
        self._number = 0

    def write(self, payload: bytes) -> None:
        assert len(payload) <= self._size_max, "the payload is too large"
        self._number += 1
        slot = self._slots[self._number % SLOTS]
        # Invalidate the slot first. The header makes it valid again, so it is written last.
        slot[: _HEAD.size] = bytes(_HEAD.size)
        slot[_HEAD.size : _HEAD.size + len(payload)] = payload
        slot[: _HEAD.size] = _HEAD.pack(self._number, len(payload), _sum(self._number, payload))

    def read(self) -> bytes | None:
        """Return the newest completely written value, or None if there is none."""
        for _ in range(READS_MAX):
            found = [whole for slot in self._slots if (whole := self._whole(slot))]
            if found:
                return max(found)[1]
        return None

    def _whole(self, slot: memoryview) -> tuple[int, bytes] | None:
        number, size, check = _HEAD.unpack_from(slot)
        if not number or size > self._size_max:
            return None
        payload = bytes(slot[_HEAD.size : _HEAD.size + size])
        return (number, payload) if check == _sum(number, payload) else None


def record_size(size_max: int) -> int:
    """Return the bytes needed for two cache-aligned copies of a value of up to `size_max` bytes."""
    return SLOTS * -(-(_HEAD.size + size_max) // 64) * 64


def _sum(number: int, payload: bytes) -> int:
    return crc32(payload, crc32(number.to_bytes(8, "little") + len(payload).to_bytes(4, "little")))


class SharedPage:
    """Memory shared by the guardian and its sentinel. Create it before the fork."""

    def __init__(self) -> None:
        watched_size = record_size(WATCHED_SIZE)
        node_end = watched_size + record_size(NODE_SIZE)
        server_end = node_end + record_size(SERVER_SIZE)
        memory = memoryview(mmap.mmap(-1, server_end + record_size(TARGETS_SIZE)))
        self._watched = SharedRecord(memory[:watched_size], WATCHED_SIZE)
        self._node = SharedRecord(memory[watched_size:node_end], NODE_SIZE)
        self._server = SharedRecord(memory[node_end:server_end], SERVER_SIZE)
        self._targets = SharedRecord(memory[server_end:], TARGETS_SIZE)
        self._targets.write(b"")
        self.write_watched(NEVER)
        self.write_node(NOBODY)
        self.write_server("")

    def write_watched(self, watched: WatchedClaim) -> None:
        self._watched.write(_WATCHED.pack(watched.is_on, *watched.s, watched.hard_ns))

    def read_watched(self) -> WatchedClaim | None:
        """Return the lease to enforce, or None if no consistent value could be read."""
        payload = self._watched.read()
        if payload is None:
            return None
        is_on, boot_ns, raw_ns, hard_ns = _WATCHED.unpack(payload)
        return WatchedClaim(is_on, Instant(boot_ns, raw_ns), hard_ns)

    def write_node(self, node: NodeRecord) -> None:
        self._node.write(_NODE.pack(node.pid, node.start) + node.exit_release)

    def read_node(self) -> NodeRecord | None:
        """Return the node process record, or None if no consistent value could be read."""
        payload = self._node.read()
        if payload is None:
            return None
        pid, start = _NODE.unpack_from(payload)
        return NodeRecord(pid, start, payload[_NODE.size :])

    def write_server(self, server: str) -> None:
        self._server.write(server.encode())

    def read_server(self) -> str | None:
        """Return the PostgreSQL server to kill, or None if no consistent value could be read."""
        payload = self._server.read()
        return None if payload is None else payload.decode()

    def write_targets(self, targets: CleanupTargets) -> None:
        self._targets.write(json.dumps(targets).encode())

    def read_targets(self) -> CleanupTargets | None:
        """Return the VIPs and hooks to clean up; None if unreadable or no reload has set them."""
        payload = self._targets.read()
        if not payload:
            return None
        rows = CleanupTargets(*json.loads(payload))
        vips = tuple(VipPlan(*row) for row in rows.vips)
        return rows._replace(vips=vips, routes=routes_from(rows.routes))


class TeardownFlag:
    """Raised while the sentinel may act on a lease that it has read. Create it before the fork.

    It is an eventfd, whose lock in the kernel orders the accesses to `SharedPage` around it. With a
    flag in shared memory, a CPU could read before its own write is visible.
    """

    def __init__(self) -> None:
        self.fd = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._poll = select.poll()
        self._poll.register(self.fd, select.POLLIN)

    def __enter__(self) -> None:
        os.eventfd_write(self.fd, 1)

    def __exit__(self, *_: object) -> None:
        os.read(self.fd, COUNT_SIZE)

    def is_raised(self) -> bool:
        os.eventfd_write(self.fd, 0)  # takes the lock, which poll does not
        return bool(self._poll.poll(0))


class ExitReleaseSender:
    """Sends one copy of an exit release to each peer, without blocking. Errors are ignored."""

    def __init__(self) -> None:
        self._sockets: dict[socket.AddressFamily, socket.socket] = {}
        for family in (socket.AF_INET, socket.AF_INET6):
            with contextlib.suppress(OSError):  # a kernel without IPv6
                channel = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
                channel.setblocking(False)
                self._sockets[family] = channel

    def send(self, exit_release: ArmExitRelease) -> None:
        for address, port in exit_release.addresses:
            family = family_of(address)
            channel = self._sockets.get(family)
            if channel:
                with contextlib.suppress(OSError):
                    channel.sendto(exit_release.datagram, (address, port))


# --- the sentinel process

NAME: Final = "qd-sentinel"
READY: Final = b"ready"
PRIORITY: Final = 11
"""Real-time priority; above the guardian's, so that a spinning guardian cannot starve it."""
FAST_RETRIES: Final = 50
FAST_RETRY_NS: Final = MS
"""The interval between the first attempts to clean up after a dead guardian. It is short, because
the peers wait for the exit release."""
RETRY_NS: Final = 50 * MS
LOG_GAP_NS: Final = SECOND
COUNT_SIZE: Final = 8
EXIT_DONE: Final = 0
EXIT_FAILURE: Final = 1


class SentinelContext(NamedTuple):
    """The state that the sentinel inherits from the guardian through fork."""

    plan: Plan
    tag: str
    page: SharedPage
    wake: int
    teardown: TeardownFlag
    node_lock: int
    guardian_lock: int
    guardian: int
    mark: int
    ready: int
    entries: socket.socket | None


def run_sentinel(context: SentinelContext) -> Never:
    """Run the sentinel in the forked child. Never returns, so no guardian code runs there."""
    try:
        # The next guardian must be able to take this lock while the sentinel cleans up.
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
    separate(NAME, {context.wake, context.teardown.fd, context.node_lock, context.ready} | entries)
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
    guardian = libc.pidfd_open(context.guardian)
    if os.getppid() != context.guardian:
        return EXIT_FAILURE  # the guardian died before it could acquire the VIPs
    loop = SentinelLoop(context, guardian, log)
    os.write(context.ready, READY)
    loop.run()
    return EXIT_DONE


def may_send_exit_release(watched: WatchedClaim, now: Instant, *, has_de_escalation: bool) -> bool:
    """Return True if peers may be told that the lease is given up. Call once the VIPs are gone.

    The sentinel cannot run the de-escalation hook, which may have to stop something on another
    host. So if that hook is configured, the result is False until the lease expires.
    """
    if not has_de_escalation or not watched.hard_ns:
        return True
    return Due(watched.s, watched.hard_ns).is_past(now)


class SentinelLoop:
    """The event loop of the sentinel. `guardian` is a pidfd of the guardian."""

    def __init__(self, context: SentinelContext, guardian: int, log: GuardianLog) -> None:
        self._plan = context.plan
        self._tag = tag_of(context.plan.node.data_dir)
        self._page = context.page
        self._wake = context.wake
        self._teardown = context.teardown
        self._slack_ns = context.plan.timing.slack_ns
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
        due = self._watched.deadline(self._slack_ns)
        return now.boot_ns + RETRY_NS if due.is_past(now) else wake_ns(now, [due])

    def _is_overdue(self) -> bool:
        now = clock.now()  # first, or a stall would expire a lease that has been renewed since
        self._read()
        return self._watched.is_overdue(now, self._slack_ns)

    def _check(self) -> None:
        if not self._is_overdue():
            self._is_off = False
            return
        # A stalled guardian that runs briefly may finish its current action, such as adding a VIP.
        # So repeat the teardown until the shared page changes.
        with self._teardown:
            if not self._is_overdue():
                self._is_off = False
                return
            why = self._tear_down(self._node.pid, is_again=self._is_off)
        if why:
            self._is_off = False
            self._log_remaining(why)
        elif not self._is_off:
            self._is_off = True
            self._log.alarm("sentinel_acted", why="the guardian did not de-escalate in time")

    def _read(self) -> None:
        """Reread the shared memory. A record that cannot be read keeps its previous value."""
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
        server = self._killer.kill() if self._killer and self._watched.is_on else ""
        services = self._services.kill_exclusive() if self._services and self._watched.is_on else ""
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
            ledger.forget_vips(self._plan.node.data_dir)

    def _kill_everything(self) -> str:
        left = self._tear_down(0, is_again=False)
        node = self._node
        # A surviving node process could still use the lease that the exit release gives up.
        if node.pid and not processes.ensure_dead(node.pid, node.start):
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
                        clock.pause(RELEASE_GAP_NS / SECOND)
                    sender.send(exit_release)


# --- the guardian's side

READY_WITHIN_S: Final = 10
ERROR_SIZE_MAX: Final = 4096
END_WITHIN_MS: Final = 2000
TEARDOWN_POLL_MS: Final = 5
TEARDOWN_POLLS: Final = 400
"""Limits the wait for the sentinel's teardown. A count does not expire in a paused machine."""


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
    """Fork the sentinel and wait until it is ready. Raises SentinelError.

    `mark` is the number that identifies this guardian's descendants. `entries` is the socket to the
    event history.
    """
    processes.boot_id()  # cached now, so that the sentinel cannot fail to read it
    page = SharedPage()
    wake = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
    readable, writable = os.pipe2(os.O_CLOEXEC)
    context = SentinelContext(
        plan=plan,
        tag=tag,
        page=page,
        wake=wake,
        teardown=TeardownFlag(),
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
    created = Sentinel(pid, context)
    problem = _wait_until_ready(pid, readable)
    if problem:
        created.stop()
        raise SentinelError(problem)
    return created


def _wait_until_ready(pid: int, readable: int) -> str:
    poll = select.poll()
    poll.register(readable, select.POLLIN)
    waits_s = slow_start.waits_s(READY_WITHIN_S, lambda: activity.sample_tree(pid))
    try:
        if not any(poll.poll(1000 * wait_s) for wait_s in waits_s):
            return f"the sentinel did not start within {READY_WITHIN_S} s"
        payload = os.read(readable, ERROR_SIZE_MAX)
    finally:
        os.close(readable)
    if payload == READY:
        return ""
    return (
        payload.decode("utf-8", "replace") or "the sentinel died at its start; see the lines above"
    )


class Sentinel:
    """The guardian's handle on its sentinel. Only `unwatch` and `stop` can block."""

    def __init__(self, pid: int, context: SentinelContext) -> None:
        self.pid = pid
        self.pidfd = libc.pidfd_open(pid)
        self._page = context.page
        self._wake = context.wake
        self._teardown = context.teardown
        self._slack_ns = context.plan.timing.slack_ns
        self._watched = NEVER
        self._node = NOBODY

    def watch(self, s: Instant, hard_ns: int) -> bool:
        """Make the sentinel enforce a lease that expires `hard_ns` after the time `s`.

        Call this before acquiring the VIPs and before each lease renewal. Return False if the
        previous deadline has passed, so that the sentinel may have acted.
        """
        previous, self._watched = self._watched, WatchedClaim(is_on=True, s=s, hard_ns=hard_ns)
        self._page.write_watched(self._watched)
        # A renewal needs no wake-up: the sentinel rereads the page at the old deadline.
        if not previous.is_on:
            os.eventfd_write(self._wake, 1)
        return not previous.is_overdue(clock.now(), self._slack_ns)

    def is_overdue(self) -> bool:
        return self._watched.is_overdue(clock.now(), self._slack_ns)

    def unwatch(self) -> bool:
        """Cancel the sentinel's deadline, as VIPs and resources are confirmed released.

        Wait for a teardown that it has begun; the guardian has no lease to enforce meanwhile.
        Return False if the sentinel did not finish, and was killed.
        """
        self._watched = self._watched._replace(is_on=False)
        self._page.write_watched(self._watched)
        for _ in range(TEARDOWN_POLLS):
            if not self._teardown.is_raised() or processes.has_exited(self.pidfd, TEARDOWN_POLL_MS):
                return True
        self._kill()
        return False

    def _kill(self) -> None:
        with contextlib.suppress(OSError):  # the process has already exited
            libc.pidfd_send_signal(self.pidfd, signal.SIGKILL)

    def node_started(self, pid: int) -> None:
        """Tell the sentinel that the unreaped child `pid` is the node process."""
        found = None
        with contextlib.suppress(PermissionError):  # a hidden process counts as alive anyway
            found = processes.checked_stat_of(pid)
        self._node = NodeRecord(pid, found.start if found else 0, b"")
        self._page.write_node(self._node)

    def node_gone(self) -> None:
        """Tell the sentinel that the node process has exited.

        Its exit release is kept, so that the sentinel can send it if the guardian dies too.
        """
        self._node = self._node._replace(pid=0, start=0)
        self._page.write_node(self._node)

    def arm_exit_release(self, exit_release: ArmExitRelease) -> None:
        """Store the lease release that the sentinel sends to peers if the guardian dies."""
        self._node = self._node._replace(exit_release=pack(exit_release))
        self._page.write_node(self._node)

    def register_server(self, server: str) -> None:
        """Record the PostgreSQL server to kill when the lease expires; empty for none."""
        self._page.write_server(server)
        if self._watched.is_on:  # wake the sentinel so that it opens a pidfd of the postmaster
            os.eventfd_write(self._wake, 1)

    def assign(self, targets: CleanupTargets) -> None:
        """Replace the VIPs and hooks that the sentinel cleans up if the guardian fails."""
        self._page.write_targets(targets)
        os.eventfd_write(self._wake, 1)

    def stop(self) -> None:
        """Kill and reap the sentinel, even if it is frozen. The VIPs must be released first."""
        self._kill()
        processes.has_exited(self.pidfd, END_WITHIN_MS)
        # The reaper may already have reaped it.
        with contextlib.suppress(ChildProcessError), scheduling.lowest_priority():
            os.waitpid(self.pid, os.WNOHANG)
        os.close(self.pidfd)
        os.close(self._wake)
        os.close(self._teardown.fd)
