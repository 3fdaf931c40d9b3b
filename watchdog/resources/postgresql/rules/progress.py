"""Tracks the last known WAL position of the primary.

The primary publishes its position at most once a second, so the loss of a failover is known only to
within a second. After the primary fails, all keepers relay the highest position that they know, so
that they choose the same standby.
"""

from collections.abc import Iterable
from typing import Final

from watchdog.resources.postgresql.rules.payload import KeeperPayload
from watchdog.resources.postgresql.rules.record import PrimaryRecord, is_same
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState

EVERY_MS: Final = 1000
COARSE: Final = 1 << 20
"""Outside a failover, relayed positions are rounded down to this, so that payloads rarely change. A
standby that was partitioned learns its lag that way, even from a witness."""


class WalProgress:
    """The primary's last known WAL position, as tracked by the keeper of `node`."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._record: PrimaryRecord | None = None
        self._reported_ms: int | None = None
        self.reached = 0
        """The highest known WAL position of the recorded primary; 0 if unknown."""

    def update(
        self,
        server: ServerState,
        record: PrimaryRecord | None,
        payloads: Iterable[KeeperPayload],
        now_ms: int,
    ) -> None:
        """Update the position from the local server or from the peers' payloads."""
        if record is None or not is_same(record, self._record):
            self._reported_ms, self.reached = None, 0
        self._record = record
        if record is None:
            return
        if record.node == self._node and server.role is ServerRole.PRIMARY:
            if self._reported_ms is None or now_ms - self._reported_ms >= EVERY_MS:
                self._reported_ms, self.reached = now_ms, server.position
            return
        known = (payload.reached for payload in payloads if is_same(payload.line, record))
        self.reached = max(self.reached, *known, 0)

    def to_report(self, server: ServerState, *, is_asked: bool) -> int:
        """Return the position to publish: exact on the primary or in a failover, else rounded."""
        is_exact = server.role is ServerRole.PRIMARY or is_asked
        return self.reached if is_exact else self.reached - self.reached % COARSE
