"""Decides what follows from a hung or slow disk of a PostgreSQL server.

A primary whose disk hangs is given up like one that does not respond, but only if a standby could
replace it. The servers may share a storage system, and a kill would then add crash recovery to the
outage. A slow disk is not a failure: it only raises the time limits.
"""

from collections.abc import Collection
from typing import Final

from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.choice import Candidate, LastPrimary, choose
from watchdog.resources.postgresql.rules.payload import KeeperPayload, StandbyDisk
from watchdog.resources.postgresql.rules.server import HUNG_MS, DiskState, ServerRole, ServerState
from watchdog.resources.postgresql.rules.view import KeeperView
from watchdog.status import postgresql

SUCCESSOR_MS: Final = 5_000
"""How long a successor must have been available. Shared storage returns to one node first."""
SYNC_STEPS_MS: Final = (500, 1000, 2000, 4000, 8000)
"""Durations of a sync are rounded up to these, so that reports rarely change."""
SLOW_MS: Final = 250
"""The fixed time limits allow for syncs up to this duration."""
HUNG: Final = f"its disk has completed no write for {HUNG_MS // 1000} s"
STALLED: Final = "a standby whose disk completes no write"


class DiskPolicy:
    """`members` are the nodes with a server. `lag_max` is the WAL that a failover may lose."""

    def __init__(self, view: KeeperView, members: Collection[str], lag_max: int | None) -> None:
        self._view = view
        self._members = members
        self._lag_max = lag_max
        self._disk = DiskState()
        self._successor_ms: int | None = None
        """Since when a standby could have replaced the local primary, whose disk has stalled."""
        self._assumed_ms = 0
        """The duration of a sync that would explain the recent timeouts."""
        self.sync_ms = 0
        """The duration of a sync for which time limits must allow; 0 if no disk is slow."""

    def update(self, view: KeeperView, disk: DiskState) -> None:
        self._view, self._disk = view, disk
        is_replaceable = disk.stalled_ms > 0 and self._has_successor()
        self._successor_ms = (self._successor_ms or view.now_ms) if is_replaceable else None
        is_settled = view.is_led or (self._leads and not view.cluster.preparation)
        if is_settled and (self._leads or view.server.is_streaming):
            self._assumed_ms = 0
        peers = (one.disk.sync_ms for one in view.payloads.values() if one.disk)
        # A limit must not shrink under the failover or switchover that relies on it.
        self.sync_ms = _rounded(max(0 if is_settled else self.sync_ms, self._own_ms, *peers))

    def timed_out(self, action: actions.Action) -> None:
        """Allow more time for the next attempt. A throttle may apply only to the server."""
        if isinstance(action, actions.Detach | actions.Follow | actions.Promote):
            self._assumed_ms = _rounded(2 * max(self.sync_ms, SYNC_STEPS_MS[0]))

    def effective_state(self, server: ServerState) -> ServerState:
        """Return the poll `server`, or a failed poll if the local primary is to be given up."""
        if server.disk.is_hung and self.is_replaceable and not self._view.cluster.paused:
            return ServerState(ServerRole.STARTING, HUNG, disk=server.disk)
        return server

    def must_keep_primary(self, server: ServerState) -> bool:
        """Return True if the primary's disk has stalled, and no standby could take over."""
        return self._leads and server.disk.is_stalled and not self.is_replaceable

    @property
    def is_replaceable(self) -> bool:
        since_ms = self._successor_ms
        return since_ms is not None and self._view.now_ms - since_ms >= SUCCESSOR_MS

    @property
    def obstacle(self) -> str:
        """Why the local standby must not lead, or ""."""
        is_unfit = self._disk.bars_promotion(is_elected=self._view.cluster.epoch > 0)
        return STALLED if is_unfit else ""

    @property
    def published(self) -> StandbyDisk | None:
        """What to tell the peers; None unless this is a standby whose disk is known to work."""
        view, record = self._view, self._view.stored.line
        if record is None or view.server.role is not ServerRole.STANDBY or not self._disk.works:
            return None
        is_close = self._lag_max is None or view.reached - view.server.position <= self._lag_max
        can_succeed = view.is_standby_on(record) and is_close and view.cluster.eligible
        return StandbyDisk(self._own_ms, can_succeed)

    @property
    def _own_ms(self) -> int:
        return max(_rounded(self._disk.sync_ms), self._assumed_ms)

    @property
    def _leads(self) -> bool:
        record = self._view.stored.line
        return record is not None and 0 < self._view.cluster.epoch == record.epoch

    def _has_successor(self) -> bool:
        """Return True if the standbys with working disks would suffice for a failover."""
        view, record = self._view, self._view.stored.line
        if record is None or not self._leads or view.stored.is_alone:
            return False
        answers = [
            Candidate(node, record.system, record.timeline, view.reached, profile=one.profile)
            for node, one in view.payloads.items()
            if one.disk and not _is_stale(one)
        ]
        choice = choose(answers, LastPrimary(record, policies=[view.policy]), self._members)
        disks = (view.payloads[answer.node].disk for answer in answers)
        is_any_fit = any(disk and disk.can_succeed for disk in disks)
        return is_any_fit and choice.node is not None


def _is_stale(payload: KeeperPayload) -> bool:
    problems = postgresql.decode((payload.published or {}).get(postgresql.KEY))
    return any(problem.code == "keeper_down" for problem in problems)


def _rounded(sync_ms: int) -> int:
    steps = (step for step in SYNC_STEPS_MS if step >= sync_ms)
    return next(steps, SYNC_STEPS_MS[-1]) if sync_ms >= SLOW_MS else 0
