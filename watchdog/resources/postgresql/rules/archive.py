"""Decides how long a failover waits for the WAL archive, and when it may do without it.

A timeout does not show that the archive has nothing to add. It may be skipped only because the
standby alone keeps the promise of the configured mode, which `choice.choose` checks: it has every
synchronous commit, or lacks at most `lag_max_mib` of what the primary has reported. The latter
proves nothing if the reports had ceased while the primary could still write (`ArchiveWait`).
"""

from typing import Final

from watchdog.resources.postgresql.rules.choice import CandidateChoice, LastPrimary
from watchdog.resources.postgresql.rules.machine.view import KeeperView
from watchdog.resources.postgresql.rules.server import (
    PrimaryRecord,
    ServerRole,
    ServerState,
    is_same,
)
from watchdog.status import postgresql

UNOBSERVED_KEY: Final = "unobserved"
"""Published while the server may have written WAL beyond its reported position."""
UNOBSERVED_S: Final = 3.0
WAIT_MS: Final = 12_000
"""How long the chosen standby stays eligible without the archive. One probe fits into this."""


class PositionWatch:
    """Notices that the local server has been running without showing its WAL position."""

    def __init__(self) -> None:
        self._seen_s: float | None = None
        self.is_unobserved = False
        """This outlasts the server, because a failover needs it then."""

    def on_poll(self, server: ServerState, now_s: float) -> None:
        if server.is_known or server.role is ServerRole.ABSENT or self._seen_s is None:
            self._seen_s = now_s
        if server.role is ServerRole.PRIMARY or server.is_streaming:
            self.is_unobserved = False
        elif now_s - self._seen_s >= UNOBSERVED_S:
            self.is_unobserved = True


class ArchiveWait:
    """Holds back the promotion of the local standby while only the archive can limit the loss."""

    def __init__(self, view: KeeperView) -> None:
        self._view = view
        self._observed: PrimaryRecord | None = None
        """The last primary, if its position was current when its node was last heard."""
        self._suspended_ms: int | None = None

    def update(self, view: KeeperView) -> None:
        self._view, record = view, view.last_record
        if not view.server.is_archive_suspended:
            self._suspended_ms = None
        elif self._suspended_ms is None:
            self._suspended_ms = view.now_ms
        if record and (payload := view.payloads.get(record.node)):
            published = payload.published or {}
            problems = {one[:2] for one in postgresql.decode(published.get(postgresql.KEY))}
            if published.get(UNOBSERVED_KEY) or (record.node, "keeper_down") in problems:
                self._observed = None
            elif payload.has_primary(record):
                self._observed = record

    def review(
        self, choice: CandidateChoice, last: LastPrimary, lag_max: int | None
    ) -> CandidateChoice | None:
        """Return `choice` if it needs no archive; None while one is awaited; later, a refusal."""
        node, primary = self._view.node, last.record.node
        is_lossless = choice.lost == 0 or last.is_synchronous or node == primary
        is_measured = last.position > 0 and is_same(last.record, self._observed)
        is_bounded = is_lossless or is_measured or lag_max is None
        if choice.node != node or is_bounded or self._suspended_ms is None:
            return choice
        if self._view.now_ms - self._suspended_ms < WAIT_MS:
            return None
        return CandidateChoice(
            None,
            f"waits for {primary} or the WAL archive: the loss is unknown "
            f"(`quorumdog takeover --accept-loss` on {node} accepts that)",
        )
