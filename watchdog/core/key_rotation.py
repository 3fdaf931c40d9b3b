"""Rotation: which keys a node uses and accepts while the authkey is replaced.

A node goes through three stages: one key; it also accepts the new key; it uses the new key and
still accepts the old one. A command ends the old key. Each stage is stored before peers hear of it.
A node uses the new key only when every member has stored it, so any two members can always talk.

Of two new keys the one with the higher mark wins. A node makes a key only while it has no new one,
and never goes back to a lower mark. So when all members have the same new key, no higher one
exists. The election knows nothing of this. docs/protocol.md, "Rotation of the key".
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from watchdog.core.messages import KeyState

RETIRED_MAX: Final = 32
EARLIER: Final = "runs an earlier version, which knows only one key: upgrade it"


@dataclass(frozen=True, slots=True)
class Key:
    """An authkey. `mark` names it without revealing it."""

    mark: bytes
    secret: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class KeyRing:
    """The keys of a node. It never has both `new` and `old`."""

    used: Key
    new: Key | None = None
    """Accepted, but not used yet."""
    old: Key | None = None
    """Accepted, but not used any more."""
    retired: tuple[Key, ...] = ()
    """Refused. The oldest is first."""

    @property
    def accepted(self) -> tuple[Key, ...]:
        """The keys that peers may use, beginning with the one that this node uses."""
        return tuple(key for key in (self.used, self.new, self.old) if key)


@dataclass(frozen=True, slots=True)
class PeerKeys:
    """What is known about the keys of another member, from its present connection."""

    name: str
    state: KeyState | None = None
    absence: str = ""
    """Why there is no state."""
    proven: frozenset[bytes] = frozenset()
    """The marks of our keys that it has proved to know."""
    offer: Key | None = None
    """The new key that it has sent, as a successor of the key that we use."""


def advanced(ring: KeyRing, peers: Sequence[PeerKeys], seen_in_use: bytes | None = None) -> KeyRing:
    """The next stage that follows without a command; `ring` if there is none.

    `seen_in_use`: the mark of a key that has signed a peer's certificate. A node that was away
    learns from it that the others have moved on, although they refuse its connections.
    """
    if ring.old:
        has_ended = any(state.retired == ring.old.mark for state in _knowing(ring.used, peers))
        return retired(ring) if has_ended else ring
    if ring.new:
        states = _knowing(ring.new, peers)
        in_use = {seen_in_use, *(state.used for state in states)}
        if len(states) == len(peers) or ring.new.mark in in_use:
            return KeyRing(ring.new, old=ring.used, retired=ring.retired)
    offers = [ring.new, *(peer.offer for peer in peers)]
    fresh = [key for key in offers if key and key not in (ring.used, *ring.retired)]
    return replace(ring, new=max(fresh, key=lambda key: key.mark, default=None))


def retired(ring: KeyRing) -> KeyRing:
    """The ring without the older one of its two keys."""
    older = ring.old or ring.used
    return KeyRing(ring.new or ring.used, retired=(*ring.retired, older)[-RETIRED_MAX:])


def offer_for(ring: KeyRing, state: KeyState | None) -> Key | None:
    """The key to send to a peer. A key in use is never sent: the old key must not obtain it."""
    if ring.new is None or state is None or state.used != ring.used.mark:
        return None
    return ring.new if (state.new or b"") < ring.new.mark else None


def locked_out(ring: KeyRing, peers: Sequence[PeerKeys]) -> dict[str, str]:
    """The members that are not known to have the newer one of two keys, each with the reason."""
    if len(ring.accepted) == 1:
        return {}
    newer = ring.new or ring.used
    return {
        peer.name: _reason(peer, "has not stored the new key")
        for peer in peers
        if not _knowing(newer, [peer])
    }


def waiting_for(ring: KeyRing, peers: Sequence[PeerKeys]) -> dict[str, str]:
    """The members that have not reached the stage of this node, each with the reason."""
    found = {}
    for peer in peers:
        if peer.state is None or ring.new:
            continue
        if peer.state.used != ring.used.mark:
            found[peer.name] = _reason(peer, "uses another key")
        elif peer.state.old and not ring.old:
            found[peer.name] = _reason(peer, "still accepts the old key")
    return found | locked_out(ring, peers)


def against_rotating(ring: KeyRing, peers: Sequence[PeerKeys], *, has_quorum: bool) -> str:
    """Why no rotation may begin; "" if one may."""
    if ring.old:
        return (
            "the old key of the last rotation is still accepted; run `quorumdog key retire` first"
        )
    if not has_quorum:
        return "this node has no quorum; see `quorumdog status`, or use a node that has one"
    if not ring.new and (behind := waiting_for(ring, peers)):
        return f"the last rotation is not finished: {listed(behind)}; see `quorumdog status` there"
    return ""


def against_retiring(
    out: Mapping[str, str],
    weights: Mapping[str, int],
    need: int,
    coordinator: str | None,
    *,
    force: bool,
) -> str:
    """Why the old key must stay; "" if it may end. `out` is the result of `locked_out`."""
    if not out:
        return ""
    what = f"this may lock out {', '.join(out)}: {listed(out)}"
    if sum(weight for name, weight in weights.items() if name not in out) < need:
        return f"{what}. The other nodes would have no quorum, so --force is refused too"
    if coordinator in out:
        return f"{what}. {coordinator} is the coordinator: run `quorumdog switchover` first"
    return "" if force else f"{what}. Correct that first, or add --force"


def listed(reasons: Mapping[str, str]) -> str:
    """Members and their reasons as one text."""
    return "; ".join(f"{name} {why}" for name, why in reasons.items())


def _knowing(key: Key, peers: Sequence[PeerKeys]) -> list[KeyState]:
    return [peer.state for peer in peers if peer.state and key.mark in peer.proven]


def _reason(peer: PeerKeys, otherwise: str) -> str:
    if peer.state is None:
        return peer.absence
    return f"cannot store its keys ({peer.state.fault})" if peer.state.fault else otherwise
