"""Limits of connections: root and the node's own user are never blocked, idle ones go first."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ipc.admission import Admission, Entry, Quota

OWN = 990


def fill(admission: Admission, uid: int, count: int, *, idle: bool = False) -> list[Entry]:
    """Add `count` connections of `uid`; all must be accepted."""
    visits = [Entry(uid, idle=idle) for _ in range(count)]
    assert all(admission.admit(entry) for entry in visits)
    return visits


def test_a_user_is_limited_to_eight_connections() -> None:
    """The ninth is refused if none of them is idle."""
    admission = Admission(Quota(), OWN)
    fill(admission, 1000, 8)
    ninth = Entry(1000)
    assert not admission.admit(ninth)
    assert admission.make_room(ninth) is None


def test_other_users_together_leave_slots_for_root_and_the_daemons_user() -> None:
    """However many users there are, `status` of root and the built-in lifecheck get in."""
    admission = Admission(Quota(), OWN)
    fill(admission, 1000, 8)
    fill(admission, 1001, 8)
    assert not admission.admit(Entry(1002))
    fill(admission, 0, 8)
    fill(admission, OWN, 8)


def test_root_cannot_block_the_nodes_own_user() -> None:
    """And the other way round."""
    admission = Admission(Quota(), OWN)
    fill(admission, 0, 8)
    assert not admission.admit(Entry(0))
    fill(admission, OWN, 8)
    assert not admission.admit(Entry(OWN))


def test_a_daemon_that_runs_as_root_has_both_quotas() -> None:
    """Both are the same user then."""
    admission = Admission(Quota(), 0)
    fill(admission, 0, 16)
    assert not admission.admit(Entry(0))


def test_a_new_connection_evicts_the_oldest_idle_one_of_its_user() -> None:
    """Idle connections block no client, not even one of the same user."""
    admission = Admission(Quota(), OWN)
    fill(admission, 1000, 6)
    first, second = fill(admission, 1000, 2, idle=True)
    newest = Entry(1000)
    assert not admission.admit(newest)
    assert admission.make_room(newest) is first
    assert admission.admit(newest)
    assert admission.make_room(Entry(1000)) is second


def test_other_users_evict_only_each_other() -> None:
    """They cannot replace an idle connection of root."""
    admission = Admission(Quota(), OWN)
    fill(admission, 0, 1, idle=True)
    fill(admission, 1000, 8)
    (idle,) = fill(admission, 1001, 1, idle=True)
    fill(admission, 1001, 7)
    newcomer = Entry(1002)
    assert not admission.admit(newcomer)
    assert admission.make_room(newcomer) is idle


def test_removing_a_connection_twice_frees_one_slot() -> None:
    """A replaced connection leaves a second time when its socket is closed."""
    admission = Admission(Quota(per_user=1), OWN)
    (old,) = fill(admission, 1000, 1, idle=True)
    new = Entry(1000)
    assert admission.make_room(new) is old
    assert admission.admit(new)
    admission.leave(old)
    assert not admission.admit(Entry(1000))


@pytest.mark.parametrize(("uid", "most"), [(0, 6), (OWN, 6), (1000, 6)])
def test_some_slots_are_reserved_for_clients_that_do_not_register(uid: int, most: int) -> None:
    """If all scripts of a user have registered, the user can still ask for the status."""
    admission = Admission(Quota(), OWN)
    visits = fill(admission, uid, 8)
    assert [admission.register(entry) for entry in visits] == [True] * most + [False] * 2


def test_a_registered_connection_is_never_evicted() -> None:
    admission = Admission(Quota(per_user=3), OWN)
    (entry,) = fill(admission, 1000, 1)
    assert admission.register(entry)
    fill(admission, 1000, 2)
    assert admission.make_room(Entry(1000)) is None


@given(st.lists(st.tuples(st.sampled_from([0, OWN, 1, 2, 3, 4]), st.booleans()), max_size=200))
def test_no_group_exceeds_its_limit(arrivals: list[tuple[int, bool]]) -> None:
    """In any order of arrivals there are at most 32 connections."""
    admission = Admission(Quota(), OWN)
    for uid, idle in arrivals:
        entry = Entry(uid, idle=idle)
        if not admission.admit(entry) and admission.make_room(entry) is not None:
            assert admission.admit(entry)
        held = list(admission._entries)
        assert len(held) <= 32
        assert sum(v.uid not in (0, OWN) for v in held) <= 16
        assert all(sum(v.uid == u for v in held) <= 8 for u in (0, OWN, 1, 2, 3, 4))


@pytest.mark.parametrize("uid", [0, OWN, 1000])
def test_no_established_connections_keep_the_daemons_processes_out(uid: int) -> None:
    admission = Admission(Quota.for_open_files(1024), OWN)
    for _ in range(256):
        assert admission.register_lease(*fill(admission, uid, 1, idle=True))
    fill(admission, uid, 8)
    fill(admission, 1001, 8)
    (late,) = fill(admission, uid, 1, idle=True)
    assert not admission.activate(late)
    assert not admission.register_lease(late)
    assert admission.register_reserved(late)


def test_leases_are_limited_for_each_user_and_in_total() -> None:
    admission = Admission(Quota(leases_per_user=2, leases=3), OWN)
    entries = fill(admission, 1000, 3) + fill(admission, 1001, 2)
    assert list(map(admission.register_lease, entries)) == [True, True, False, True, False]
    admission.leave(entries[0])
    assert admission.register_lease(entries[-1])


def test_a_reserved_slot_is_free_again_when_its_process_leaves() -> None:
    admission = Admission(Quota(per_user=1, pending=1), OWN)
    old, new = fill(admission, 0, 2, idle=True)
    assert admission.register_reserved(old)
    assert not admission.register_reserved(new)
    admission.leave(old)
    assert admission.register_reserved(new)


def test_an_evicted_connection_gets_no_slot() -> None:
    admission = Admission(Quota(per_user=1), OWN)
    (old,) = fill(admission, 0, 1, idle=True)
    assert admission.make_room(Entry(0)) is old
    assert not admission.activate(old)
    assert not admission.register_lease(old)
