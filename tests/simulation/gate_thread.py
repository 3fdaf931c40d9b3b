"""The simulated gate thread of the guardian, which makes one kernel call at a time.

Nothing waits for it. A call may take any time, because another program reloads its rules, or
because the process is stopped. Only the kernel's tickets decide what such a late call may still do.
"""

from collections import deque
from collections.abc import Callable
from typing import Final, Protocol, assert_never

from tests.simulation.context import Host
from tests.simulation.kernel import NO_TABLE, Kernel
from watchdog.guardian.rules import actions as act
from watchdog.timing.instant import MS

CALL_NS: Final = 40_000
BUSY_NS: Final = 300 * MS
"""The longest time for which the reload of another program delays a call."""
DROPPED: Final = "it was closed"


class GateHost(Host, Protocol):
    """What the thread needs of its machine."""

    kernel: Kernel
    is_nft_busy: bool
    is_gated: bool


class GuardianOf(Protocol):
    """What the gate thread needs from its guardian process."""

    alive: bool
    frozen: bool

    @property
    def machine(self) -> GateHost:
        """The machine of the process."""

    def post(self, event: act.Input) -> None:
        """Give the guardian an input."""


class GateThread:
    """Performs the actions of the gate in their order."""

    def __init__(self, guardian: GuardianOf) -> None:
        self._guardian = guardian
        self._last = 0
        self._closings = 0
        self._covers_port = False
        self._waiting: deque[Callable[[], None]] = deque()

    def begin(self, action: act.OpenTicket | act.ArmGate | act.CloseGate) -> None:
        """Start a call. Closing comes before all calls that wait, and cancels them."""
        match action:
            case act.OpenTicket():
                self._later(self._open_ticket, action, self._closings)
            case act.ArmGate():
                self._later(self._arm, action, self._closings)
            case act.CloseGate():
                self._closings += 1
                self._later(self._close)
            case _:
                assert_never(action)

    def cover_port(self, *, is_gated: bool) -> None:
        """As `Gate.cover_ports`: the rules come with the next renewal, and go without one."""
        is_freed, self._covers_port = self._covers_port and not is_gated, is_gated
        if is_freed:
            self.look_around()

    def look_around(self) -> None:
        """Start checking whether the gate's tables exist."""
        if self._guardian.machine.is_gated:
            self._later(self._look)

    def _later(self, call: Callable[..., None], *args: object) -> None:
        machine = self._guardian.machine
        late = CALL_NS + int(machine.rng.expovariate(1 / CALL_NS))
        if machine.is_nft_busy:
            late += int(machine.rng.random() * BUSY_NS)
        heap = machine.context.heap
        self._last = max(self._last, heap.now + late)
        heap.at(self._last, self._run, lambda: call(*args))

    def _run(self, call: Callable[[], None]) -> None:
        if not self._guardian.alive:
            return
        if self._guardian.frozen or self._waiting:
            self._waiting.append(call)
        else:
            call()

    def thaw(self) -> None:
        """Finish the calls that had started."""
        while self._waiting and not self._guardian.frozen and self._guardian.alive:
            self._waiting.popleft()()

    # --- the calls

    def _open_ticket(self, action: act.OpenTicket, closings: int) -> None:
        no, number, timeout_ns = action
        machine = self._guardian.machine
        if closings != self._closings:
            self._guardian.post(act.TicketOpened(no, number, False, DROPPED))
            return
        ok = machine.kernel.open_ticket((no, number), timeout_ns, machine.context.heap.now)
        if not ok:
            self._make_anew()
        self._guardian.post(act.TicketOpened(no, number, ok, "" if ok else NO_TABLE))

    def _arm(self, action: act.ArmGate, closings: int) -> None:
        no, number, timeout_ns, ahead, ahead_ns = action
        machine = self._guardian.machine
        if closings != self._closings:
            self._guardian.post(act.GateArmed(no, number, False, DROPPED))
            return
        now = machine.context.heap.now
        why = machine.kernel.arm((no, number), timeout_ns, now)
        if why == NO_TABLE:
            self._make_anew()
        if not why:
            machine.kernel.covers_port = self._covers_port
            if ahead:
                machine.kernel.open_ticket((no, ahead), ahead_ns, now)
            watch = machine.context.watch
            watch.tell(watch.armed, machine)
            watch.tell(watch.held, machine)
        self._guardian.post(act.GateArmed(no, number, not why, why))

    def _close(self) -> None:
        self._guardian.machine.kernel.close_gate()

    def _look(self) -> None:
        self._guardian.machine.kernel.covers_port &= self._covers_port
        if not self._guardian.machine.kernel.has_gate:
            self._make_anew()

    def _make_anew(self) -> None:
        self._guardian.machine.kernel.make_gate()
        self._guardian.post(act.GateChecked(True, NO_TABLE))
