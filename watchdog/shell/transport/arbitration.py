"""Arbitration: both nodes of a pair dial each other; this decides which connection stays.

Both sides use the same facts (incarnation, and which node opened the connection), so they keep the
same one without a message. A new incarnation ends every connection of the old one. If two
connections crossed, the one opened by the node with the lower name stays. If one came much later,
its node had lost the other one, so the later one stays.
"""

from collections.abc import Container
from dataclasses import dataclass
from enum import Enum
from typing import Final

from watchdog.timing.instant import SECOND

CROSSING_NS: Final = 3 * SECOND
"""Longer than a dial can take (2 s). Connections further apart cannot have crossed."""


class ArbitrationResult(Enum):
    """What happens to a connection whose first HELLO has come."""

    FIRST = "first"
    """There is no other: it becomes the link."""
    NEW_PROCESS = "new_process"
    """The peer has restarted: the link ends, and a new one begins with this connection."""
    SWAP = "swap"
    """It replaces the present connection of the link. The core is not informed."""
    SURPLUS = "surplus"
    """The present connection stays; this one is closed."""
    OLD_PROCESS = "old_process"
    """It belongs to a process that was already replaced: it is closed."""


@dataclass(frozen=True, slots=True)
class Contender:
    """A connection after its HELLO. `opened_ns`: accept or dial; `up_ns`: HELLO."""

    inc: bytes
    by_lower_name: bool
    opened_ns: int
    up_ns: int


def judge(
    newcomer: Contender, current: Contender | None, replaced: Container[bytes]
) -> ArbitrationResult:
    """Decide by the rule above. `replaced`: incarnations that were replaced already."""
    if newcomer.inc in replaced:
        return ArbitrationResult.OLD_PROCESS
    if current is None:
        return ArbitrationResult.FIRST
    if newcomer.inc != current.inc:
        # The old process cannot have opened its connection after the new one did, but its HELLO
        # may come later. A node that is closed by mistake dials again, and is the newer one then.
        is_older = newcomer.opened_ns < current.opened_ns
        return ArbitrationResult.OLD_PROCESS if is_older else ArbitrationResult.NEW_PROCESS
    has_crossed = newcomer.opened_ns - current.up_ns < CROSSING_NS
    if has_crossed and current.by_lower_name and not newcomer.by_lower_name:
        return ArbitrationResult.SURPLUS
    return ArbitrationResult.SWAP
