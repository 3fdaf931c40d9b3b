"""Decides when a problem has lasted long enough to be reported."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from watchdog.resources.postgresql.tasks.cluster_state import ReadinessProblem

SETTLE_MS: Final = 10_000
"""Time for the servers to restart and reconnect after a start, a change of primary or a pause."""


class ObservedProblem(NamedTuple):
    """A problem as seen in one poll."""

    node: str
    problem: ReadinessProblem
    grace_ms: int = 0
    """0 for a configuration error, which is reported immediately, even during a pause."""
    condition: str = ""
    """What must persist for the grace period, if that is not the problem's code."""


class GraceFilter:
    """Suppresses problems until their grace period has passed.

    A problem clears only after two consecutive polls without it: a retry can briefly look healthy.
    """

    def __init__(self) -> None:
        self._due_ms: dict[tuple[str, str], int] = {}
        self._previous: dict[tuple[str, str], list[ObservedProblem]] = {}
        self._reported: set[tuple[str, str]] = set()
        self._situation: tuple[str | None, bool] | None = None
        self._settled_ms = 0

    def update(
        self,
        findings: Iterable[ObservedProblem],
        now_ms: int,
        primary: str | None,
        *,
        is_paused: bool,
    ) -> list[ObservedProblem]:
        """Take the findings of one poll and return those to report."""
        if self._situation != (primary, is_paused):
            self._situation, self._settled_ms = (primary, is_paused), now_ms + SETTLE_MS
        current: dict[tuple[str, str], list[ObservedProblem]] = {}
        for finding in dict.fromkeys(findings):
            if not (is_paused and finding.grace_ms):
                condition = finding.condition or finding.problem.code
                current.setdefault((finding.node, condition), []).append(finding)
        recent = self._previous | current
        self._previous = current
        self._due_ms = {
            key: self._due_ms.get(key, now_ms + group[0].grace_ms) for key, group in recent.items()
        }
        self._reported &= recent.keys()
        for key, group in current.items():
            if not group[0].grace_ms or now_ms >= max(self._due_ms[key], self._settled_ms):
                self._reported.add(key)
        found = (finding for key in self._reported for finding in recent[key])
        return sorted(found, key=lambda finding: (finding.node, finding.problem))
