"""Stores the latest reports of each health source: checks, resource managers and operators.

A source can withdraw only its own reports, and they are discarded when it disconnects. A member
counts as dead if any source reports it dead. A report about a service that runs only on the VIP
holder counts only during the period of leadership in which it was made (docs/internals/election.md,
"Verdicts").
"""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final

from watchdog.core.events import (
    INFORM,
    LIFECHECK,
    LifecheckReported,
    StandingReported,
    Verdict,
)
from watchdog.resources.api import KEEPER, RUNNER
from watchdog.status import legacy
from watchdog.status.reasons import Reason, ReasonCode

SOURCES_MAX: Final = 64
"""The limit on health reporters, which exceeds the control socket's limit on clients."""
NOT_SEEN: Final = Reason(ReasonCode.ELSEWHERE, f"{legacy.NOT_HERE}nothing has been checked yet")
ALWAYS: Final = 0
"""The `epoch` of a health report that counts whether or not this node holds the VIPs."""


@dataclass(slots=True)
class _Source:
    dead: dict[str, tuple[str, int]] = field(default_factory=dict)
    """For each node that is reported dead: the reason, and the epoch it applies to."""
    handicap: int = 0
    veto: str = ""


class HealthSources:
    def __init__(self, me: str, deciding: Collection[str] = ()) -> None:
        """Each health source in `deciding` must report before the node `me` may hold the VIPs."""
        self._me = me
        self._sources: dict[str, _Source] = {}
        self._elsewhere: dict[str, Reason | None] = dict.fromkeys(deciding, NOT_SEEN)

    def reported(self, event: LifecheckReported) -> bool:
        """Store a report that a node is dead or alive. Return False if it changes nothing."""
        verdicts = self._source(event.source)
        if verdicts is None:
            return False
        before = verdicts.dead.get(event.subject)
        if event.verdict is Verdict.DEAD:
            verdicts.dead[event.subject] = (event.reason, event.epoch)
        else:
            verdicts.dead.pop(event.subject, None)
        return verdicts.dead.get(event.subject) != before

    def standing_reported(self, event: StandingReported) -> None:
        verdicts = self._source(event.source)
        if verdicts is not None:
            verdicts.handicap, verdicts.veto = max(0, event.handicap), event.veto
            if event.elsewhere is not None:
                self._elsewhere[event.source] = _elsewhere_reason(event)

    def _source(self, name: str) -> _Source | None:
        if name not in self._sources and len(self._sources) >= SOURCES_MAX:
            return None
        return self._sources.setdefault(name, _Source())

    def forget(self, source: str) -> None:
        """Discard the reports of a disconnected health source, such as a health checker.

        A disconnection must never move the VIPs. So for quorumdog's own processes, the last report
        on whether the VIPs belong on another node is kept.
        """
        self._sources.pop(source, None)
        if source not in (LIFECHECK, KEEPER, RUNNER):
            self._elsewhere.pop(source, None)

    def knows(self, source: str) -> bool:
        """Return True if `source` has reported and has not been lost since."""
        return source in self._sources

    def follow(self, source: str) -> None:
        """Keep this node ineligible until `source` reports whether the VIPs may be here."""
        self._elsewhere.setdefault(source, NOT_SEEN)

    def stop_following(self, source: str) -> None:
        self._elsewhere.pop(source, None)

    def restarted(self, subject: str) -> None:
        if (verdicts := self._sources.get(INFORM)) is not None:
            verdicts.dead.pop(subject, None)

    def removed(self, subject: str) -> None:
        """Discard all reports about a removed member, because no source could withdraw them."""
        for verdicts in self._sources.values():
            verdicts.dead.pop(subject, None)

    def dead_peers(self) -> set[str]:
        return {
            name
            for verdicts in self._sources.values()
            for name in verdicts.dead
            if name != self._me
        }

    def own_failure(self, epoch: int = ALWAYS) -> str:
        """Return why a health source reports this node dead, or "".

        A report can be tied to the epoch in which this node was leader. Only reports tied to
        `epoch` count. The default, ALWAYS, selects the reports that are tied to no epoch.
        """
        for verdicts in self._sources.values():
            reason, watched = verdicts.dead.get(self._me, ("", ALWAYS))
            if self._me in verdicts.dead and watched == epoch:
                return reason or "called dead"
        return ""

    def called_dead(self) -> dict[str, dict[str, str]]:
        return {
            source: {subject: reason for subject, (reason, _) in verdicts.dead.items()}
            for source, verdicts in self._sources.items()
            if verdicts.dead
        }

    @property
    def handicap(self) -> int:
        """How much this node's priority is lowered: the highest value of all sources."""
        return max((verdicts.handicap for verdicts in self._sources.values()), default=0)

    @property
    def elsewhere(self) -> Reason | None:
        """Why a source reports that the VIPs belong on another node; None if no source does."""
        return self.elsewhere_without("")

    def elsewhere_without(self, source: str) -> Reason | None:
        found = (why for name, why in self._elsewhere.items() if why and name != source)
        return next(found, None)

    @property
    def veto(self) -> str:
        """Why a source prefers another node as leader; "" if no source does."""
        return next((verdicts.veto for verdicts in self._sources.values() if verdicts.veto), "")

    @property
    def check_veto(self) -> str:
        """Why a health source other than the service manager prefers another leader, or ""."""
        vetoes = (source.veto for name, source in self._sources.items() if name != RUNNER)
        return next(filter(None, vetoes), "")


def _elsewhere_reason(event: StandingReported) -> Reason | None:
    if not event.elsewhere:
        return None
    code = event.code if event.code or event.source == KEEPER else ReasonCode.ELSEWHERE
    return legacy.reason(code, legacy.NOT_HERE + event.elsewhere)
