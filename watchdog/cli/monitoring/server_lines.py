"""The lines of `status` about the database server of the node that answers."""

from collections.abc import Iterator
from typing import Final

from watchdog.status.reply import PostgresqlStatus, StandbyStatus, StatusReply

KIB: Final = 1024
UNITS: Final = ("B", "kB", "MB", "GB", "TB")


def lines(body: StatusReply) -> Iterator[str]:
    """Yield the role and the replication state of the local PostgreSQL server, if there is one."""
    found = body["postgresql"]
    if not found or not found["role"]:
        return
    if found["role"] != "primary":
        behind = found["behind_bytes"]
        place = "not receiving WAL" if behind is None else f"{_size(behind)} behind"
        paused = "; replay is paused" if found["replay_paused"] else ""
        yield f"PostgreSQL: a standby, {place}{_replay(found)}{paused}"
        return
    standbys = [f"{row['node']} {_lag(row)}{_replay(row)}" for row in found["standbys"]]
    names = found["synchronous"]
    kind = f"synchronous ({names})" if names else "asynchronous"
    if names and found["commits_wait"] is False:
        kind = f"asynchronous (synchronous_commit weakens {names})"
    yield f"PostgreSQL: the primary; {kind}; {', '.join(standbys) or 'no standby is connected'}"
    if standbys and found["failover"] == "off":
        yield f"PostgreSQL: failover is off; a manual promotion now would lose {_loss(found)}"
    elif standbys:
        yield f"PostgreSQL: a failover now would lose {_loss(found)}"


def _replay(standby: StandbyStatus | PostgresqlStatus) -> str:
    backlog = standby["replay_behind_bytes"]
    return f" (replay lag {_size(backlog)})" if backlog else ""


def _loss(found: PostgresqlStatus) -> str:
    if found["loss_bytes"] is None:
        return "an unknown number of commits"
    if not found["loss_bytes"]:
        return "no committed row"
    # PostgreSQL measures the time only when a standby answers, so a frozen one has none.
    span = f" ({found['loss_s']:.1f} s)" if round(found["loss_s"] or 0, 1) else ""
    return f"{_size(found['loss_bytes'])} of changes{span}"


def _lag(row: StandbyStatus) -> str:
    how = "" if row["state"] == "streaming" else f" ({row['state']})"
    if not row["behind_bytes"]:
        return f"has everything{how}"
    return f"is {_size(row['behind_bytes'])} behind ({row['behind_s'] or 0:.1f} s){how}"


def _size(count: float) -> str:
    """Format a byte count in the largest unit that fits, such as `1.5 MB`."""
    power = 0
    while count >= KIB and power < len(UNITS) - 1:
        count, power = count / KIB, power + 1
    return f"{count:.1f} {UNITS[power]}" if power else f"{count:.0f} B"
