"""Builds the `key` object of a status reply, and the warnings about an unfinished rotation."""

from collections.abc import Callable, Iterator, Sequence

from watchdog.core import key_rotation
from watchdog.core.key_rotation import Key, KeyRing, PeerKeys
from watchdog.status.reply import KeyStatus


def view(
    ring: KeyRing,
    peers: Sequence[PeerKeys],
    fingerprint: Callable[[Key | None], str | None],
    *,
    unsaved: Sequence[str],
    fault: str,
    pki: bool,
) -> KeyStatus:
    """Build the `key` part of `status`. `unsaved` names this node if its key file is outdated."""
    others = [peer.name for peer in peers if peer.state and not peer.state.saved]
    return KeyStatus(
        used=fingerprint(ring.used),
        new=fingerprint(ring.new),
        old=fingerprint(ring.old),
        waiting_for=key_rotation.waiting_for(ring, peers),
        locked_out=list(key_rotation.locked_out(ring, peers)),
        unsaved=sorted([*unsaved, *others]),
        fault=fault,
        pki=pki,
    )


def warnings(key: KeyStatus) -> Iterator[str]:
    if key["waiting_for"]:
        yield f"the key rotation is waiting: {key_rotation.listed(key['waiting_for'])}"
    if key["old"]:
        yield f"the old key {key['old']} is still accepted: run `quorumdog key retire`"
    if key["unsaved"]:
        names = ", ".join(key["unsaved"])
        yield f"authkey_file has an old key on {names}: run `quorumdog key save` there"
    if key["fault"]:
        yield f"the file of rotated keys cannot be used: {key['fault']}"
