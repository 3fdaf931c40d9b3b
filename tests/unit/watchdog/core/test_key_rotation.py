"""The stages of a rotation, and that members can talk to each other in any order of events."""

from collections import deque
from dataclasses import replace
from itertools import permutations
from random import Random

import pytest

from watchdog.core import key_rotation
from watchdog.core.key_rotation import Key, KeyRing, PeerKeys, advanced
from watchdog.core.messages import KeyOffer, KeyState

OLD, NEW, HIGHER = (Key(bytes([n]), b"secret%d" % n) for n in (1, 2, 3))
SINGLE, OFFERED = KeyRing(OLD), KeyRing(OLD, new=NEW)
SWITCHED, DONE = KeyRing(NEW, old=OLD), KeyRing(NEW, retired=(OLD,))
AWAY = PeerKeys("c", absence="is away")


def peer(ring: KeyRing, name: str = "b", fault: str = "") -> PeerKeys:
    """A member that has reported this ring."""
    last = ring.retired[-1] if ring.retired else None
    marks = [key and key.mark for key in (ring.used, ring.new, ring.old, last)]
    state = KeyState(*marks, proofs=(), saved=True, fault=fault)
    return PeerKeys(
        name, state, proven=frozenset(key.mark for key in ring.accepted), offer=ring.new
    )


def test_the_new_key_is_used_only_when_every_member_has_stored_it() -> None:
    """A majority is not enough: the others would be locked out."""
    assert advanced(SINGLE, [peer(OFFERED), AWAY]) == OFFERED
    assert advanced(OFFERED, [peer(OFFERED), AWAY]) == OFFERED
    assert advanced(OFFERED, [peer(OFFERED), peer(SINGLE)]) == OFFERED
    assert advanced(OFFERED, [peer(OFFERED)]) == advanced(OFFERED, []) == SWITCHED


def test_a_node_follows_a_peer_that_is_ahead() -> None:
    """It may have been away when all members had the key."""
    assert advanced(OFFERED, [peer(SWITCHED), AWAY]) == SWITCHED
    assert advanced(OFFERED, [AWAY], seen_in_use=NEW.mark) == SWITCHED
    assert advanced(SWITCHED, [peer(DONE), AWAY]) == DONE


def test_a_report_without_a_proof_advances_nothing() -> None:
    """Marks are no secret."""
    unproven = replace(peer(DONE), proven=frozenset({OLD.mark}))
    assert advanced(OFFERED, [unproven]) == OFFERED
    assert advanced(SWITCHED, [unproven]) == SWITCHED


def test_a_peer_that_never_had_the_old_key_does_not_cause_its_retirement() -> None:
    """Only a command does."""
    assert advanced(SWITCHED, [peer(KeyRing(NEW))]) == SWITCHED


def test_a_retired_key_is_not_taken_again() -> None:
    """And the list of retired keys has a limit."""
    assert advanced(DONE, [replace(peer(DONE), offer=OLD)]) == DONE
    full = replace(OFFERED, retired=(HIGHER,) * key_rotation.RETIRED_MAX)
    assert key_rotation.retired(full) == KeyRing(NEW, retired=(*full.retired[1:], OLD))


def test_a_key_is_sent_only_before_it_is_in_use() -> None:
    """Afterwards the old key must not be enough to get it."""
    assert key_rotation.offer_for(OFFERED, peer(SINGLE).state) == NEW
    assert key_rotation.offer_for(SWITCHED, peer(SINGLE).state) is None
    for other in (AWAY, peer(OFFERED), peer(KeyRing(OLD, new=HIGHER)), peer(KeyRing(HIGHER))):
        assert key_rotation.offer_for(OFFERED, other.state) is None


@pytest.mark.parametrize(
    ("ring", "other", "expected"),
    [
        (SINGLE, AWAY, ""),
        (OFFERED, AWAY, "c is away"),
        (OFFERED, peer(SINGLE), "b has not stored the new key"),
        (OFFERED, peer(SINGLE, fault="full"), "b cannot store its keys (full)"),
        (SWITCHED, peer(OFFERED), "b uses another key"),
        (SWITCHED, peer(SWITCHED), ""),
        (DONE, peer(SWITCHED), "b still accepts the old key"),
    ],
)
def test_a_member_that_is_behind_is_named(ring: KeyRing, other: PeerKeys, expected: str) -> None:
    """With the reason."""
    assert key_rotation.listed(key_rotation.waiting_for(ring, [other])) == expected


def test_a_rotation_needs_a_quorum_and_the_end_of_the_last_one() -> None:
    """So a node never accepts three keys."""
    assert key_rotation.against_rotating(SINGLE, [AWAY], has_quorum=True) == ""
    assert "no quorum" in key_rotation.against_rotating(SINGLE, [AWAY], has_quorum=False)
    assert "key retire" in key_rotation.against_rotating(SWITCHED, [], has_quorum=True)
    assert "b still" in key_rotation.against_rotating(DONE, [peer(SWITCHED)], has_quorum=True)


def test_force_locks_out_members_but_not_the_quorum_or_the_coordinator() -> None:
    """The VIPs must stay."""

    def against(names: str, *, force: bool) -> str:
        out, weights = dict.fromkeys(names, "is away"), dict.fromkeys("abc", 1)
        return key_rotation.against_retiring(out, weights, 2, "a", force=force)

    assert against("", force=False) == against("c", force=True) == ""
    assert "lock out c: c is away" in against("c", force=False)
    assert "no quorum" in against("bc", force=True)
    assert "switchover" in against("a", force=True)


def test_no_key_is_printed() -> None:
    """A traceback may show any of these."""
    assert "secret" not in repr((DONE, peer(OFFERED), KeyOffer(OLD.mark, NEW.secret)))


@pytest.mark.parametrize("seed", range(30))
def test_members_accept_each_other_in_any_order_of_events(seed: int) -> None:
    """Several rotations immediately, late messages and lost connections end with one key."""
    rng = Random(seed)
    rings = dict.fromkeys("abcd", SINGLE)
    wires = {pair: deque() for pair in permutations(rings, 2)}
    known = {name: {other: AWAY for other in rings if other != name} for name in rings}
    for step in range(900):
        (sender, node), chance = rng.choice(list(wires)), rng.random()
        wire = wires[sender, node]
        if chance < 0.3 and rings[node] == SINGLE:
            rings[node] = KeyRing(OLD, new=Key(rng.randbytes(4), b""))
        elif chance < 0.1 and step < 300:
            wire.clear()
            known[node][sender] = AWAY
        elif chance < 0.5:
            wire.append(peer(rings[sender], sender))
        elif wire:
            known[node][sender] = wire.popleft()
        rings[node] = advanced(rings[node], list(known[node].values()))
        assert all(rings[one].used in rings[other].accepted for one, other in wires)
    assert set(rings.values()) == {KeyRing(rings["a"].used, old=OLD)}


def test_the_number_of_a_key_is_the_first_64_bits_of_its_id() -> None:
    """Processes of different releases exchange it."""
    assert Key(bytes(range(1, 17)), b"secret").number == 0x0102030405060708
