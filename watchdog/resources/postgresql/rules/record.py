"""The line: which node writes on which timeline, since which epoch. Every keeper remembers one.

A coordinator claims its line before the VIPs go up, and every other keeper checks the claim against
the line that it remembers.  So a server with old data finds no quorum that agrees.
"""

from typing import NamedTuple

from watchdog.resources.postgresql.rules.durability import CommitPolicy
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState


class PrimaryRecord(NamedTuple):
    """The primary on `node` writes on `timeline` of the database cluster `system`."""

    epoch: int
    """The epoch of the election in which it was claimed last. A later one replaces an earlier."""
    system: int
    timeline: int
    node: str


class KeeperRecord(NamedTuple):
    """What a keeper must not forget. It is written as a whole."""

    line: PrimaryRecord | None = None
    """The line with the highest epoch that this keeper has agreed to."""
    fork: int = 0
    """0, or the first timeline of this node's server that may lack rows of another node: the server
    became a primary without the lead, or was about to, and no quorum has agreed yet."""
    member_in: int = 0
    """The epoch of the last line during which the server of this node led or was a standby; 0: none
    is known. A primary is ended only if that shows whose rows are the right ones."""
    promoted_in: int = 0
    """The epoch in which this keeper has promoted the server to the timeline `fork`; 0: it has not.
    If no other node has led since, the server lacks nothing."""
    policy: CommitPolicy | None = None
    """The settings that the primary of `line` reported last."""
    suspended_delay: str = ""
    """The `ServerState.apply_delay` that must be restored; "" if none is suspended."""
    promoted_at: int = 0
    """The end of the server's WAL before that promotion; 0 if it is unknown."""


def describe_record(record: PrimaryRecord | None) -> str:
    """Return a line for the log."""
    return (
        "" if record is None else f"{record.node}, timeline {record.timeline}, epoch {record.epoch}"
    )


def record_of(server: ServerState, node: str, epoch: int) -> PrimaryRecord | None:
    """Return the line of a server that takes writes; None for any other one."""
    if server.role is not ServerRole.PRIMARY:
        return None
    return PrimaryRecord(epoch, server.system, server.timeline, node)


def is_same(record: PrimaryRecord, other: PrimaryRecord | None) -> bool:
    """True if the same server writes on the same timeline, whatever the epoch."""
    return other is not None and record[1:] == other[1:]


def newest(*records: PrimaryRecord | None) -> PrimaryRecord | None:
    """Return the line with the highest epoch; None if there is none."""
    return max((record for record in records if record is not None), default=None)


def conflict(record: PrimaryRecord, known: PrimaryRecord | None) -> str:
    """Why the server of `line` must not lead, because of a line that is known; "" if it may."""
    if known is None or is_same(record, known):
        return ""
    if record.system != known.system:
        return (
            f"another database cluster: its system identifier is {record.system}, and {known.node} "
            f"had {known.system}"
        )
    if record.timeline < known.timeline:
        return (
            f"an old primary: its timeline is {record.timeline}, and {known.node} has written on "
            f"timeline {known.timeline}"
        )
    if record.timeline == known.timeline:
        return f"{known.node} has written on the same timeline {record.timeline}"
    return ""
