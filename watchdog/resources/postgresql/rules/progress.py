"""How far the WAL of the primary was when it was last heard.

The primary says so at most once a second, so the loss of a failover is known only to the second.
After its death all keepers repeat the highest position that they know: so they choose alike.
"""

from collections.abc import Iterable
from typing import Final

from watchdog.resources.postgresql.rules.payload import KeeperPayload
from watchdog.resources.postgresql.rules.record import PrimaryRecord, is_same
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState

EVERY_MS: Final = 1000
COARSE: Final = 1 << 20
"""Outside a failover the position is repeated rounded down to this, so that notes rarely change. A
standby that was cut off learns its lag that way, also from a witness."""


class WalProgress:
    """`node`: that of this keeper."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._record: PrimaryRecord | None = None
        self._reported_ms: int | None = None
        self.reached = 0
        """The highest known position of the primary of the last line; 0: none is known."""

    def update(
        self,
        server: ServerState,
        record: PrimaryRecord | None,
        payloads: Iterable[KeeperPayload],
        now_ms: int,
    ) -> None:
        """The present facts. `line`: the last one."""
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
        """The position for our note: of our own primary, or repeated in a takeover."""
        is_exact = server.role is ServerRole.PRIMARY or is_asked
        return self.reached if is_exact else self.reached - self.reached % COARSE
