"""Diagnoses two instances of one node, such as a clone, and decides when the refused one restarts.

Peers accept only the newest process of a node, and never an earlier one again. If the newest was a
clone that has since been switched off, the original can return only as a new process. That is an
ordinary restart: it waits for earlier promises to expire, and detects an outdated state file.

The restart is automatic only if every peer either still accepts this process or reports that the
other instance is gone. A peer that cannot be asked may still be using the other instance, and two
instances that each reach a part of the cluster could vote for two coordinators.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from watchdog.timing.instant import SECOND

GONE_MS: Final = 10_000
"""How long the newer instance must be silent to count as gone; twice the longest redial delay."""
EVIDENCE_NS: Final = 12 * SECOND
"""How long a refused connection counts. A running process redials at least twice in this time."""
PERSISTS_NS: Final = 2 * SECOND
"""A replaced process that keeps connecting for this long is alive, and not merely exiting."""
SUPERSEDED: Final = "it refuses this node, because it has seen a newer instance of it"


class PeerOpinion(Enum):
    """Whether a peer accepts this process, or has replaced it by another instance of this node."""

    UNKNOWN = auto()
    ACCEPTS = auto()
    USES_OTHER = auto()
    OTHER_IS_GONE = auto()


@dataclass(slots=True)
class DuplicateEvidence:
    """What the link to one peer has shown about second instances. Times are BOOTTIME."""

    _opinion: tuple[int, PeerOpinion] | None = None
    _calls_ns: tuple[int, int] | None = None
    """The first and the latest of a series of connections from a replaced process of the peer."""

    def refused_us(self, now_ns: int, *, is_other_gone: bool) -> None:
        opinion = PeerOpinion.OTHER_IS_GONE if is_other_gone else PeerOpinion.USES_OTHER
        self._opinion = now_ns, opinion

    def opinion(self, now_ns: int, *, is_connected: bool) -> PeerOpinion:
        if is_connected:
            return PeerOpinion.ACCEPTS
        if self._opinion is None or now_ns - self._opinion[0] >= EVIDENCE_NS:
            return PeerOpinion.UNKNOWN
        return self._opinion[1]

    def replaced_process_called(self, now_ns: int) -> None:
        calls = self._recent_calls(now_ns)
        self._calls_ns = (calls[0] if calls else now_ns), now_ns

    def peer_restarted(self) -> None:
        self._calls_ns = None

    def has_duplicate(self, now_ns: int) -> bool:
        """Return whether a superseded process of the peer still runs and keeps connecting."""
        calls = self._recent_calls(now_ns)
        return calls is not None and calls[1] - calls[0] >= PERSISTS_NS

    def _recent_calls(self, now_ns: int) -> tuple[int, int] | None:
        calls = self._calls_ns
        return calls if calls and now_ns - calls[1] < EVIDENCE_NS else None


def may_restart(opinions: Mapping[str, PeerOpinion]) -> bool:
    """Return whether a peer rejects us for a clone that is gone, and no peer may be using one."""
    found = set(opinions.values())
    return found - {PeerOpinion.ACCEPTS} == {PeerOpinion.OTHER_IS_GONE}


def own_problem(node: str, opinions: Mapping[str, PeerOpinion]) -> str:
    """Return why peers refuse this process of `node`, with the remedy; "" if none does."""
    refusals = (PeerOpinion.USES_OTHER, PeerOpinion.OTHER_IS_GONE)
    if not (names := [name for name, opinion in opinions.items() if opinion in refusals]):
        return ""
    return (
        f"this node is refused by {', '.join(names)}, because another instance of {node} (a clone "
        "or a restored snapshot) has connected after it. Switch off one of the two. This one "
        "rejoins by itself once all nodes report that the other is gone; otherwise restart "
        "quorumdog here"
    )


def peer_problem(node: str) -> str:
    """Return why a running process of the peer `node` is refused, with the remedy."""
    return (
        f"another instance of {node} (a clone or a restored snapshot) was seen, so the earlier one "
        f"is refused. Switch off one of the two; if {node} does not rejoin within 30 s, restart "
        "quorumdog there"
    )
