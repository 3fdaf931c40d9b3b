"""The phases of MariaDB's `synchronous_fallback`. The simulator runs them in a cluster."""

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import service
from watchdog.quorum import Weights
from watchdog.resources.services.rules import durability, fallback, payload, phases, transitions
from watchdog.resources.services.rules.fallback import (
    Alone,
    Command,
    CommitReading,
    Confirming,
    Excluding,
    Facts,
    Fallback,
    Inactive,
    Resuming,
    Stall,
    Synchronous,
    Unread,
)
from watchdog.resources.services.rules.payload import (
    RunnerInputs,
    RunnerPeer,
    ServiceRow,
    ServicesPayload,
)
from watchdog.resources.services.rules.state import (
    PeerDisks,
    ReplicationSample,
    ServerReading,
    ServiceState,
)

PLAN = service("db", kind="builtin", target="mariadb", where="promoted", synchronous_fallback=True)
OLD, MARK, NEW = ({"0-1": number} for number in (4, 5, 6))
ON = CommitReading(is_synchronous=True, has_link=True, has_waiting=False, confirmed=7, position=NEW)
OFF, WAITING = ON._replace(is_synchronous=False), ON._replace(has_waiting=True)
UNLINKED = ON._replace(has_link=False)


def facts(now=0, state="running", *, own=NEW, obeys=True, servers="ab", peers="bc", **sample):
    replica = ServicesPayload(
        {"db": ServiceRow(state)},
        replication={"db": ReplicationSample(MARK, is_known=True)._replace(**sample)},
        fallbacks={"db": False} if obeys else {},
    )
    witness = RunnerPeer("c", ServicesPayload(sees="a"), is_witness=True)
    heard = [x for x in (RunnerPeer("b", payload.read(replica.text)), witness) if x.name in peers]
    voters = Weights(dict.fromkeys("abc", 1))
    election = RunnerInputs(1, "a", (*heard,), voters, "a", servers=dict.fromkeys(servers, ""))
    reading = ServerReading(ReplicationSample(own, is_known=True))
    return Facts(ServiceState(PLAN, 1, phases.Promoted(), reading=reading), election, now)


def after(phase, reading, known):
    """No commit has been confirmed since the time 0."""
    new = fallback.after_reading(Fallback(phase, Stall(ON.confirmed, 0)), reading, known).phase
    transitions.check(transitions.FALLBACK, phase, new)
    return new


@pytest.mark.parametrize(
    "phase", [Synchronous(), Unread(), Confirming(NEW), Excluding(), Alone(NEW, 0)]
)
@pytest.mark.parametrize(
    ("reading", "known", "is_lost"),
    [
        (WAITING, facts(4_999), False),
        (WAITING, facts(5_000), True),
        (WAITING._replace(confirmed=8), facts(5_000), False),
        (UNLINKED, facts(4_999), False),
        (UNLINKED, facts(0, "stopped"), True),
        (WAITING, facts(999, peers="c"), False),
        (WAITING, facts(1_000, peers="c"), True),
        (ON, facts(60_000, peers="c"), False),
        (WAITING, facts(60_000, peers=""), False),
        (WAITING, facts(60_000, servers="abc"), False),
        (WAITING, facts(60_000, obeys=False), False),
    ],
)
def test_the_replica_is_excluded_only_if_it_holds_up_commits(phase, reading, known, is_lost):
    assert (after(phase, reading, known) == Excluding()) == is_lost


@pytest.mark.parametrize(("health", "is_lost"), [("cannot_persist", True), ("silent", False)])
def test_a_replica_with_a_full_disk_gets_no_time_to_connect(health, is_lost):
    known = facts()
    replica, witness = known.election.peers
    replica = replica._replace(payload=replica.payload._replace(health={"db": health}))
    known = known._replace(election=known.election._replace(peers=(replica, witness)))
    assert (after(Synchronous(), UNLINKED, known) == Excluding()) == is_lost


@pytest.mark.parametrize("phase", [Unread(), Synchronous(), Confirming(MARK)])
def test_a_server_that_is_found_not_waiting_has_an_outdated_replica(phase):
    assert after(phase, OFF, facts()) == Excluding()


@pytest.mark.parametrize(
    ("phase", "known", "is_binding", "expected"),
    [
        (Excluding(), facts(), True, Command.STOP_WAITING),
        (Excluding(), facts(), False, Command.READ),
        (Excluding(), facts(obeys=False), True, Command.READ),
        (Confirming(MARK), facts(), True, Command.READ),
        (Resuming(), facts(), True, Command.START_WAITING),
        (Inactive(), facts(), True, None),
    ],
)
def test_commits_stop_waiting_only_after_a_binding_exclusion(phase, known, is_binding, expected):
    assert fallback.command(Fallback(phase), known, is_binding=is_binding) is expected


@pytest.mark.parametrize(
    ("reading", "known", "expected"),
    [
        (OFF, facts(3_000), Resuming()),
        (OFF, facts(3_001), Alone(NEW, 3_001)),
        (OFF, facts(received=OLD), Alone(MARK, 0)),
        (OFF._replace(has_link=False), facts(), Alone(MARK, 0)),
        (OFF, facts(received=OLD, obeys=False), Resuming()),
    ],
)
def test_commits_wait_again_for_a_replica_that_is_close(reading, known, expected):
    assert after(Alone(MARK, 0), reading, known) == expected


def test_the_age_of_the_mark_counts_from_when_it_was_read():
    assert after(Alone(MARK, 9_000), OFF, facts(12_000)) == Resuming()


def test_the_position_to_reach_is_read_once_commits_wait():
    assert after(Resuming(), OFF, facts()) == Resuming()
    assert after(Resuming(), ON, facts()) == after(Unread(), ON, facts()) == Confirming(NEW)
    assert after(Confirming(MARK), ON, facts()) == Synchronous()


@pytest.mark.parametrize(
    "doubt",
    [
        {"received": OLD},
        {"own": OLD},
        {"is_known": False},
        {"is_detached": True},
        {"state": "failed"},
    ],
)
def test_the_replica_stays_outdated_without_proof(doubt):
    phase = after(Confirming(MARK), ON, facts(**doubt))
    assert fallback.peer_disks(phase, PeerDisks.OUTDATED) is PeerDisks.OUTDATED


def test_a_new_runner_trusts_neither_the_server_nor_an_unheard_replica():
    alone = facts(peers="c")
    state = fallback.observed(Fallback(), alone)
    assert fallback.peer_disks(state.phase, PeerDisks.CURRENT) is PeerDisks.UNKNOWN
    assert not fallback.is_obeyed(state, alone.election)
    for obeys in (True, False):
        state = fallback.observed(fallback.observed(state, facts(obeys=obeys)), alone)
        assert fallback.is_obeyed(state, alone.election) == obeys


@pytest.mark.parametrize(("sees", "is_obeyed"), [("a", True), (None, False)])
def test_an_exclusion_is_not_relied_on_beside_an_older_witness(sees, is_obeyed):
    election = facts().election
    replica, witness = election.peers
    peers = replica, witness._replace(payload=ServicesPayload(sees=sees))
    state = Fallback(obeying=frozenset("b"))
    assert fallback.is_obeyed(state, election._replace(peers=peers)) == is_obeyed


@pytest.mark.parametrize("change", [{"epoch": 0}, {"phase": phases.Demoting()}])
def test_only_a_primary_with_the_lease_is_changed(change):
    known = facts()._replace(service=facts().service._replace(**change))
    assert fallback.observed(Fallback(Excluding()), known).phase == Inactive()


def test_a_fallback_is_not_reported_as_an_unsafe_setting():
    assert durability.unsafe_settings(PLAN, {"rpl_semi_sync_master_enabled": "OFF"}) == []


def test_a_server_that_has_been_demoted_gets_no_command():
    known = facts()
    demoted = known._replace(service=known.service._replace(phase=phases.Running("")))
    assert fallback.command(Fallback(Excluding()), known, is_binding=True) is not None
    assert fallback.command(Fallback(Excluding()), demoted, is_binding=True) is None


def with_peers(known, *peers):
    return known._replace(election=known.election._replace(peers=peers))


def test_the_replica_gets_its_time_from_the_first_commit_that_waits():
    state = Fallback(Synchronous())
    for now, phase in ((9_000, Synchronous()), (13_999, Synchronous()), (14_000, Excluding())):
        state = fallback.after_reading(state, WAITING, facts(now))
        assert state.phase == phase


def test_a_replica_whose_runner_sends_nothing_is_excluded_like_an_unreachable_one():
    known = with_peers(facts(1_000), RunnerPeer("b", None))
    assert after(Synchronous(), WAITING, known) == Excluding()


def test_a_replica_that_reports_no_position_stays_outdated():
    sent = ServicesPayload({"db": ServiceRow("running")}, fallbacks={"db": False})
    assert after(Confirming(MARK), ON, with_peers(facts(), RunnerPeer("b", sent))) == Confirming(
        MARK
    )


def test_only_a_primary_that_is_found_already_promoted_is_in_an_unknown_phase():
    known = facts()
    promoting = known._replace(service=known.service._replace(phase=phases.Promoting()))
    state = fallback.observed(Fallback(), promoting)
    assert state.phase == Inactive()
    assert fallback.observed(fallback.prepared(state), known).phase == Synchronous()


@pytest.mark.parametrize("witnesses", [(), (RunnerPeer("c", None, is_witness=True),)])
def test_an_absent_or_silent_witness_is_not_taken_for_an_older_one(witnesses):
    election = with_peers(facts(), *witnesses).election
    assert fallback.is_obeyed(Fallback(obeying=frozenset("b")), election)
