"""The last verdicts of each health source (built-in lifecheck, external ones, operators).

A source can take back only its own verdicts, and they end with the source. A member counts as dead
if one source calls it dead. A verdict about a service that runs only where the VIP is carries the
epoch in which it was watched, and does not count in another one. `health` and `verdicts` decide
what follows (docs/election.md, "Verdicts").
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
"""More than the clients that the control socket can have at once."""
NOT_SEEN: Final = Reason(ReasonCode.ELSEWHERE, f"{legacy.NOT_HERE}nothing has been looked at yet")
ALWAYS: Final = 0
"""`LifecheckReported.epoch` of a verdict that counts wherever the VIP is."""


@dataclass(slots=True)
class _Source:
    """The present verdicts of one source."""

    dead: dict[str, tuple[str, int]] = field(default_factory=dict)
    """subject -> (reason, epoch)."""
    handicap: int = 0
    veto: str = ""


class HealthSources:
    """The present verdicts of all sources."""

    def __init__(self, me: str, deciding: Collection[str] = ()) -> None:
        """`deciding`: these sources know where the service is. The VIP waits for each of them."""
        self._me = me
        self._sources: dict[str, _Source] = {}
        self._elsewhere: dict[str, Reason | None] = dict.fromkeys(deciding, NOT_SEEN)

    def reported(self, event: LifecheckReported) -> bool:
        """Store a verdict; False if it changes nothing."""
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
        """Store how much a source lowers this node's priority, and its veto."""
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
        """The source is gone: its verdicts are unknown now, which never moves the VIP.

        So the place where lifecheck or the keeper last saw the service stays valid until then.
        """
        self._sources.pop(source, None)
        if source not in (LIFECHECK, KEEPER, RUNNER):
            self._elsewhere.pop(source, None)

    def knows(self, source: str) -> bool:
        """True if the source has reported and is not gone."""
        return source in self._sources

    def follow(self, source: str) -> None:
        """From now on the VIP waits until this source has said where the service is."""
        self._elsewhere.setdefault(source, NOT_SEEN)

    def stop_following(self, source: str) -> None:
        """Forget where this source saw the service."""
        self._elsewhere.pop(source, None)

    def restarted(self, subject: str) -> None:
        """`subject` has a new process: the verdicts of operators were about the old one."""
        if (verdicts := self._sources.get(INFORM)) is not None:
            verdicts.dead.pop(subject, None)

    def removed(self, subject: str) -> None:
        """`subject` is no member any more, so no source could take its verdict back."""
        for verdicts in self._sources.values():
            verdicts.dead.pop(subject, None)

    def dead_peers(self) -> set[str]:
        """The other members that at least one source calls dead."""
        return {
            name
            for verdicts in self._sources.values()
            for name in verdicts.dead
            if name != self._me
        }

    def own_failure(self, epoch: int = ALWAYS) -> str:
        """Why this node is called dead; "" if no source does so.

        `epoch`: only verdicts about services that run where the VIP is, watched in this epoch.
        ALWAYS: only the other verdicts.
        """
        for verdicts in self._sources.values():
            reason, watched = verdicts.dead.get(self._me, ("", ALWAYS))
            if self._me in verdicts.dead and watched == epoch:
                return reason or "called dead"
        return ""

    def called_dead(self) -> dict[str, dict[str, str]]:
        """source -> subject -> reason, for every member called dead; for `status`."""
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
        """Why the VIP belongs to another node; None if it may be here."""
        return self.elsewhere_without("")

    def elsewhere_without(self, source: str) -> Reason | None:
        """The same, but ignores what `source` says."""
        found = (why for name, why in self._elsewhere.items() if why and name != source)
        return next(found, None)

    @property
    def veto(self) -> str:
        """Why another node should lead, if one can; "" if there is no reason."""
        return next((verdicts.veto for verdicts in self._sources.values() if verdicts.veto), "")

    @property
    def check_veto(self) -> str:
        """As `veto`, but without that of the service runner, which raises its own alarm."""
        vetoes = (source.veto for name, source in self._sources.items() if name != RUNNER)
        return next(filter(None, vetoes), "")


def _elsewhere_reason(event: StandingReported) -> Reason | None:
    if not event.elsewhere:
        return None
    code = event.code if event.code or event.source == KEEPER else ReasonCode.ELSEWHERE
    return legacy.reason(code, legacy.NOT_HERE + event.elsewhere)
