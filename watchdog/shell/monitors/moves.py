"""Tracks the last change of coordinator, with its time and reason, for `status`.

The reason comes from the former coordinator's message that gave up the lease. Without one, this
node only knows that the former coordinator became unreachable.
"""

from collections.abc import Callable
from dataclasses import dataclass

from watchdog.core.status import CoreStatus
from watchdog.status import legacy
from watchdog.status.reasons import Reason, ReasonCode


@dataclass(frozen=True, slots=True)
class LastMove:
    """A change of coordinator. `former` is None for the first coordinator seen since start-up."""

    former: str | None
    winner: str
    at: str
    reason: Reason


class MoveTracker:
    """Detects changes of coordinator. `last` is None until a coordinator has been seen."""

    def __init__(self) -> None:
        self.coordinator: str | None = None
        self.last: LastMove | None = None

    def update(self, core: CoreStatus, clock: Callable[[], str]) -> LastMove | None:
        """Record and return the change if the election state `core` names a new coordinator."""
        winner, former = core["coordinator"], self.coordinator
        if winner is None or winner == former:
            return None
        self.coordinator = winner
        self.last = LastMove(former, winner, clock(), self._reason(core, former))
        return self.last

    @staticmethod
    def _reason(core: CoreStatus, former: str | None) -> Reason:
        if former is None:
            return Reason(ReasonCode.FIRST_SEEN, legacy.FIRST_SEEN)
        end = core["last_end"]
        if end and end[0] == former:
            return end[1]
        rows = (row for row in core["nodes"] if row["name"] == former and not row["reachable"])
        lost = next((row["reason"] for row in rows), "")
        if lost:
            return Reason(ReasonCode.SILENT, f"{former}{legacy.IS_LOST}{lost}")
        return Reason(ReasonCode.OTHER, f"{former} handed over")
