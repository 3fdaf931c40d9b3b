"""Those that stand, and the history of those that have ended.

An alarm stands as long as its cause. Most alarms are ended by the part that notices the end of the
cause. If that end cannot be noticed, the alarm stands for ten minutes. If the guardian has already
repaired the fault, it stands for seconds, or for a minute when the fault keeps coming back: then
another program works against this one. The history stays until the process ends.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Final

from watchdog.timing.instant import SECOND

ALARMS_MAX: Final = 32
SELF_CLEARING_NS: Final = 600 * SECOND
"""How long an alarm stands if the end of its cause cannot be noticed."""
REPAIRED_NS: Final = 5 * SECOND
"""How long an alarm about a repaired fault stands. The guardian looks again sooner than that."""
RECURRING_COUNT: Final = 3
RECURRING_WINDOW_NS: Final = 120 * SECOND
RECURRING_NS: Final = 60 * SECOND
"""An alarm that began OFTEN times within OFTEN_WITHIN_NS stands this long after the last time."""

REPAIRED: Final = frozenset({"GATE_WAS_GONE", "VIP_WAS_GONE", "VIP_WAS_LEFT"})
"""Alarms of the guardian about a fault that it has already repaired."""
CLEARED_BY_NODE: Final = frozenset(
    {"LEDGER_FAILED", "OFF_FAILED", "VIP_CLAIMED", "VIP_FAILED", "VIP_LEFT_OUT"}
)
"""Alarms of the guardian that this process ends, because it notices the end of the cause."""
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
"""Alarms of this process that end by time, because the end of the cause cannot be noticed."""


@dataclass(slots=True)
class AlarmHistory:
    """The history of one alarm. Times are BOOTTIME."""

    text: str = ""
    times: int = 0
    last_ns: int = 0
    """When it was last raised."""
    began_ns: deque[int] = field(default_factory=lambda: deque(maxlen=RECURRING_COUNT))
    """The last times at which it began. Alarms within REPAIRED_NS have one cause: a restart of the
    network takes several VIPs away, one after the other."""

    def again(self, now_ns: int) -> None:
        """The alarm is raised (again)."""
        self.times += 1
        self.last_ns = now_ns
        if not self.began_ns or now_ns - self.began_ns[-1] >= REPAIRED_NS:
            self.began_ns.append(now_ns)

    @property
    def is_recurring(self) -> bool:
        """True if the alarm keeps coming back."""
        began = self.began_ns
        return len(began) == RECURRING_COUNT and began[-1] - began[0] <= RECURRING_WINDOW_NS


class Alarms:
    """Name and text of each alarm that stands, and the history of all."""

    def __init__(self) -> None:
        self.now_ns = 0
        """BOOTTIME of the present step."""
        self.standing: dict[str, str] = {}
        self.history: dict[str, AlarmHistory] = {}
        self._ends_ns: dict[str, int] = {}

    def raised(self, name: str, text: str) -> None:
        """Store an alarm of this process. The caller reports each text only once."""
        if self._activate(name, text, is_new=name not in self.standing) and name in SELF_CLEARING:
            self._ends_ns[name] = self.now_ns + SELF_CLEARING_NS

    def warned(self, name: str, text: str) -> None:
        """Store an alarm of the guardian, which may repeat it."""
        if not self._activate(name, text, is_new=True) or name in CLEARED_BY_NODE:
            return
        active_ns = SELF_CLEARING_NS
        if name in REPAIRED:
            active_ns = RECURRING_NS if self.history[name].is_recurring else REPAIRED_NS
        self._ends_ns[name] = self.now_ns + active_ns

    def _activate(self, name: str, text: str, *, is_new: bool) -> bool:
        """Store that the alarm stands; False if there is no room for another one."""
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
        """End the alarm now, or a minute after it was last raised if it keeps coming back."""
        if name in self.standing:
            past = self.history[name]
            self._ends_ns[name] = past.last_ns + RECURRING_NS if past.is_recurring else self.now_ns

    def past(self) -> list[tuple[str, AlarmHistory]]:
        """The alarms that have ended, the newest first."""
        over = [(name, past) for name, past in self.history.items() if name not in self.standing]
        return sorted(over, key=lambda known: known[1].last_ns, reverse=True)

    def over(self) -> list[str]:
        """The names of the alarms whose time is over."""
        if not self._ends_ns:
            return []
        return [name for name, end_ns in self._ends_ns.items() if end_ns <= self.now_ns]

    def drop(self, name: str) -> None:
        """End this alarm; its history stays."""
        self._ends_ns.pop(name, None)
        del self.standing[name]
