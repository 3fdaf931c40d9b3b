"""A simulated lifecheck, which reports the health that the scenario or the seed has set.

While it is stopped, the node process has no health data. After a restart it reports everything
again.
"""

from collections.abc import Callable

from watchdog.core import events
from watchdog.core.events import LIFECHECK, Verdict
from watchdog.status import facts
from watchdog.status.role import CHECKS, ChecksFact

WHY = "simulated"


def check_state(state: str, on_fail: str = "release", when: str = "always") -> events.FactReported:
    """The event that publishes the state of a node's only check."""
    fact = ChecksFact(rows=[["web", state, on_fail, when]], is_silent=False)
    return events.FactReported(CHECKS, facts.encode(fact))


class Lifecheck:
    """The health of one machine, as its node process gets it."""

    def __init__(self, name: str, tell: Callable[[events.Event], None]) -> None:
        self._name = name
        self._tell = tell
        self.healthy = True
        self.dead: frozenset[str] = frozenset()
        self.handicap = 0
        self.veto = ""
        self.elsewhere = ""
        self.check = ""
        """The state of the check that a new node process publishes; "" if it has none."""
        self.is_running = True

    def set_health(self, *, healthy: bool) -> None:
        """Set the verdict about this node."""
        if healthy != self.healthy:
            self.healthy = healthy
            self._say(self._own())

    def set_dead(self, names: frozenset[str]) -> None:
        """Set which other members this lifecheck reports as dead."""
        for name in sorted(names ^ self.dead):
            verdict = Verdict.DEAD if name in names else Verdict.ALIVE
            self._say(events.LifecheckReported(name, verdict, WHY))
        self.dead = names

    def set_standing(self, handicap: int, veto: str) -> None:
        """Set the priority penalty, and the reason to prefer other nodes."""
        if (handicap, veto) != (self.handicap, self.veto):
            self.handicap, self.veto = handicap, veto
            self._say(self._standing())

    def set_place(self, elsewhere: str) -> None:
        """Set whether the service is here ("") or on another node, which is not a failure."""
        if elsewhere != self.elsewhere:
            self.elsewhere = elsewhere
            self._say(self._standing())

    def service_died(self, epoch: int) -> None:
        """The service that the escalation hook started in `epoch` has ended."""
        self._say(events.LifecheckReported(self._name, Verdict.DEAD, WHY, LIFECHECK, epoch))

    def stop(self) -> None:
        """The process dies."""
        if self.is_running:
            self.is_running = False
            self._tell(events.LifecheckLost(LIFECHECK, WHY))

    def start(self) -> None:
        """The process runs again, and reports everything."""
        if not self.is_running:
            self.is_running = True
            self.replay(self._tell)

    def replay(self, tell: Callable[[events.Event], None]) -> None:
        """Report everything to a new node process."""
        if not self.is_running:
            return
        tell(self._own())
        if self.check:
            tell(check_state(self.check))
        for name in sorted(self.dead):
            tell(events.LifecheckReported(name, Verdict.DEAD, WHY))
        if self.handicap or self.veto or self.elsewhere:
            tell(self._standing())

    def heal(self) -> None:
        """Reset to healthy, and report that."""
        self.start()
        self.set_health(healthy=True)
        self.set_dead(frozenset())
        self.set_standing(0, "")
        self.set_place("")

    def _own(self) -> events.LifecheckReported:
        verdict = Verdict.ALIVE if self.healthy else Verdict.DEAD
        return events.LifecheckReported(self._name, verdict, WHY)

    def _standing(self) -> events.StandingReported:
        return events.StandingReported(
            LIFECHECK, self.handicap, self.veto, elsewhere=self.elsewhere
        )

    def _say(self, event: events.Event) -> None:
        if self.is_running:
            self._tell(event)
