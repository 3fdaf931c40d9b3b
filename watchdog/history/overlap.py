"""Finds a split brain in the histories of a pair: a time in which both nodes held the VIPs."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from watchdog.history.entry import HistoryEntry
from watchdog.history.moves import AT_START, NodeHistory, is_vips_up, reason_of
from watchdog.status.reasons import ReasonCode

_MAY_HAVE_STALLED: Final = (
    ReasonCode.LEASE_LOST,
    ReasonCode.GUARDIAN_WENT_OFF,
    ReasonCode.GUARDIAN_SILENT,
    ReasonCode.CLOCK_JUMPED,
)
"""A node that was frozen logs the removal when it wakes, long after the kernel blocked its VIPs."""


class Overlap(NamedTuple):
    since_ms: int
    until_ms: int


def find_overlap(former: NodeHistory, tenure: Sequence[HistoryEntry], up_ms: int) -> Overlap | None:
    """Return how long `former` kept its VIPs after its successor had added them at `up_ms`.

    Return None if it did not, or if that is not certain.
    """
    if not any(entry.event == "deciding_vote" for entry in former.entries):
        return None
    end = next((entry for entry in tenure if entry.event == "resigns"), None)
    off = next((entry for entry in tenure if entry.event == "going_off"), None)
    if end is None or off is None or off.text("why") == AT_START:
        return None
    if reason_of(end).code in _MAY_HAVE_STALLED or not any(map(is_vips_up, tenure)):
        return None
    return Overlap(up_ms, former.at_ms(off)) if former.at_ms(off) > up_ms else None
