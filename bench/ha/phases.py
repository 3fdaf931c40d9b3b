"""Divides an outage of quorumdog into phases, by the timestamps in its logs. No I/O."""

import re
from collections.abc import Iterable
from datetime import datetime
from typing import Final

ENDS: Final = {
    "shutdown": 'order_done .*order="shut the server down',
    "resignation": "resigns ",
    "end of the lease": "stands ",
    "election": "elected ",
    "detach": 'order_done .*node={new} .*order="stop receiving',
    "choice": 'order_done .*node={new} .*order="register the promotion',
    "lease binding": 'order_done .*node={new} .*order="wait until the guardian',
    "promotion": 'order_done .*node={new} .*order="promote the server',
    "confirmation, VIP": "escalated .*node={new} ",
}
"""The log event that ends each phase. `new` is the node of the next primary."""
LAST: Final = "first commit"
NAMES: Final = (*ENDS, LAST)
_AT: Final = re.compile(r" at=(\S+Z)$")


def split(lines: Iterable[str], new: str, start_s: float, end_s: float) -> dict[str, int]:
    """Return the ms of each phase that occurred between two Unix times. They add up to the whole.

    A second election, which is needed if another standby has more WAL, is part of "choice".
    """
    stamped = ((found[1], line) for line in lines if (found := _AT.search(line)))
    events = sorted((datetime.fromisoformat(at).timestamp(), line) for at, line in stamped)
    ends = [(LAST, end_s)]
    for name, pattern in reversed(ENDS.items()):
        event = re.compile("event=" + pattern.format(new=new))
        times = [at for at, line in events if start_s <= at <= ends[0][1] and event.match(line)]
        if times:
            ends.insert(0, (name, times[0]))
    starts = [start_s, *(at for _, at in ends[:-1])]
    return {
        name: round(1000 * (at - since)) for (name, at), since in zip(ends, starts, strict=True)
    }
