"""Finds the GTID domains in which the sequence numbers of a MariaDB primary have decreased.

RESET MASTER restarts them from 1, as does the deletion of the binary log. All comparisons of
positions assume that a GTID names one transaction. An outdated replica would seem to be ahead, and
would later skip the commits that reuse its GTIDs. There are three defences:

1. Each replica that has begun to sync must be rebuilt (`gtid_domains`) if the GTIDs decrease within
   one SQL session, or begin in another file than before. The rank keeps the *origin*, which is when
   that file was created. So this also finds a reset that no runner has watched.
2. The primary leaves a hole above the earlier numbers, as after crash recovery (`gtid_watch`).
3. No such replica, nor one that a fallback has outdated, is ahead of the primary (`comparison`).
"""

from typing import Final

from watchdog.resources.services.rules.state import LogStart, Position, domain_ends

PURGED: Final = 1
"""The origin of a binary log whose first GTIDs were purged before it was first read."""


def next_origin(origin: int, start: LogStart) -> int:
    """Return the origin to keep. It is 0 until there is a GTID, which may go to any later file."""
    if start.is_empty:
        return 0
    return start.origins[-1] if start.origins else origin or PURGED


def has_begun_again(origin: int, start: LogStart) -> bool:
    """A purge can remove the origin too, but then GTIDs precede all remaining files."""
    return bool(origin and start.origins) and origin not in start.origins


def lowered(written: Position, known: Position) -> dict[str, int]:
    """Return the highest `known` number of each domain in which `written` is below that.

    A domain that is missing beside others may have been deleted on purpose, with DELETE_DOMAIN_ID.
    """
    ends, highest = domain_ends(written), domain_ends(known)
    return {x: n for x, n in highest.items() if not ends or ends.get(x, n) < n}
