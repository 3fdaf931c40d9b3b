"""Tracks active alarms, and keeps the history of cleared ones until the process exits.

Most alarms are cleared by the component that sees their cause disappear. If no component can see
that, the alarm expires after ten minutes. An alarm about a problem that is already repaired expires
after five seconds. If the problem keeps recurring, another program is probably interfering, and the
alarm stays for a minute.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Final

from watchdog.timing.instant import SECOND

ALARMS_MAX: Final = 32
SELF_CLEARING_NS: Final = 600 * SECOND
"""How long an alarm stays active if the node cannot detect that the problem is gone."""
REPAIRED_NS: Final = 5 * SECOND
"""The lifetime of an alarm about a repaired problem; longer than the guardian's poll interval."""
RECURRING_COUNT: Final = 3
RECURRING_WINDOW_NS: Final = 120 * SECOND
RECURRING_NS: Final = 60 * SECOND
"""How long an alarm stays active if its problem was repaired but keeps coming back."""

REPAIRED: Final = frozenset({"GATE_WAS_GONE", "VIP_WAS_GONE", "VIP_WAS_LEFT"})
"""Alarms about a problem that the privileged (guardian) process has already repaired."""
CLEARED_BY_NODE: Final = frozenset(
    {"LEDGER_FAILED", "OFF_FAILED", "ROUTE_FAILED", "VIP_CLAIMED", "VIP_FAILED", "VIP_LEFT_OUT"}
)
"""Alarms that the privileged process raises and the node process clears once they are fixed."""
SELF_CLEARING: Final = frozenset(
    {
        "HANDOVER_FAILED",
        "HOOK_FAILED",
        "SPLIT_BRAIN",
        "STATE_ROLLED_BACK",
        "SWITCHOVER_FAILED",
        "WALL_CLOCKS_DIFFER",
    }
)
"""Alarms that expire after ten minutes, because the node cannot detect their end."""


@dataclass(slots=True)
class AlarmHistory:
    """The history of one alarm. Times are BOOTTIME."""

    text: str = ""
    times: int = 0
    last_ns: int = 0
    """When the alarm was last raised."""
    began_ns: deque[int] = field(default_factory=lambda: deque(maxlen=RECURRING_COUNT))
    """The latest start times. Alarms within REPAIRED_NS count as one, because a network restart
    removes several VIPs in succession."""

    def again(self, now_ns: int) -> None:
        self.times += 1
        self.last_ns = now_ns
        if not self.began_ns or now_ns - self.began_ns[-1] >= REPAIRED_NS:
            self.began_ns.append(now_ns)

    @property
    def is_recurring(self) -> bool:
        began = self.began_ns
        return len(began) == RECURRING_COUNT and began[-1] - began[0] <= RECURRING_WINDOW_NS


class Alarms:
    """The active alarms of this node, the times at which they expire, and the cleared ones."""

    def __init__(self) -> None:
        self.now_ns = 0
        """BOOTTIME of the event that is being processed."""
        self.standing: dict[str, str] = {}
        self.history: dict[str, AlarmHistory] = {}
        self._ends_ns: dict[str, int] = {}

    def raised(self, name: str, text: str) -> None:
        """Record an alarm that this process raises. The caller filters out repetitions."""
        if self._activate(name, text, is_new=name not in self.standing) and name in SELF_CLEARING:
            self._ends_ns[name] = self.now_ns + SELF_CLEARING_NS

    def warned(self, name: str, text: str) -> None:
        """Record an alarm from the privileged process, which may send it repeatedly."""
        if not self._activate(name, text, is_new=True) or name in CLEARED_BY_NODE:
            return
        active_ns = SELF_CLEARING_NS
        if name in REPAIRED:
            active_ns = RECURRING_NS if self.history[name].is_recurring else REPAIRED_NS
        self._ends_ns[name] = self.now_ns + active_ns

    def _activate(self, name: str, text: str, *, is_new: bool) -> bool:
        """Mark an alarm as active. Return False if too many alarms are active already."""
        if name not in self.standing and len(self.standing) >= ALARMS_MAX:
            return False
        self.standing[name] = text
        self._ends_ns.pop(name, None)
        if name not in self.history and len(self.history) >= 2 * ALARMS_MAX:
            over = [known for known in self.history if known not in self.standing]
            del self.history[min(over, key=lambda known: self.history[known].last_ns)]
        past = self.history.setdefault(name, AlarmHistory())
        past.text = text
        if is_new:
            past.again(self.now_ns)
        return True

    def repaired(self, name: str) -> None:
        """Expire the alarm for a repaired problem: now, or after a minute if it keeps recurring."""
        if name in self.standing:
            past = self.history[name]
            self._ends_ns[name] = past.last_ns + RECURRING_NS if past.is_recurring else self.now_ns

    def past(self) -> list[tuple[str, AlarmHistory]]:
        """Return the cleared alarms, newest first."""
        over = [(name, past) for name, past in self.history.items() if name not in self.standing]
        return sorted(over, key=lambda known: known[1].last_ns, reverse=True)

    def over(self) -> list[str]:
        """Return the names of the active alarms that have expired."""
        if not self._ends_ns:
            return []
        return [name for name, end_ns in self._ends_ns.items() if end_ns <= self.now_ns]

    def drop(self, name: str) -> None:
        self._ends_ns.pop(name, None)
        del self.standing[name]
