"""The primary record: which node accepts writes on which timeline, and since which epoch.

Every node stores one. Before the VIPs are added, the coordinator proposes a record that names its
own server (a *claim*). Every other node checks the claim against its stored record. A server with
stale data therefore cannot obtain a quorum.
"""

from typing import NamedTuple

from watchdog.resources.postgresql.rules.durability import CommitPolicy
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState


class PrimaryRecord(NamedTuple):
    """The primary on `node` writes on `timeline` of the database cluster `system`."""

    epoch: int
    """The epoch (fencing token) in which `node` last claimed the primary. A record with a higher
    epoch supersedes this one."""
    system: int
    timeline: int
    node: str


class Provenance(NamedTuple):
    """What the local data was when quorumdog last accepted it (`provenance`)."""

    timeline: int | None = None
    """The timeline on which the server was a primary; 0 for a standby; None if never seen."""
    backup: int = 0
    """`DataOrigin.backup`."""
    stopped_at: int = 0
    """The end of the WAL, if that primary was shut down cleanly; else 0."""
    restored_in: int = 0
    """The epoch of the primary record under which other data was found; 0 if none was."""


class KeeperRecord(NamedTuple):
    """The PostgreSQL manager's state on disk. It is written atomically, with these field names."""

    line: PrimaryRecord | None = None
    """The newest record of which node is the primary, by epoch, that this node has accepted."""
    fork: int = 0
    """The first unconfirmed timeline of the local server, or 0. Such a timeline may lack another
    node's commits: the server became a primary, or was about to, and no quorum has confirmed it."""
    member_in: int = 0
    """The epoch of the last primary record under which the local server was the primary or a
    standby; 0 if unknown."""
    promoted_in: int = 0
    """The epoch in which this node promoted the server to timeline `fork`; 0 if it did not. If no
    other node has had the primary since, the server has all commits."""
    policy: CommitPolicy | None = None
    """The synchronous replication settings that the recorded primary last reported."""
    suspended_delay: str = ""
    """The `recovery_min_apply_delay` that must be restored; "" if none is suspended."""
    promoted_at: int = 0
    """The end of the server's WAL before the promotion in epoch `promoted_in`; 0 if unknown."""
    is_alone: bool = False
    """In a pair: the local primary may have acknowledged any number of commits that its standby
    lacks."""
    promise_ms: int = 0
    """In a pair: the longest promise that the standby may hold."""
    provenance: Provenance = Provenance()
    declared_in: int = 0
    """The last epoch in which an operator declared a server the primary; 0 if unknown."""
    is_stopped: bool = False
    """The recorded primary was last seen while it was stopped on purpose, or during a pause."""


def describe_record(record: PrimaryRecord | None) -> str:
    return f"{record.node}, timeline {record.timeline}, epoch {record.epoch}" if record else ""


def record_of(server: ServerState, node: str, epoch: int) -> PrimaryRecord | None:
    """Return a record that names `server` as the primary in `epoch`; None unless it is one."""
    if server.role is not ServerRole.PRIMARY:
        return None
    return PrimaryRecord(epoch, server.system, server.timeline, node)


def is_same(record: PrimaryRecord, other: PrimaryRecord | None) -> bool:
    """Return True if both records name the same server and timeline, whatever the epoch."""
    return other is not None and record[1:] == other[1:]


def newest(*records: PrimaryRecord | None) -> PrimaryRecord | None:
    return max((record for record in records if record is not None), default=None)


def conflict(record: PrimaryRecord, known: PrimaryRecord | None) -> str:
    """Return why the `known` record rules out `record` as the primary; "" if it does not."""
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
