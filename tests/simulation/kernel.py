"""A simulated kernel: the VIP of one machine, its gate, the running hook and the database server.

A machine *serves* while it has power and the VIP, and its gate (if any) is open. It is *on* while
its guardian is escalated. A gate lease lasts for its timeout regardless of user space, and only a
valid ticket can arm it. (Real gate timers also stop during a suspend: docs/internals/election.md,
13.) When a guardian freezes or dies, its machine is *exempt*: only what it serves counts, until a
guardian runs there again and has completed any overdue de-escalation.
"""

from typing import Final

from tests.simulation.clocks import PPM, ClockPair
from watchdog.guardian.rules.actions import HookKind
from watchdog.timing.instant import Instant, elapsed_hi

NO_TICKET: Final = "the ticket has expired or was spent"
NO_TABLE: Final = "the gate was gone"


class Lapse:
    """An nftables set element that expires by itself, on the clock that a time daemon slews."""

    __slots__ = ("_since", "for_ns")

    def __init__(self, since: Instant, for_ns: int) -> None:
        self._since = since
        self.for_ns = for_ns

    def lives(self, now: Instant) -> bool:
        """Return whether the element has not expired."""
        return now.boot_ns - self._since.boot_ns < self.for_ns


class Kernel:
    """The machine state that survives the death of processes, but not a power loss."""

    def __init__(self, clock: ClockPair) -> None:
        self._clock = clock
        self.hook: HookKind | None = None
        self.server = ""
        """The database server that runs; empty: none."""
        self.is_primary = False
        """Whether that server takes writes because of a claim."""
        self.has_services = False
        """Whether exclusive services run."""
        self.awaits_promotion = False
        """Whether a replicated service has not yet been promoted under the current lease."""
        self.exempt = False
        self.has_vip = False
        self.is_vip_stuck = False
        """Whether the address cannot be removed until the next boot."""
        self.suspended = False
        self.never_thaws = False
        """Whether a frozen process stays frozen."""
        self.has_gate = False
        """Whether the tables exist. Without them all traffic passes."""
        self.covers_port = False
        """Whether the tables have the rules for the port of the database server."""
        self._lease: Lapse | None = None
        self._tickets: dict[tuple[int, int], Lapse] = {}
        self._claim_s: Instant | None = None
        self._hard_ns = 0

    @property
    def can_thaw(self) -> bool:
        return not (self.suspended or self.never_thaws)

    # --- the claim that counts, as the guardian accepted it

    def claim(self, s: Instant, hard_ns: int) -> None:
        """Record that the guardian has escalated, or accepted a newer `s`."""
        self._claim_s, self._hard_ns = s, hard_ns

    def was_late(self, now: int) -> bool:
        """Whether the hard bound of the last accepted claim has passed."""
        if self._claim_s is None:
            return False
        return elapsed_hi(self._clock.read(now), self._claim_s) > self._hard_ns

    def is_armed_beyond_hard(self, now: int) -> bool:
        """Whether the new lease lasts longer than the hard bound of the claim."""
        if self._claim_s is None or self._lease is None:
            return self._lease is not None
        passed = elapsed_hi(self._clock.read(now), self._claim_s)
        clock = self._clock
        lasts_ns = self._lease.for_ns * (PPM + clock.raw_ppm) // (PPM + clock.boot_ppm)
        return passed + max(lasts_ns, self._lease.for_ns) > self._hard_ns

    # --- the VIP

    def remove_vip(self) -> None:
        """Remove the VIP, if that works. The lease of the gate may stay."""
        self.has_vip &= self.is_vip_stuck

    def end_server(self) -> None:
        """SIGKILL all processes of the database server, which then writes nothing more."""
        self.server, self.is_primary = "", False

    def end_services(self) -> None:
        """SIGKILL the services that only the coordinator may run or promote."""
        self.has_services = False

    @property
    def are_services_gone(self) -> bool:
        return not self.has_services

    def clean(self) -> None:
        """Remove all that an earlier process left: VIP, hook, gate and claim."""
        self.has_vip = self.has_gate = False
        self.hook = self._lease = self._claim_s = None
        self.end_server()
        self.end_services()
        self._tickets.clear()

    def lose_power(self) -> None:
        """Clear all kernel state."""
        self.clean()
        self.exempt = self.suspended = self.is_vip_stuck = False

    def is_serving(self, now: int) -> bool:
        """Whether a client gets an answer now."""
        if not self.has_vip or self.suspended:
            return False
        return not self.has_gate or self._has_lease(now)

    def is_port_open(self, now: int) -> bool:
        """Whether TCP packets pass to and from the database server."""
        return not (self.has_gate and self.covers_port) or self._has_lease(now)

    def _has_lease(self, now: int) -> bool:
        return self._lease is not None and self._lease.lives(self._clock.read(now))

    # --- the gate

    def make_gate(self) -> None:
        """Create the tables, closed."""
        self.has_gate = True
        self.close_gate()

    def flush_rules(self) -> None:
        """Another program deletes all tables of this machine."""
        self.has_gate = False
        self.close_gate()

    def close_gate(self) -> None:
        """Remove the lease and all tickets."""
        self._lease = None
        self._tickets.clear()

    def open_ticket(self, key: tuple[int, int], timeout_ns: int, now: int) -> bool:
        """Add a ticket for a round. False if the tables are gone."""
        if self.has_gate:
            self._tickets[key] = Lapse(self._clock.read(now), timeout_ns)
        return self.has_gate

    def arm(self, key: tuple[int, int], timeout_ns: int, now: int) -> str:
        """Use up a ticket for a lease. Returns the reason if this fails, otherwise ""."""
        if not self.has_gate:
            return NO_TABLE
        ticket, instant = self._tickets.pop(key, None), self._clock.read(now)
        if ticket is None or not ticket.lives(instant):
            return NO_TICKET
        self._lease = Lapse(instant, timeout_ns)
        return ""
