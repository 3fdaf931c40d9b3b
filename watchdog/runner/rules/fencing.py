"""Fencing: which node may still use the shared storage, and so must be fenced before a start.

A coordinator starts nothing until a quorum has stored that it is a holder. The notes of that quorum
have all earlier holders, because two quorums share a member. So no restart loses one.
"""

from collections.abc import Collection, Mapping
from typing import Final

from watchdog.runner.rules.note import Facts, Holder

PAUSE_MIN_MS: Final = 1_000
PAUSE_MAX_MS: Final = 30_000


class Fencing:
    """`holders`: as they were stored."""

    def __init__(self, me: str, holders: Mapping[str, Holder], *, is_used: bool) -> None:
        self.holders = dict(holders) if is_used else {}
        self.stored = 0
        self.target: tuple[str, int] | None = None
        """The node that must be fenced now, with its epoch."""
        self.waiting = ""
        """Why no service may start; "" if they may."""
        self.failure = ""
        self._me = me
        self._is_used = is_used
        self._cleared = 0
        self._again_ms = 0
        self._pause_ms = PAUSE_MIN_MS
        self.saved(self.holders)

    def saved(self, holders: Mapping[str, Holder]) -> None:
        """These are on the disk."""
        self.stored = max((holder.epoch for holder in holders.values()), default=0)

    def look(self, facts: Facts, silent: Collection[str], now: int, *, is_holding: bool) -> None:
        """Decide. `silent`: reachable nodes whose runner was waited for in vain."""
        if not self._is_used:
            return
        for peer in facts.peers:
            for name, holder in peer.note.holders.items() if peer.note else ():
                self._learn(name, holder)
        for name, holder in self.holders.items():
            has_stopped = name == self._me and not facts.epoch and not is_holding
            if has_stopped or holder.epoch == facts.released:
                self._learn(name, Holder(holder.epoch, is_over=True))
        self.waiting = ""
        if facts.epoch and facts.epoch != self._cleared:
            self._learn(self._me, Holder(facts.epoch))
            self.waiting = self._obstacle(facts, silent, now)
        if not self.waiting:
            self._cleared, self.target, self.failure = facts.epoch, None, ""
            self._again_ms, self._pause_ms = 0, PAUSE_MIN_MS

    def ended(self, failure: str, now: int) -> None:
        """The fence program has ended. `failure` is "" if it has succeeded."""
        assert self.target is not None, "no node was being fenced"
        (name, epoch), self.target = self.target, None
        self.failure = failure and f"{name} could not be fenced: {failure}"
        if failure:
            self._again_ms = now + self._pause_ms
            self._pause_ms = min(2 * self._pause_ms, PAUSE_MAX_MS)
        else:
            self._learn(name, Holder(epoch, is_over=True))

    def confirm(self, name: str, facts: Facts) -> str:
        """An operator says that this node is off. Returns why that is refused, or ""."""
        if name == self._me or any(peer.name == name for peer in facts.peers):
            return f"{name} is reachable, so it is not off; switch it off first"
        holder = self.holders.get(name)
        if holder is None or holder.is_over:
            return f"no service waits until {name} is fenced; see `quorumdog status`"
        self._learn(name, Holder(holder.epoch, is_over=True))
        return ""

    def _learn(self, name: str, holder: Holder) -> None:
        self.holders[name] = max(holder, self.holders.get(name, holder))

    def _obstacle(self, facts: Facts, silent: Collection[str], now: int) -> str:
        notes = {peer.name: peer.note for peer in facts.peers}
        agreed = {name for name, note in notes.items() if note and note.stored == facts.epoch}
        if self.stored != facts.epoch or not facts.is_quorum(agreed):
            return "waiting until a quorum has stored that this node runs the services"
        for name, holder in sorted(self.holders.items()):
            if name == self._me or holder.is_over or holder.epoch > facts.epoch:
                continue
            note = notes.get(name)
            is_stuck = note and any(row.state == "stop_failed" for row in note.rows.values())
            if name in notes and name not in silent and not is_stuck:
                return f"waiting until {name} has stopped its services"
            if self.target is None and now >= self._again_ms:
                self.target = (name, holder.epoch)
            return (
                f"waiting until {name} is fenced, because it went without a RELEASE; "
                f"if you know that it is off: quorumdog service fenced {name}"
            )
        return ""
