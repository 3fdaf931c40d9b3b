"""Decides which connection to keep when two nodes dial each other.

Both sides use the same facts (the incarnation, and which node opened the connection), so they keep
the same one without negotiating. A new incarnation (a restarted peer) supersedes every connection
of the old one. If two connections were opened simultaneously, the one opened by the node with the
lower name is kept. If one arrived much later, the peer has lost the earlier one, so the later one
is kept.
"""

from collections.abc import Container
from dataclasses import dataclass
from enum import Enum
from typing import Final

from watchdog.timing.instant import SECOND

CROSSING_NS: Final = 3 * SECOND
"""Connections opened within this time count as simultaneous. It exceeds the 2 s dial timeout."""


class ArbitrationResult(Enum):
    """What to do with a connection whose first HELLO has just arrived."""

    FIRST = "first"
    """There is no other connection to the peer; use this one."""
    NEW_PROCESS = "new_process"
    """The peer has restarted; close the old link and start a new one on this connection."""
    SWAP = "swap"
    """Replace the link's current connection with this one, without notifying the core."""
    SURPLUS = "surplus"
    """Keep the current connection and close this one."""
    OLD_PROCESS = "old_process"
    """The connection is from a peer process that has been replaced; close it."""


@dataclass(frozen=True, slots=True)
class Contender:
    """A connection under arbitration, opened at `opened_ns`, whose HELLO arrived at `up_ns`."""

    inc: bytes
    by_lower_name: bool
    opened_ns: int
    up_ns: int


def arbitrate(
    newcomer: Contender, current: Contender | None, replaced: Container[bytes]
) -> ArbitrationResult:
    """Decide between a peer's new connection and its current one.

    `replaced` holds the peer's earlier incarnations.
    """
    if newcomer.inc in replaced:
        return ArbitrationResult.OLD_PROCESS
    if current is None:
        return ArbitrationResult.FIRST
    if newcomer.inc != current.inc:
        # The old process cannot have opened its connection after the new one did, but its HELLO may
        # arrive later. A peer that is disconnected by mistake redials, and is then the newer one.
        is_older = newcomer.opened_ns < current.opened_ns
        return ArbitrationResult.OLD_PROCESS if is_older else ArbitrationResult.NEW_PROCESS
    has_crossed = newcomer.opened_ns - current.up_ns < CROSSING_NS
    if has_crossed and current.by_lower_name and not newcomer.by_lower_name:
        return ArbitrationResult.SURPLUS
    return ArbitrationResult.SWAP
