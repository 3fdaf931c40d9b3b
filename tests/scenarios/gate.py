"""The kernel's gate of a machine in a scenario, with tickets and a lease that expires."""

from collections.abc import Callable
from typing import Protocol, assert_never

from watchdog.guardian.rules import actions as act


class Host(Protocol):
    """What the gate needs of its machine."""

    @property
    def now_ns(self) -> int:
        """The time of the scenario."""

    def later(self, delay_ns: int, do: Callable[[], None]) -> None:
        """Run `do` later, unless the machine has lost its power by then."""

    def gate_closes(self) -> None:
        """The VIP has no traffic any more."""


class Gate:
    """Closed until it is armed. Each arming uses up the ticket of a round."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._tickets: dict[tuple[int, int], int] = {}
        self._until_ns = 0

    def take(self, action: act.OpenTicket | act.ArmGate | act.CloseGate) -> list[act.Input]:
        """Perform the action. Returns the answer, if there is one."""
        now_ns = self._host.now_ns
        match action:
            case act.OpenTicket(no, number, timeout_ns):
                self._tickets[no, number] = now_ns + timeout_ns
                return [act.TicketOpened(no, number, ok=True, why="")]
            case act.ArmGate(no, number, timeout_ns, ahead, ahead_ns):
                ok = self._tickets.pop((no, number), 0) > now_ns
                if ok:
                    if ahead:
                        self._tickets[no, ahead] = now_ns + ahead_ns
                    self._until_ns = now_ns + timeout_ns
                    self._host.later(timeout_ns, self._look)
                return [act.GateArmed(no, number, ok, "" if ok else "the ticket has expired")]
            case act.CloseGate():
                self._tickets.clear()
                return []
            case _:
                assert_never(action)

    def _look(self) -> None:
        if self._host.now_ns >= self._until_ns:
            self._host.gate_closes()
