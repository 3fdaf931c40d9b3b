"""Ends the overlap of two leaders: the earlier one resigns, and the later one keeps serving.

A leader whose machine was paused together with its clocks still believes in its lease. Only a term
that another node has *won* proves that it has a successor: that of a heartbeat, or of a rejection
with `leading`. The successor needs no rule to stay, because it serves only while a quorum renews
its lease. Nothing here extends a lease (docs/internals/election.md, "Two leaders meet").
"""

from typing import Final

from watchdog.child.packets import Reannounce
from watchdog.conditions import alarm_texts
from watchdog.conditions.alarms import AlarmName
from watchdog.core.components import NodeComponents
from watchdog.core.election.leadership import Leadership
from watchdog.core.messages import Beacon, Nack, Release
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import Instant

SUPERSEDED: Final = "superseded"
"""The reason of a rejection whose term is the epoch of a later leader."""


class Rivals:
    """Handles the messages that reveal a second leader, or the end of one."""

    def __init__(self, parts: NodeComponents) -> None:
        self._parts = parts
        self._ctx = parts.ctx

    def rejection_of(self, beacon: Beacon) -> Nack | None:
        """Return this voter's reply if it has followed or been a successor of the sender."""
        parts, followed = self._parts, self._parts.resources.followed
        epoch = max(parts.led_epoch, followed.epoch if followed else 0)
        if epoch <= beacon.epoch or parts.roster.pair_peer or not self._has_same_members(beacon):
            return None
        return Nack(epoch, leading=True, reason=SUPERSEDED)

    def beaconed(self, peer: str, beacon: Beacon, leadership: Leadership, now: Instant) -> None:
        """Handle another leader's heartbeat. One with a lower term may merely be delayed."""
        parts = self._parts
        is_pair = bool(parts.deciding_vote.mode) and peer == parts.roster.pair_peer
        if not is_pair and not self._has_same_members(beacon):
            self._ctx.send(peer, Nack(leadership.term, leading=True, reason="members"), now)
        elif beacon.term < leadership.term:
            self._ctx.send(peer, Nack(leadership.term, leading=True, reason="term"), now)
        elif parts.active:
            wins_tie = bool(parts.deciding_vote.mode) and self._ctx.me < peer
            if beacon.term > leadership.term or not wins_tie:
                self._yield(peer, beacon.term, now)

    def nacked(self, peer: str, nack: Nack, leadership: Leadership, now: Instant) -> None:
        """Handle a rejection with `leading`."""
        parts = self._parts
        if nack.reason == AlarmName.SPLIT_BRAIN:
            return  # from a leader of version 0.5.0 or older that resigns; nobody won its term
        if nack.reason != SUPERSEDED:
            if nack.term > leadership.term:
                self._yield(peer, nack.term, now)
        elif nack.term > leadership.epoch:
            parts.out.raise_alarm(alarm_texts.RIVAL_KNOWN.report(peer=peer, term=nack.term))
            parts.candidacy.hint(nack.term)
            parts.resign(Reason.of(ReasonCode.SPLIT_BRAIN), now)

    def released(self, release: Release) -> None:
        """Win back the clients of a former holder. Call this before the voter records `release`."""
        parts = self._parts
        if (
            not release.was_on
            or not parts.guardian.is_on
            or parts.voter.is_released(release.tenure)
        ):
            return
        if release.reason_code == ReasonCode.SPLIT_BRAIN.value:
            parts.out.raise_alarm(alarm_texts.RIVAL_RELEASED.report(peer=release.tenure.node))
        parts.out.put(Reannounce())

    def _yield(self, peer: str, term: int, now: Instant) -> None:
        if not self._parts.deciding_vote.mode:
            self._parts.candidacy.hint(term)
        self._parts.yield_to_peer(peer, term, now)

    def _has_same_members(self, beacon: Beacon) -> bool:
        """Compare the lists, except for the term with which each leader stamps a stored one."""
        roster, cluster = self._ctx.roster, self._ctx.settings.cluster_id
        return beacon.digest == roster.digest or any(
            beacon.digest == roster.membership._replace(term=term).digest(cluster)
            for term in (beacon.epoch, beacon.term)
        )
