"""The lines of `status` about the database server of the node that answers."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

KIB: Final = 1024
UNITS: Final = ("B", "kB", "MB", "GB", "TB")


def lines(body: Mapping[str, Any]) -> Iterator[str]:
    """Yield nothing without [postgresql], and for daemons of earlier versions."""
    found = body.get("postgresql")
    if not found or "role" not in found:
        return
    if found["role"] != "primary":
        behind = found.get("behind_bytes")
        place = "it receives nothing" if behind is None else f"{_size(behind)} behind"
        yield f"PostgreSQL: a standby, {place}{_replay(found)}"
        return
    standbys = [f"{row['node']} {_lag(row)}{_replay(row)}" for row in found["standbys"]]
    names = found["synchronous"]
    kind = f"synchronous ({names})" if names else "asynchronous"
    if names and not found.get("commits_wait", True):
        kind = f"asynchronous (synchronous_commit weakens {names})"
    yield f"PostgreSQL: the primary; {kind}; {', '.join(standbys) or 'no standby is connected'}"
    if standbys and found.get("failover") == "off":
        yield f"PostgreSQL: failover is off; a manual promotion now would lose {_loss(found)}"
    elif standbys:
        yield f"PostgreSQL: a failover now would lose {_loss(found)}"


def _replay(standby: Mapping[str, Any]) -> str:
    backlog = standby.get("replay_behind_bytes")
    text = f" (replay lag {_size(backlog)})" if backlog else ""
    return f"{text}; replay is paused" if standby.get("replay_paused") else text


def _loss(found: Mapping[str, Any]) -> str:
    if found["loss_bytes"] is None:
        return "an unknown number of commits"
    if not found["loss_bytes"]:
        return "no committed row"
    # PostgreSQL measures the time only when a standby answers, so a frozen one has none.
    span = f" ({found['loss_s']:.1f} s)" if round(found["loss_s"], 1) else ""
    return f"{_size(found['loss_bytes'])} of changes{span}"


def _lag(row: Mapping[str, Any]) -> str:
    how = "" if row["state"] == "streaming" else f" ({row['state']})"
    if not row["behind_bytes"]:
        return f"has everything{how}"
    return f"is {_size(row['behind_bytes'])} behind ({row['behind_s']:.1f} s){how}"


def _size(count: float) -> str:
    """Bytes in the largest unit that gives a number above one."""
    power = 0
    while count >= KIB and power < len(UNITS) - 1:
        count, power = count / KIB, power + 1
    return f"{count:.1f} {UNITS[power]}" if power else f"{count:.0f} B"
