"""Decides which keys a node uses and accepts while the cluster's shared key (authkey) is rotated.

A node first accepts the new key besides the old one. Once every member has stored the new key, the
node uses it but still accepts the old one, so any two members can always communicate. Finally an
operator retires the old key. Each stage is stored before it is announced to the peers.

If two new keys compete, the one with the higher key ID (`mark`) wins. A node generates a key only
while it has no new one, and never returns to a lower ID. So when all members have the same new key,
no higher one exists. The election is not involved. See docs/internals/protocol.md, "Rotation of the
key".
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from watchdog.core.messages import KeyState

RETIRED_MAX: Final = 32
EARLIER: Final = "runs an earlier version, which knows only one key: upgrade it"


@dataclass(frozen=True, slots=True)
class Key:
    """An authkey. `mark` is its ID, which does not reveal the secret."""

    mark: bytes
    secret: bytes = field(repr=False)

    @property
    def number(self) -> int:
        """The first 64 bits of the key's ID, by which local processes refer to the key."""
        return int.from_bytes(self.mark[:8])


@dataclass(frozen=True, slots=True)
class KeyRing:
    """The keys of a node. It never has both `new` and `old`."""

    used: Key
    new: Key | None = None
    """The next key, which this node accepts but does not use yet."""
    old: Key | None = None
    """The previous key, which this node still accepts but no longer uses."""
    retired: tuple[Key, ...] = ()
    """Keys that are rejected, oldest first."""

    @property
    def accepted(self) -> tuple[Key, ...]:
        """The keys that peers may use, beginning with the one that this node uses."""
        return tuple(key for key in (self.used, self.new, self.old) if key)


@dataclass(frozen=True, slots=True)
class PeerKeys:
    """What a peer has reported about its keys on its current connection."""

    name: str
    state: KeyState | None = None
    absence: str = ""
    proven: frozenset[bytes] = frozenset()
    """The IDs of the local keys that the peer has proved to possess."""
    offer: Key | None = None
    """The key that the peer has sent to replace the one in use here."""


def advanced(ring: KeyRing, peers: Sequence[PeerKeys], seen_in_use: bytes | None = None) -> KeyRing:
    """Return the key ring after the next automatic rotation step, or `ring` if there is none.

    `seen_in_use` is the ID of the key that signed a peer's certificate. From it, a node that was
    offline learns that the others have switched keys, even though they refuse its connections.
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
    """Return the key ring with the older of its two keys retired."""
    older = ring.old or ring.used
    return KeyRing(ring.new or ring.used, retired=(*ring.retired, older)[-RETIRED_MAX:])


def superseded(ring: KeyRing, configured: Key) -> tuple[Key, ...]:
    """Return the retired keys that the daemon would reject in `authkey_file` at its next start.

    These are the keys older than `configured`, the key that the file had at the last start.
    """
    if configured in ring.retired:
        return ring.retired[: ring.retired.index(configured)]
    return ring.retired if configured in ring.accepted else ()


def offer_for(ring: KeyRing, state: KeyState | None) -> Key | None:
    """Return the new key if the peer still needs it, or None.

    Once the new key is in use it is never sent, so that a thief of the old key cannot obtain it.
    """
    if ring.new is None or state is None or state.used != ring.used.mark:
        return None
    return ring.new if (state.new or b"") < ring.new.mark else None


def locked_out(ring: KeyRing, peers: Sequence[PeerKeys]) -> dict[str, str]:
    """Return the members that are not known to have the newer of two keys, with the reasons."""
    if len(ring.accepted) == 1:
        return {}
    newer = ring.new or ring.used
    return {
        peer.name: _reason(peer, "has not stored the new key")
        for peer in peers
        if not _knowing(newer, [peer])
    }


def waiting_for(ring: KeyRing, peers: Sequence[PeerKeys]) -> dict[str, str]:
    """Return the members that have not reached the stage of this node, each with the reason."""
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
    """Return why a rotation may not begin, or ""."""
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
    """Return why the old key may not be retired, or "". `out` lists nodes without the new key."""
    if not out:
        return ""
    what = f"this may lock out {', '.join(out)}: {listed(out)}"
    if sum(weight for name, weight in weights.items() if name not in out) < need:
        return f"{what}. The other nodes would have no quorum, so --force is refused too"
    if coordinator in out:
        return f"{what}. {coordinator} is the coordinator: run `quorumdog switchover` first"
    return "" if force else f"{what}. Correct that first, or add --force"


def listed(reasons: Mapping[str, str]) -> str:
    return "; ".join(f"{name} {why}" for name, why in reasons.items())


def _knowing(key: Key, peers: Sequence[PeerKeys]) -> list[KeyState]:
    return [peer.state for peer in peers if peer.state and key.mark in peer.proven]


def _reason(peer: PeerKeys, otherwise: str) -> str:
    if peer.state is None:
        return peer.absence
    return f"cannot store its keys ({peer.state.fault})" if peer.state.fault else otherwise
