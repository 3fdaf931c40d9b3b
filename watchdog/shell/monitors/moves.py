"""Tracks the last change of coordinator, with its time and reason, for `status`.

The reason comes from the former coordinator's RELEASE. Without one, this node only knows that the
former coordinator became unreachable.
"""

from collections.abc import Callable
from dataclasses import dataclass

from watchdog.core.status import CoreStatus
from watchdog.status import legacy
from watchdog.status.reasons import Reason, ReasonCode


@dataclass(frozen=True, slots=True)
class LastMove:
    """A change of the coordinator. `giver` is None for the first one that this process has seen."""

    giver: str | None
    taker: str
    at: str
    reason: Reason


class MoveTracker:
    """`last` is None until there is a move."""

    def __init__(self) -> None:
        self.coordinator: str | None = None
        self.last: LastMove | None = None

    def look(self, core: CoreStatus, clock: Callable[[], str]) -> LastMove | None:
        """The move, if `core` (Node.status()) shows a new coordinator. `clock` returns the time."""
        taker, giver = core["coordinator"], self.coordinator
        if taker is None or taker == giver:
            return None
        self.coordinator = taker
        self.last = LastMove(giver, taker, clock(), self._reason(core, giver))
        return self.last

    @staticmethod
    def _reason(core: CoreStatus, giver: str | None) -> Reason:
        if giver is None:
            return Reason(ReasonCode.FIRST_SEEN, legacy.FIRST_SEEN)
        end = core["last_end"]
        if end and end[0] == giver:
            return end[1]
        rows = (row for row in core["nodes"] if row["name"] == giver and not row["reachable"])
        lost = next((row["reason"] for row in rows), "")
        if lost:
            return Reason(ReasonCode.SILENT, f"{giver}{legacy.IS_LOST}{lost}")
        return Reason(ReasonCode.OTHER, f"{giver} handed over")
