"""Tracks the last change of coordinator, with its time and reason, for `status`.

The former coordinator sends the reason when it gives up its lease. If no such message arrived, this
node only knows that the former coordinator became unreachable.

An *epoch* identifies one period as coordinator: it is the election term in which the period began.
"""

from collections.abc import Callable
from dataclasses import dataclass

from watchdog.core.messages import Beacon, Message, Release, Tenure, Vote
from watchdog.core.states import State
from watchdog.core.status import CoreStatus, StatusSummary
from watchdog.status import legacy
from watchdog.status.reasons import Reason, ReasonCode, ReasonForm


@dataclass(frozen=True, slots=True)
class LastMove:
    """A change of coordinator. `former` is None for the first coordinator seen since start-up."""

    former: str | None
    winner: str
    at: str
    reason: Reason


@dataclass(frozen=True, slots=True)
class TenureEnd:
    """The end of the period in which `coordinator` led the cluster, as this node saw it."""

    coordinator: str
    epoch: int
    reason: Reason
    had_vips: bool | None
    """Whether the coordinator held the VIPs in that period; None if it has not reported that."""


class MoveTracker:
    """Detects changes of coordinator. `last` is None until a coordinator has been seen."""

    def __init__(self) -> None:
        self.coordinator: str | None = None
        """The last known coordinator, even if it has stepped down."""
        self.epoch = 0
        """The epoch of the current coordinator; 0 if it is unknown."""
        self.last: LastMove | None = None
        self._is_following = False
        self._has_served = False
        self._beacons: dict[str, Beacon] = {}
        self._release: Release | None = None
        self._old_end: object = None
        """The election's record of why the previous coordinator stepped down.

        It is kept so that this old reason is not mistaken for the reason of the next change.
        """

    def observe(self, peer: str, message: Message) -> None:
        """Remember each peer's last heartbeat, and the coordinator's message of resignation.

        They supply the epoch and the reason when the next change of coordinator is logged.
        """
        if isinstance(message, Beacon | Vote) and self._is_delayed(peer, message.tenure):
            return
        if isinstance(message, Beacon):
            self._beacons[peer] = message
        elif isinstance(message, Vote):
            if peer in self._beacons and self._beacons[peer].tenure != message.tenure:
                del self._beacons[peer]
        elif isinstance(message, Release) and peer == self.coordinator:
            beacon = self._beacons.get(peer)
            if beacon is not None and (beacon.tenure, beacon.epoch) == (message.tenure, self.epoch):
                self._release = message

    def completes_takeover(self, summary: StatusSummary) -> bool:
        """Return True once after this node has taken the VIPs: when it begins to serve."""
        had_served = self._has_served
        is_serving = summary.is_ready and summary.state == State.COORDINATOR.value
        self._has_served = summary.is_on and (had_served or is_serving)
        return self._has_served and not had_served

    def _is_delayed(self, peer: str, tenure: Tenure) -> bool:
        last = self._beacons.get(peer)
        return last is not None and last.tenure.inc == tenure.inc and last.tenure.no > tenure.no

    def confirmed(self, followed: str | None, local: str) -> str | None:
        """Return `followed`, the node that this node supports, if it has won; otherwise None.

        A node supports a candidate as soon as it has voted for it. So a peer counts as the winner
        only once it has sent a heartbeat. `local` is the name of this node.
        """
        return followed if followed == local or followed in self._beacons else None

    def is_outdated(self, coordinator: str | None) -> bool:
        """Return whether `coordinator` or its epoch has changed since the last `update`."""
        if coordinator is None or not self._is_following:
            return self._is_following != (coordinator is not None)
        beacon = self._beacons.get(coordinator)
        return coordinator != self.coordinator or (beacon is not None and beacon.epoch > self.epoch)

    def ended(self, core: CoreStatus) -> TenureEnd | None:
        """Describe how the last known coordinator lost its role; return None if it has not.

        `core` is the current election state. Call this before `update`, which forgets the details.
        """
        former = self.coordinator
        if former is None or not self._is_following or not self.is_outdated(core["coordinator"]):
            return None
        had_vips = self._release.was_on if self._release else None
        return TenureEnd(former, self.epoch, self._reason(core, former), had_vips)

    def update(self, core: CoreStatus, clock: Callable[[], str]) -> LastMove | None:
        """Record and return the change if the election state `core` names a new coordinator."""
        winner, former = core["coordinator"], self.coordinator
        self._is_following = winner is not None
        if winner is None:
            return None
        move = None
        if winner != former:
            self.last = move = LastMove(former, winner, clock(), self._reason(core, former))
        beacon = self._beacons.get(winner)
        self.coordinator, self.epoch = winner, beacon.epoch if beacon else core["epoch"]
        self._release, self._old_end = None, core["last_end"]
        return move

    def _reason(self, core: CoreStatus, former: str | None) -> Reason:
        if former is None:
            return Reason(ReasonCode.FIRST_SEEN, legacy.FIRST_SEEN)
        end = core["last_end"]
        if end and end[0] == former and end is not self._old_end:
            return end[1]
        if self._release is not None and self._release.reason:
            return self._release.coded_reason
        rows = (row for row in core["nodes"] if row["name"] == former and not row["reachable"])
        lost = next((row["reason"] for row in rows), "")
        if lost:
            return Reason(ReasonCode.SILENT, f"{former}{legacy.IS_LOST}{lost}")
        return Reason(ReasonCode.OTHER, former + legacy.HANDED_OVER, ReasonForm.HANDED_OVER)
