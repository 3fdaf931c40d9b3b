"""The nftables VIP filter (gate), which passes VIP traffic only while the lease is valid.

In nftables, the lease is a set element with a timeout. Each renewal must consume a *ticket*: a
short-lived element that was added before the heartbeat was sent. A stalled process finds its ticket
expired, so it cannot renew late (docs/internals/election.md, "The kernel gate").

The gate also covers the port of a PostgreSQL primary, on all addresses. Those rules are added only
after a renewal, so they never block a server that has not had the lease, and before its reply, so
no server is promoted without them.

All nftables calls run in a thread, because other programs' transactions may delay them. Each
request to add a ticket or the lease gets exactly one reply, in order, signalled through `fd`.
"""

import _thread
import contextlib
import errno
import os
from collections import deque
from collections.abc import Callable
from typing import Final

from watchdog.guardian import scheduling
from watchdog.guardian.network.nft import ruleset, tables
from watchdog.guardian.network.nft.backlog import DeleteTables, GateJobQueue, Job, UpdateTables
from watchdog.guardian.network.nft.ruleset import TIMEOUT_MAX_MS, TIMEOUT_MIN_MS
from watchdog.guardian.network.nft.tables import NftSocket
from watchdog.guardian.rules import actions as act
from watchdog.plan.model import VipPlan
from watchdog.timing.instant import MS

STACK_SIZE: Final = 256 * 1024
END_S: Final = 2.0
COUNT_SIZE: Final = 8
TRIAL_MS: Final = 1000
_TRIAL: Final = "_trial"
_TRIAL_VIPS: Final = {4: ("192.0.2.1", 32), 6: ("2001:db8::1", 128)}
"""Documentation addresses (RFC 5737, 3849), so that the self-test drops no real traffic."""
_ABSENT: Final = (errno.EPROTONOSUPPORT, errno.EOPNOTSUPP, errno.EAFNOSUPPORT, errno.EINVAL)
"""Errors of a kernel without nf_tables."""
REQUIRED: Final = (
    'cluster.gate = "nft", but this kernel does not support it: {why}; use Linux 5.16 or newer '
    'with nf_tables, or gate = "auto" or "none" on all nodes (docs/reference/commands.md)'
)
UNAVAILABLE: Final = "{why}; a frozen machine may answer beyond its lease"


def attempt(
    vips: tuple[VipPlan, ...], tag: str, scheduling_class: str
) -> "tuple[Gate | None, str]":
    """Create the nftables VIP filter, initially blocking. Return (filter, "") or (None, reason)."""
    why = trial(vips, tag)
    if why:
        return None, why
    try:
        return Gate(vips, tag, scheduling_class), ""
    except OSError as error:
        return None, error.strerror or str(error)


def trial(vips: tuple[VipPlan, ...], tag: str) -> str:
    """Test nftables support with temporary tables. Return an error message, or "".

    The test creates all chains on the loopback interface, then adds and renews a lease. It also
    verifies that the single-use entry that permits a renewal cannot be used twice.
    """
    kinds = sorted({vip.family for vip in vips})
    harmless = tuple(VipPlan(f"v{kind}", *_TRIAL_VIPS[kind], kind, "lo") for kind in kinds)
    kernel = NftSocket()
    created = tables.GateTables(ruleset.table_name(tag) + _TRIAL, harmless, kernel)
    try:
        created.make()
        why = created.open(1, 1, TRIAL_MS).why or created.arm(1, 1, TRIAL_MS, 2, TRIAL_MS).why
        why = why or created.arm(1, 2, TRIAL_MS).why
        if not why and not created.arm(1, 2, TRIAL_MS).why:
            why = "a spent ticket armed the gate again"
        created.remove()
    except OSError as error:
        return f"nf_tables: {error.strerror or error}"
    finally:
        kernel.close()
    return why


def clear(tag: str) -> str:
    """Delete the nftables tables left by a previous guardian with `tag`. Return an error or ""."""
    kernel = NftSocket()
    name = ruleset.table_name(tag)
    try:
        for table in (name, name + _TRIAL):
            tables.remove(kernel, table)
    except OSError as error:
        if error.errno in _ABSENT:
            return ""
        return f"tables {name}: {error.strerror or error}; `nft list tables` shows them"
    finally:
        kernel.close()
    return ""


class Gate:
    """The nftables VIP filter and its worker thread. `fd` is readable when replies are waiting.

    The filter initially blocks VIP traffic. Only `end` and the constructor (raises OSError) block.
    """

    def __init__(self, vips: tuple[VipPlan, ...], tag: str, scheduling_class: str) -> None:
        self._kernel = NftSocket()
        self._tables = tables.GateTables(ruleset.table_name(tag), vips, self._kernel)
        self._tables.make()
        self._ports: tuple[int, ...] = ()
        self._class = scheduling_class
        self._backlog = GateJobQueue()
        self._lock = _thread.allocate_lock()
        self._answers: deque[act.Input | str] = deque()
        """Replies from the worker thread. A string is the result of replacing the VIP list."""
        self._changed: deque[Callable[[str], None]] = deque()
        self._running = _thread.allocate_lock()
        self._running.acquire()
        self._is_done = False
        self._is_ended = False
        self._wake = os.eventfd(0, os.EFD_CLOEXEC)
        self.fd = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        _thread.stack_size(STACK_SIZE)
        _thread.start_new_thread(self._serve, ())

    def open_ticket(self, no: int, round_no: int, timeout_ns: int) -> None:
        """Queue adding a ticket: a short-lived nftables entry that permits one lease renewal."""
        self._ask(act.OpenTicket(no, round_no, timeout_ns))

    def arm(
        self, no: int, round_no: int, timeout_ns: int, ahead: int = 0, ahead_ns: int = 0
    ) -> None:
        """Queue a lease renewal in nftables. It consumes the entry that `open_ticket` added."""
        self._ask(act.ArmGate(no, round_no, timeout_ns, ahead, ahead_ns))

    def close_lease(self) -> None:
        """Block VIP traffic and cancel pending lease renewals, before any other queued job runs."""
        self._ask(act.CloseGate())

    def check(self) -> None:
        """Queue a check of the nftables tables. Only missing or changed tables are reported."""
        self._ask(act.CheckMachine())

    def change(self, vips: tuple[VipPlan, ...], done: Callable[[str], None]) -> None:
        """Replace the filtered VIPs, keeping the lease. `done` later receives an error or ""."""
        assert not self._changed, "two changes at once"
        self._changed.append(done)
        self._ask(UpdateTables(vips))

    def cover_ports(self, ports: tuple[int, ...]) -> None:
        """Filter these local TCP ports from the next renewal on. Without any, unblock them now."""
        is_freed, self._ports = bool(self._ports and not ports), ports
        if is_freed:
            self.check()

    def read_replies(self, feed: Callable[[act.Input], None]) -> None:
        if not self._is_ended:
            with contextlib.suppress(BlockingIOError):
                os.read(self.fd, COUNT_SIZE)
        for _ in range(len(self._answers)):
            answer = self._answers.popleft()
            if isinstance(answer, str):
                self._changed.popleft()(answer)
            else:
                feed(answer)

    def end(self) -> None:
        """Delete the nftables tables, waiting a limited time for the worker thread.

        If that times out, the tables remain, and they block the VIPs when the lease expires.
        """
        if self._is_ended:
            return
        self._ask(DeleteTables())
        self._is_ended = self._running.acquire(timeout=END_S)
        if self._is_ended:
            os.close(self._wake)
            os.close(self.fd)

    def _ask(self, job: Job) -> None:
        if self._is_ended:
            return
        with self._lock:
            self._backlog.put(job)
        os.eventfd_write(self._wake, 1)

    # --- in the thread

    def _serve(self) -> None:
        try:
            scheduling.apply_to_self(self._class)
            while self._turn():
                pass
            self._is_done = True
        finally:
            self._kernel.close()
            if not self._is_done:
                self._answer(act.GateChecked(False, "the gate's thread has failed"))
            self._running.release()

    def _turn(self) -> bool:
        """Run one job, or wait for one. Return False after the tables were deleted."""
        with self._lock:
            job = self._backlog.take()
            refused = list(self._backlog.refused)
            self._backlog.refused.clear()
        for dropped, why in refused:
            self._reply(dropped, why)
        match job:
            case None:
                os.read(self._wake, COUNT_SIZE)  # unlike eventfd_read, this survives a SIGSTOP
            case act.OpenTicket() | act.ArmGate():
                self._spend(job)
            case act.CloseGate():
                self._report(self._tables.close())
            case act.CheckMachine():
                if not self._ports:
                    self._report(self._tables.cover_ports(()))
                self._report(self._tables.check())
            case UpdateTables(vips):
                checked = self._tables.check()
                self._report(checked)
                self._answer(checked.why or self._tables.change(vips))
            case DeleteTables():
                self._remove()
                return False
        return True

    def _spend(self, job: act.OpenTicket | act.ArmGate) -> None:
        timeout_ms = job.timeout_ns // MS
        if not TIMEOUT_MIN_MS <= timeout_ms <= TIMEOUT_MAX_MS:
            self._reply(job, f"a timeout of {timeout_ms} ms is out of range")
            return
        if isinstance(job, act.OpenTicket):
            outcome = self._tables.open(job.no, job.round, timeout_ms)
        else:
            ahead_ms = min(job.ahead_ns // MS, TIMEOUT_MAX_MS)
            outcome = self._tables.arm(job.no, job.round, timeout_ms, job.ahead, ahead_ms)
            if not outcome.why:
                outcome = self._tables.cover_ports(self._ports)
        self._report(outcome)
        self._reply(job, outcome.why)

    def _reply(self, job: act.OpenTicket | act.ArmGate, why: str) -> None:
        answer = act.TicketOpened if isinstance(job, act.OpenTicket) else act.GateArmed
        self._answer(answer(job.no, job.round, not why, why))

    def _report(self, outcome: tables.GateResult) -> None:
        if outcome.is_lost:
            self._answer(act.GateChecked(False, outcome.why))
        elif outcome.remade:
            self._answer(act.GateChecked(True, outcome.remade))

    def _remove(self) -> None:
        try:
            self._tables.remove()
        except OSError as error:
            self._answer(act.GateChecked(False, f"not removed: {error.strerror or error}"))

    def _answer(self, answer: act.Input | str) -> None:
        self._answers.append(answer)
        os.eventfd_write(self.fd, 1)
