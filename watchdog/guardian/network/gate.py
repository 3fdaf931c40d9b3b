"""The *gate*: nftables rules that pass VIP traffic only while this node's lease is valid.

In nftables, the lease is a set element with a timeout. Each renewal must consume a *ticket*: a
short-lived element that was added before the heartbeat was sent. A stalled process finds its ticket
expired, so it cannot renew late (docs/internals/election.md, "The kernel gate").

The gate also covers the port of a PostgreSQL primary, on all addresses. Those rules are added only
after a renewal, so they never block a server that has not had the lease, and before its reply, so
no server is promoted without them.

All nftables calls run in a thread, because other programs' transactions may delay them. Each
request to add a ticket or the lease gets exactly one reply, in order, signalled through `fd`.

`Gate` is the interface for the event loop. In its thread, `GateTables` creates, updates, verifies
and deletes the tables. Only one thread may use the tables. New tables block VIP traffic. Tables
that another program has changed are recreated, not repaired. An empty error message (`why`) means
success.

The kernel gives every created or replaced object a new handle and never reuses one. So the same
handles in the same order, on the same netfilter hooks, mean the same rules.

The kernel processes a request within `send`, so a call blocks only on the kernel's own lock. After
an unparsable reply the socket is closed, so that later replies cannot be mismatched.
"""

import _thread
import contextlib
import errno
import os
import socket
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from watchdog.guardian import scheduling
from watchdog.guardian.loop import start_thread
from watchdog.guardian.network import nft_codec, ruleset
from watchdog.guardian.network.addresses import SOL_NETLINK
from watchdog.guardian.network.nft_codec import (
    FAMILIES,
    GETCHAIN,
    GETGEN,
    GETRULE,
    GETSET,
    GETTABLE,
    INET,
    NETDEV,
    NEWCHAIN,
    NEWGEN,
    NEWRULE,
    NEWSET,
    NEWTABLE,
    NftReply,
    NftRequest,
)
from watchdog.guardian.network.ruleset import LEASE, TICKETS, TIMEOUT_MAX_MS, TIMEOUT_MIN_MS, chains
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.gating import DeleteTables, GateJobQueue, Job, UpdateTables
from watchdog.plan.model import VipPlan
from watchdog.system import netlink
from watchdog.timing.instant import MS

# --- listing and comparing objects

GENERATION: Final = NftRequest(GETGEN, 0, 0, b"")


class _Shape(NamedTuple):
    """The numbers of the netlink attributes that identify one kind of nftables object."""

    word: str
    name: int
    handle: int
    other: tuple[int, ...]
    """Further attributes to compare: a table's flags and use count, a chain's hook and policy."""


_SHAPES: Final = {
    NEWTABLE: _Shape("table", 1, 4, (2, 3)),
    NEWCHAIN: _Shape("chain", 3, 2, (4, 5)),
    NEWSET: _Shape("set", 2, 16, ()),
    NEWRULE: _Shape("rule in chain", 2, 3, ()),
}
_TABLE: Final = 1


class NftObject(NamedTuple):
    """A table, chain, set or rule. `known_by` has the attributes that change if it is modified."""

    text: str
    known_by: tuple[bytes, ...]


def questions(table: str, families: Sequence[int], interfaces: Sequence[str]) -> list[NftRequest]:
    """Return the queries that list all objects of the gate's tables."""
    found = []
    of_table = nft_codec.text(_TABLE, table)
    for family in families:
        sets = (LEASE, TICKETS) if family == INET else (LEASE,)
        names = () if family == NETDEV and not interfaces else chains(family)
        found += [NftRequest(GETCHAIN, 0, family, of_table + nft_codec.text(3, n)) for n in names]
        found += [NftRequest(GETSET, 0, family, of_table + nft_codec.text(2, n)) for n in sets]
        found.append(NftRequest(GETRULE, netlink.NLM_F_DUMP, family, of_table))
        found.append(table_question(table, family))  # last, so that its use count reveals additions
    return found


def table_question(table: str, family: int) -> NftRequest:
    return NftRequest(GETTABLE, 0, family, nft_codec.text(_TABLE, table))


def objects(answers: Sequence[NftReply], table: str) -> list[NftObject]:
    """Return the objects in `answers` that belong to `table`. Raises ValueError."""
    found = []
    for answer in answers:
        if answer.kind not in _SHAPES:
            raise ValueError(f"nf_tables: an answer of kind {answer.kind}")
        shape = _SHAPES[answer.kind]
        attributes = nft_codec.parse(answer.attributes)
        if nft_codec.name(nft_codec.only(attributes, _TABLE)) != table:
            continue
        handle = nft_codec.only(attributes, shape.handle)
        other = tuple(nft_codec.only(attributes, kind) for kind in shape.other)
        found.append(NftObject(_text(answer.kind, answer.family, attributes), (handle, *other)))
    return found


def generation(answers: Sequence[NftReply]) -> int:
    """Return the ruleset's generation number from a GETGEN reply. Raises ValueError."""
    for answer in answers:
        if answer.kind == NEWGEN:
            return nft_codec.number(nft_codec.only(nft_codec.parse(answer.attributes), 1))
    raise ValueError("nf_tables: no generation")


def difference(created: Sequence[NftObject], found: Sequence[NftObject]) -> str:
    """Describe how the objects `found` in the kernel differ from those that were `created`."""
    if not found:
        return "all its tables are gone"
    for item in created:
        if item not in found:
            return f"its {item.text} is gone or was changed"
    return "something was added to its tables"


def describe(request: NftRequest) -> str:
    if request.kind not in _SHAPES:
        return f"{FAMILIES[request.family]}, request {request.kind}"
    return _text(request.kind, request.family, nft_codec.parse(request.attributes))


def _text(kind: int, family: int, attributes: Sequence[tuple[int, bytes]]) -> str:
    shape = _SHAPES[kind]
    name = nft_codec.name(nft_codec.only(attributes, shape.name))
    return f"{FAMILIES.get(family, family)} {shape.word} {name}"


# --- the netlink socket

NETLINK_NETFILTER: Final = 12
NETLINK_CAP_ACK: Final = 10
BUFFER_SIZE: Final = 1 << 20
ANSWERS_MAX: Final = 4096
DUMPS_MAX: Final = 8


class NftRefusedError(OSError):
    """The kernel has rejected a transaction. `errors` lists (sequence number, errno) pairs."""

    def __init__(self, errors: list[tuple[int, int]]) -> None:
        code = errors[0][1]
        super().__init__(code, os.strerror(code))
        self.errors = errors


class NftSocket:
    """An nf_tables netlink socket, opened on first use."""

    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        self._seq = 0

    def transact(self, data: bytes | bytearray, size: int) -> None:
        """Send an encoded batch of `size` messages. Raises NftRefusedError or another OSError."""
        try:
            outcomes = self._exchange(data)
        except ValueError as error:
            self.close()
            raise OSError(errno.EBADMSG, str(error)) from None
        errors = [(seq, code) for seq, code in outcomes if code]
        if errors:
            raise NftRefusedError(errors)
        if outcomes != [(size, 0)]:
            self.close()
            raise OSError(errno.EBADMSG, f"nf_tables: {len(outcomes)} acknowledgements, not one")

    def do(self, requests: list[NftRequest]) -> None:
        """Send `requests` as one transaction. Raises NftRefusedError or another OSError."""
        self.transact(nft_codec.batch(requests), len(requests))

    def ask(self, request: NftRequest) -> list[NftReply]:
        """Send a query and return its replies, retrying an interrupted dump. Raises OSError."""
        for _ in range(DUMPS_MAX):
            try:
                found = self._ask(request)
            except ValueError as error:
                self.close()
                raise OSError(errno.EBADMSG, str(error)) from None
            if found is not None:
                return found
        raise OSError(errno.EAGAIN, "nf_tables: the rules change all the time")

    def close(self) -> None:
        if self._socket:
            self._socket.close()
            self._socket = None

    def _exchange(self, data: bytes | bytearray) -> list[tuple[int, int]]:
        link = self._open()
        link.send(data)
        found: list[tuple[int, int]] = []
        for _ in range(ANSWERS_MAX):
            try:
                found += nft_codec.outcome(link.recv(netlink.RECEIVE_SIZE, socket.MSG_DONTWAIT))
            except BlockingIOError:
                return found
        raise ValueError("nf_tables: no end of outcomes")

    def _ask(self, request: NftRequest) -> list[NftReply] | None:
        link = self._open()
        self._seq += 1
        is_list = request.flags & netlink.NLM_F_DUMP == netlink.NLM_F_DUMP
        link.send(request.pack(self._seq, 0 if is_list else netlink.NLM_F_ACK))
        found: list[NftReply] = []
        is_torn = False
        for _ in range(ANSWERS_MAX):
            data = link.recv(netlink.RECEIVE_SIZE, socket.MSG_DONTWAIT)
            answers, is_end = nft_codec.answers(data, self._seq)
            is_torn = is_torn or nft_codec.was_torn(data)
            found += answers
            if is_end:
                return None if is_torn else found
        raise ValueError("nf_tables: no end of answers")

    def _open(self) -> socket.socket:
        if self._socket is None:
            kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC
            link = socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER)
            try:
                link.bind((0, 0))
                link.setsockopt(SOL_NETLINK, NETLINK_CAP_ACK, 1)
                link.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_SIZE)
                link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_SIZE)
            except OSError:
                link.close()
                raise
            self._socket = link
        return self._socket


# --- the tables

FAILED_CHECKS_MAX: Final = 5
"""Number of consecutive failed checks after which the gate counts as unusable."""
_GENERATIONS: Final = 1 << 32


class GateResult(NamedTuple):
    """The result of changing the gate. `why` is the error, or "" on success.

    If the tables had to be recreated, `remade` gives the reason. `is_lost` means that the gate is
    unusable. A failure to delete the lease element does not set `is_lost`, because that element
    expires anyway.
    """

    why: str
    remade: str = ""
    is_lost: bool = False


class GateTables:
    """The nftables tables of one gate. Nothing exists in the kernel until `make` is run."""

    def __init__(self, table: str, vips: tuple[VipPlan, ...], kernel: NftSocket) -> None:
        self._table = table
        self._kernel = kernel
        self._interfaces: dict[str, int] = {}
        """The index that each interface had when the tables were created. A different index shows
        that the interface was deleted and created again."""
        self.ports: tuple[int, ...] = ()
        self._prepare(vips)
        self._created: tuple[NftObject, ...] = ()
        self._generation = 0
        self._commits = 0
        """How many transactions we have committed since reading the ruleset's generation number."""
        self._is_counted = False
        """True if `_commits` matches the kernel's count of our transactions. The kernel does not
        count a transaction that changes nothing, so this is False after any that may have been a
        no-op."""
        self._is_proven = False
        self._unanswered = 0

    def _prepare(self, vips: tuple[VipPlan, ...]) -> None:
        table, self._vips = self._table, vips
        self._families = ruleset.GateSetup(table, vips, ()).families
        self._opening = ruleset.BatchTemplate(ruleset.opening(table))
        self._arming = ruleset.BatchTemplate(ruleset.arming(table, self._families))
        self._renewing = ruleset.BatchTemplate(ruleset.arming(table, self._families, is_ahead=True))
        self._closing = ruleset.BatchTemplate(ruleset.closing(table, self._families))

    def make(self) -> None:
        """Create all tables, blocking the VIPs. Raises OSError, naming the rejected object."""
        self._interfaces = _present(self._vips)
        setup = ruleset.GateSetup(self._table, self._vips, tuple(self._interfaces), self.ports)
        self._do(ruleset.creation(setup))
        self._remember(setup)

    def change(self, vips: tuple[VipPlan, ...]) -> str:
        """Atomically replace the rules with those for `vips`. Return an error message, or "".

        Call `check` first; otherwise another program's changes would be accepted as ours.
        """
        return self._replace(vips, self.ports)

    def cover_ports(self, ports: tuple[int, ...]) -> GateResult:
        """Set the local TCP ports that the gate blocks when there is no lease.

        The current lease is kept, unless the tables are damaged and have to be recreated.
        """
        if ports == self.ports:
            return GateResult("")
        try:
            why = self._missing() or self._replace(self._vips, ports)
        except OSError as error:
            why = _text_of(error)
        self.ports = ports
        return self._remake(why) if why else GateResult("")

    def _replace(self, vips: tuple[VipPlan, ...], ports: tuple[int, ...]) -> str:
        interfaces = _present(vips)
        old = ruleset.GateSetup(self._table, self._vips, tuple(self._interfaces))
        new = ruleset.GateSetup(self._table, vips, tuple(interfaces), ports)
        try:
            self._do(ruleset.replacement(old, new))
            self._interfaces, self._created = interfaces, ()
            self._prepare(vips)
            self._remember(new)
        except OSError as error:
            return _text_of(error)
        return ""

    def _do(self, requests: list[nft_codec.NftRequest]) -> None:
        try:
            self._kernel.do(requests)
        except NftRefusedError as error:
            seq, code = error.errors[0]
            what = describe(requests[seq - 1]) if seq else "the transaction"
            raise OSError(code, f"{what}: {os.strerror(code)}") from None

    def _remember(self, setup: ruleset.GateSetup) -> None:
        self._is_proven = False
        self._count_from(self._read_generation())
        self._created = self._list()
        if len(self._created) != ruleset.object_count(setup):
            self._created = ()  # another program interfered; the next check recreates the tables

    def open(self, no: int, round_no: int, timeout_ms: int) -> GateResult:
        """Add the ticket for renewal `round_no` of leadership period `no`."""
        self._opening.fill(no, round_no, timeout_ms)
        try:
            self._transact(self._opening)
        except NftRefusedError as error:
            if error.errno != errno.ENOENT:
                return GateResult(_text_of(error))
            remade = self._remake("its table is gone")
            return remade if remade.why else self._open_again(remade.remade)
        except OSError as error:
            return GateResult(_text_of(error))
        return GateResult("")

    def arm(
        self, no: int, round_no: int, timeout_ms: int, ahead: int = 0, ahead_ms: int = 0
    ) -> GateResult:
        """Let VIP traffic pass for `timeout_ms`, as lease renewal number `round_no`.

        This consumes the renewal's ticket; without it, nothing changes. If `ahead` is not 0, a
        ticket for renewal number `ahead` is added too, valid for `ahead_ms`.
        """
        how = self._renewing if ahead else self._arming
        how.fill(no, round_no, timeout_ms, ahead, ahead_ms)
        try:
            self._transact(how)
        except NftRefusedError as error:
            # The last message of the transaction deletes the ticket.
            if error.errors == [(how.size, errno.ENOENT)]:
                return GateResult(f"the ticket of round {round_no} has expired or was spent")
            if error.errno != errno.ENOENT:
                return GateResult(_text_of(error))
            remade = self._remake("its table is gone")
            if remade.why:
                return remade
            return GateResult("the gate's tables had been deleted", remade.remade)
        except OSError as error:
            return GateResult(_text_of(error))
        return GateResult(self._prove())

    def close(self) -> GateResult:
        """Block VIP traffic, by deleting the lease and all tickets in one transaction."""
        self._is_proven = False
        self._is_counted = False  # a no-op transaction does not increment the generation
        try:
            self._transact(self._closing)
        except NftRefusedError as error:
            if error.errno == errno.ENOENT:
                return self._remake("its table is gone")
            return GateResult(_text_of(error))
        except OSError as error:
            return GateResult(_text_of(error))
        return GateResult("")

    def check(self) -> GateResult:
        """Verify that the tables are unchanged, and recreate them otherwise."""
        try:
            missing = self._missing()
        except OSError as error:
            # The ruleset may be changing constantly, or memory may be short. Retry at the next
            # check.
            self._unanswered += 1
            return GateResult(_text_of(error), is_lost=self._unanswered >= FAILED_CHECKS_MAX)
        self._unanswered = 0
        return self._remake(missing) if missing else GateResult("")

    def remove(self) -> None:
        remove_tables(self._kernel, self._table)

    def _missing(self) -> str:
        """Describe what has changed since the tables were created, or return "". Raises OSError."""
        moved = _interface_difference(self._interfaces, _present(self._vips))
        if moved:
            return moved
        generation = self._read_generation()
        if not self._is_only_ours(generation):
            found = self._list()
            if not self._created or found != self._created:
                return difference(self._created, found)
            self._count_from(generation)
        return ""

    def _is_only_ours(self, generation: int) -> bool:
        """Return True if no other program has committed a transaction since the last listing."""
        expected = (self._generation + self._commits) % _GENERATIONS
        return bool(self._created) and self._is_counted and generation == expected

    def _count_from(self, generation: int) -> None:
        self._generation, self._commits, self._is_counted = generation, 0, True

    def _remake(self, why: str) -> GateResult:
        try:
            self.make()
        except OSError as error:
            self._created = ()
            return GateResult(f"{why}, and it cannot be recreated: {error.strerror}", is_lost=True)
        return GateResult("", f"{why}; it was recreated, closed")

    def _open_again(self, remade: str) -> GateResult:
        try:
            self._transact(self._opening)
        except OSError as error:
            return GateResult(_text_of(error), remade)
        return GateResult("", remade)

    def _prove(self) -> str:
        """Verify that the kernel has the lease element. Return an error message, or "".

        Only the first renewal after the gate was closed or its rules were replaced is verified.
        """
        if self._is_proven:
            return ""
        for family in self._families:
            try:
                self._kernel.ask(ruleset.question(self._table, family))
            except OSError as error:
                return f"the lease does not read back from {nft_codec.FAMILIES[family]}: {error}"
        self._is_proven = True
        return ""

    def _transact(self, how: ruleset.BatchTemplate) -> None:
        self._kernel.transact(how.data, how.size)
        self._commits += 1

    def _read_generation(self) -> int:
        try:
            return generation(self._kernel.ask(GENERATION))
        except ValueError as error:
            raise OSError(errno.EBADMSG, str(error)) from None

    def _list(self) -> tuple[NftObject, ...]:
        found: list[NftObject] = []
        for question in questions(self._table, self._families, tuple(self._interfaces)):
            try:
                found += objects(self._kernel.ask(question), self._table)
            except FileNotFoundError:
                continue  # the caller notices the shorter list
            except ValueError as error:
                raise OSError(errno.EBADMSG, str(error)) from None
        return tuple(found)


def remove_tables(kernel: NftSocket, table: str) -> None:
    """Delete the tables of that name in all families. Raises OSError."""
    found = []
    for family in nft_codec.FAMILIES:
        try:
            kernel.ask(table_question(table, family))
        except OSError as error:
            if error.errno not in {errno.ENOENT, errno.EOPNOTSUPP, errno.EAFNOSUPPORT}:
                raise
        else:
            found.append(family)
    if found:
        kernel.do(ruleset.removal(table, found))


def _present(vips: tuple[VipPlan, ...]) -> dict[str, int]:
    found = {}
    for interface in dict.fromkeys(vip.interface for vip in vips):
        with contextlib.suppress(OSError):
            found[interface] = socket.if_nametoindex(interface)
    return found


def _interface_difference(created: Mapping[str, int], present: Mapping[str, int]) -> str:
    """Describe how the interfaces have changed since the tables were created, or return "".

    Deleting an interface deletes its chain without changing the ruleset's generation.
    """
    for name in {**created, **present}:
        if name not in present:
            return f"interface {name} has gone"
        if name not in created:
            return f"interface {name} has come"
        if created[name] != present[name]:
            return f"interface {name} has gone and come back"
    return ""


def _text_of(error: OSError) -> str:
    return f"nf_tables: {error.strerror or error}"


# --- the gate and its thread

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
    """Test the kernel's support and create a closed gate. Return (gate, "") or (None, reason)."""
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
    verifies that a ticket cannot be used twice.
    """
    kinds = sorted({vip.family for vip in vips})
    harmless = tuple(VipPlan(f"v{kind}", *_TRIAL_VIPS[kind], kind, "lo") for kind in kinds)
    kernel = NftSocket()
    created = GateTables(ruleset.table_name(tag) + _TRIAL, harmless, kernel)
    try:
        created.make()
        why = created.open(1, 1, TRIAL_MS).why or created.arm(1, 1, TRIAL_MS, 2, TRIAL_MS).why
        why = why or created.arm(1, 2, TRIAL_MS).why
        if not why and not created.arm(1, 2, TRIAL_MS).why:
            why = "a spent ticket armed the gate again"
        created.remove()
    except OSError as error:
        return _text_of(error)
    finally:
        kernel.close()
    return why


def clear(tag: str) -> str:
    """Delete the nftables tables left by a previous guardian with `tag`. Return an error or ""."""
    kernel = NftSocket()
    name = ruleset.table_name(tag)
    try:
        for table in (name, name + _TRIAL):
            remove_tables(kernel, table)
    except OSError as error:
        if error.errno in _ABSENT:
            return ""
        return f"tables {name}: {error.strerror or error}; `nft list tables` shows them"
    finally:
        kernel.close()
    return ""


class Gate:
    """The event loop's interface to the gate, which passes all work to a thread.

    `fd` is readable when replies are waiting. A new gate blocks VIP traffic. Only `destroy` and the
    constructor wait for the kernel. The constructor raises OSError.
    """

    def __init__(self, vips: tuple[VipPlan, ...], tag: str, scheduling_class: str) -> None:
        self._kernel = NftSocket()
        self._tables = GateTables(ruleset.table_name(tag), vips, self._kernel)
        self._tables.make()
        self._ports: tuple[int, ...] = ()
        self.covered_ports: tuple[int, ...] = ()
        """The ports that the kernel's rules covered at the last renewal. The thread writes it."""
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
        start_thread(self._serve)

    def open_ticket(self, no: int, round_no: int, timeout_ns: int) -> None:
        """Queue adding the ticket for renewal `round_no` of leadership period `no`."""
        self._ask(act.OpenTicket(no, round_no, timeout_ns))

    def arm(
        self, no: int, round_no: int, timeout_ns: int, ahead: int = 0, ahead_ns: int = 0
    ) -> None:
        """Queue a lease renewal, which consumes the ticket that `open_ticket` added."""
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
        """Set the local TCP ports that the gate covers, from the next lease renewal on.

        An empty tuple unblocks the ports without waiting, because there may be no further renewal.
        """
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

    def destroy(self) -> None:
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
                self.covered_ports = () if outcome.why else self._tables.ports
        self._report(outcome)
        self._reply(job, outcome.why)

    def _reply(self, job: act.OpenTicket | act.ArmGate, why: str) -> None:
        answer = act.TicketOpened if isinstance(job, act.OpenTicket) else act.GateArmed
        self._answer(answer(job.no, job.round, not why, why))

    def _report(self, outcome: GateResult) -> None:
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
