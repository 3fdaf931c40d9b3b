"""Decides the text of the alarm about faulty links to peers that have two. No I/O.

A link counts as faulty only while the peer is heard over the other one. A peer that is off is
reported as unreachable instead, and an earlier fault of one of its links stays until it is back.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from watchdog.status.reply import LinkStatus

PEER_LINK_DOWN: Final = "PEER_LINK_DOWN"
NOT_HEARD: Final = "the node is not reachable"
NAMED_MAX: Final = 3


class LinkAlarm:
    """Reports the links that have been faulty for `delay_ns`. Times are BOOTTIME in ns."""

    def __init__(self, delay_ns: int) -> None:
        self._delay_ns = delay_ns
        self._since_ns: dict[tuple[str, str], int] = {}
        self._faults: dict[tuple[str, str], str] = {}

    def update(self, links: Mapping[str, Sequence[LinkStatus]], now_ns: int) -> str:
        """Take the current state of all links. Return the alarm's text, or "" for no alarm."""
        down = {
            (peer, link["address"]): link["problem"]
            for peer, rows in links.items()
            for link in rows
            if not link["up"]
        }
        self._since_ns = {
            key: self._since_ns.get(key, now_ns) for key, why in down.items() if why != NOT_HEARD
        }
        self._faults = {key: why for key, why in self._faults.items() if key in down} | {
            key: down[key]
            for key, since_ns in self._since_ns.items()
            if now_ns - since_ns >= self._delay_ns
        }
        texts = [
            f"the link to {peer} at {address} is down: {why}"
            for (peer, address), why in sorted(self._faults.items())
        ]
        more = [f"and {len(texts) - NAMED_MAX} more"] if len(texts) > NAMED_MAX else []
        return "; ".join([*texts[:NAMED_MAX], *more])
