"""Creates, updates, verifies and deletes the nftables tables that block VIPs without a lease.

Only one thread may use the tables. New tables block VIP traffic. Tables that another program has
changed are recreated, not repaired. An empty error message (`why`) means success.
"""

import contextlib
import errno
import os
import socket
from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.guardian.network.nft import batch, leasing, listing, ruleset
from watchdog.guardian.network.nft.kernel import NftRefusedError, NftSocket
from watchdog.plan.model import VipPlan

FAILED_CHECKS_MAX: Final = 5
"""Number of consecutive failed checks after which the VIP filter counts as unusable."""
_GENERATIONS: Final = 1 << 32


class GateResult(NamedTuple):
    """The result of changing the nftables VIP filter. `why` is the error, or "" on success.

    `remade` is the reason if the tables were recreated. `is_lost` means that the filter is
    unusable. It stays False if only deleting the lease entry failed, as that entry expires anyway.
    """

    why: str
    remade: str = ""
    is_lost: bool = False


class GateTables:
    """The nftables tables of one VIP filter. Nothing exists in the kernel until `make` is run."""

    def __init__(self, table: str, vips: tuple[VipPlan, ...], kernel: NftSocket) -> None:
        self._table = table
        self._kernel = kernel
        self._interfaces: dict[str, int] = {}
        """The index of each interface when the tables were created. Recreating one changes it."""
        self._ports: tuple[int, ...] = ()
        self._prepare(vips)
        self._created: tuple[listing.NftObject, ...] = ()
        self._generation = 0
        self._commits = 0
        """How many transactions we have committed since reading the ruleset's generation number."""
        self._is_counted = False
        """False after a possible no-op transaction, which does not increment the generation."""
        self._is_proven = False
        self._unanswered = 0

    def _prepare(self, vips: tuple[VipPlan, ...]) -> None:
        table, self._vips = self._table, vips
        self._families = ruleset.GateSetup(table, vips, ()).families
        self._opening = leasing.BatchTemplate(leasing.opening(table))
        self._arming = leasing.BatchTemplate(leasing.arming(table, self._families))
        self._renewing = leasing.BatchTemplate(leasing.arming(table, self._families, is_ahead=True))
        self._closing = leasing.BatchTemplate(leasing.closing(table, self._families))

    def make(self) -> None:
        """Create all tables, blocking the VIPs. Raises OSError, naming the rejected object."""
        self._interfaces = _present(self._vips)
        setup = ruleset.GateSetup(self._table, self._vips, tuple(self._interfaces), self._ports)
        self._do(ruleset.creation(setup))
        self._remember(setup)

    def change(self, vips: tuple[VipPlan, ...]) -> str:
        """Atomically replace the rules with those for `vips`. Return an error message, or "".

        Call `check` first; otherwise another program's changes would be accepted as ours.
        """
        return self._replace(vips, self._ports)

    def cover_ports(self, ports: tuple[int, ...]) -> GateResult:
        """Filter exactly these local TCP ports, keeping the lease unless the tables are damaged."""
        if ports == self._ports:
            return GateResult("")
        try:
            why = self._missing() or self._replace(self._vips, ports)
        except OSError as error:
            why = _text_of(error)
        self._ports = ports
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

    def _do(self, requests: list[batch.NftRequest]) -> None:
        try:
            self._kernel.do(requests)
        except NftRefusedError as error:
            seq, code = error.errors[0]
            what = listing.describe(requests[seq - 1]) if seq else "the transaction"
            raise OSError(code, f"{what}: {os.strerror(code)}") from None

    def _remember(self, setup: ruleset.GateSetup) -> None:
        self._is_proven = False
        self._count_from(self._read_generation())
        self._created = self._list()
        if len(self._created) != ruleset.object_count(setup):
            self._created = ()  # another program interfered; the next check recreates the tables

    def open(self, no: int, round_no: int, timeout_ms: int) -> GateResult:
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

        This consumes the entry (ticket) that permits the renewal; without it, nothing changes. If
        `ahead` is not 0, a ticket for renewal number `ahead` is added too, valid for `ahead_ms`.
        """
        how = self._renewing if ahead else self._arming
        how.fill(no, round_no, timeout_ms, ahead, ahead_ms)
        try:
            self._transact(how)
        except NftRefusedError as error:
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
        """Atomically block VIP traffic and delete the nftables entries that permit renewals."""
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
        remove(self._kernel, self._table)

    def _missing(self) -> str:
        moved = _interface_difference(self._interfaces, _present(self._vips))
        if moved:
            return moved
        generation = self._read_generation()
        if not self._is_only_ours(generation):
            found = self._list()
            if not self._created or found != self._created:
                return listing.difference(self._created, found)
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
        """Read the lease back from nftables, once after unblocking VIPs. Return an error or ""."""
        if self._is_proven:
            return ""
        for family in self._families:
            try:
                self._kernel.ask(leasing.question(self._table, family))
            except OSError as error:
                return f"the lease does not read back from {batch.FAMILIES[family]}: {error}"
        self._is_proven = True
        return ""

    def _transact(self, how: leasing.BatchTemplate) -> None:
        self._kernel.transact(how.data, how.size)
        self._commits += 1

    def _read_generation(self) -> int:
        try:
            return listing.generation(self._kernel.ask(listing.GENERATION))
        except ValueError as error:
            raise OSError(errno.EBADMSG, str(error)) from None

    def _list(self) -> tuple[listing.NftObject, ...]:
        found: list[listing.NftObject] = []
        for question in listing.questions(self._table, self._families, tuple(self._interfaces)):
            try:
                found += listing.objects(self._kernel.ask(question), self._table)
            except FileNotFoundError:
                continue  # the caller notices the shorter list
            except ValueError as error:
                raise OSError(errno.EBADMSG, str(error)) from None
        return tuple(found)


def remove(kernel: NftSocket, table: str) -> None:
    """Delete the tables of that name in all families. Raises OSError."""
    found = []
    for family in batch.FAMILIES:
        try:
            kernel.ask(listing.table_question(table, family))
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
