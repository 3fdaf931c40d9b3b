"""Confirms the outcomes of one node's probes, and selects the VIPs to probe next. No I/O."""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from watchdog.core.readiness.probes import (
    ProbeKey,
    ProbeOutcome,
    Results,
    is_failure,
    is_suspect,
)

FAILURES_MIN: Final = 3
FAILING_MIN_S: Final = 4.0
"""A probe counts as failed only after FAILURES_MIN failures in a row over at least this time."""
RECOVERING_S: Final = 2.0
"""How long a probe that works again is still reported as changing.

The other nodes need this time to see the recovery too. Otherwise their networks would be blamed.
"""
IN_TURN: Final = 4
"""How many VIPs are probed at a time.

The number is low because dynamic ARP inspection by default shuts a switch port down at 15 frames
per second.
"""


class _Change(NamedTuple):
    since_s: float
    failures: int
    """The number of failures in a row; 0 if the probe has just recovered."""


class ProbeHistory:
    """This node's probe results since the coordinator last changed.

    `interfaces` maps the index of each VIP to probe to the name of its interface.
    """

    def __init__(self, interfaces: Mapping[int, str]) -> None:
        self.results: Results = {}
        self.has_run = False
        self.queued = set(interfaces)
        """The VIPs that have not been probed yet."""
        self._interfaces = interfaces
        self._queue = list(interfaces)
        """The indexes of all VIPs to probe, beginning with the least recently probed."""
        self._changes: dict[ProbeKey, _Change] = {}

    @property
    def suspects(self) -> set[int]:
        return {key.vip for key, outcome in self.results.items() if is_suspect(outcome)}

    def select(self, suspected: Collection[int]) -> list[int]:
        """Return the VIPs to probe in the next round.

        Suspected VIPs come first, in an order that is the same on every node, so that the results
        can be compared. The interfaces take turns for the remaining places.
        """
        urgent = sorted({*suspected, *self.suspects} & self._interfaces.keys())[: IN_TURN - 1]
        counts: Counter[str] = Counter()
        ranks = {}
        for vip in self._queue:
            counts[self._interfaces[vip]] += 1
            ranks[vip] = 0 if vip in urgent else counts[self._interfaces[vip]]
        chosen = sorted(ranks, key=ranks.__getitem__)[:IN_TURN]
        self._queue = [vip for vip in self._queue if vip not in chosen] + chosen
        return chosen

    def record(self, outcomes: Results, now_s: float) -> None:
        """Store new probe results. They replace all earlier results for the same VIPs."""
        self.has_run = True
        probed = {key.vip for key in outcomes}
        self.queued -= probed
        repaired = {
            (self._interfaces[key.vip], key.target)
            for key, outcome in outcomes.items()
            if is_failure(self.results.get(key, "")) and not is_failure(outcome)
        }
        for key in self.results.keys() - outcomes.keys():
            # Other VIPs probably had the same fault, and their turn may be minutes away.
            is_stale = (self._interfaces[key.vip], key.target) in repaired and key in self._changes
            if is_stale or key.vip in probed:
                del self.results[key]
                self._changes.pop(key, None)
        for key, outcome in outcomes.items():
            is_settled = self._is_settled(key, now_s, has_failed=is_failure(outcome))
            self.results[key] = outcome if is_settled else ProbeOutcome.CHANGING

    def _is_settled(self, key: ProbeKey, now_s: float, *, has_failed: bool) -> bool:
        change = self._changes.pop(key, None)
        if has_failed:
            since_s, failures = change if change and change.failures else (now_s, 0)
            self._changes[key] = _Change(since_s, failures + 1)
            return failures + 1 >= FAILURES_MIN and now_s - since_s >= FAILING_MIN_S
        if change and change.failures > 1:
            change = _Change(now_s, 0)
        if change is None or change.failures or now_s - change.since_s >= RECOVERING_S:
            return True
        self._changes[key] = change
        return False
