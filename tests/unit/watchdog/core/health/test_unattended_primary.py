"""When a coordinator gives its primary up in place of a silent keeper, and when it must not."""

import pytest

from tests.unit.watchdog.core.rig import alarms, leader, phase
from tests.unit.watchdog.core.support import hello, settings
from tests.unit.watchdog.core.two_node.pair import pair_leader
from watchdog.child.resource_api import ResourceReport
from watchdog.conditions.alarms import AlarmName
from watchdog.core import events as ev
from watchdog.core.maintenance import PAUSE
from watchdog.core.messages import MaintenanceEntry
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.choice import Candidate
from watchdog.resources.postgresql.rules.payload import DetachedState, KeeperPayload
from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy
from watchdog.status.postgresql import Unattended

RECORD = PrimaryRecord(1, 0xABC, 3, "a")
PRIMARY = KeeperPayload(RECORD, DetachedState(1, Candidate("a", 0xABC, 3, 0)), reached=99)
STUCK = ((42, 7),)


def coordinator(*, has_successor=True):
    rig = leader(settings())
    rig.step(
        ev.ResourceReported(
            ResourceReport(
                payload=payload.write(PRIMARY), ready_epoch=rig.node.election_view().epoch
            )
        )
    )
    if has_successor:
        offer(rig)
    return rig


def offer(rig, epochs_later=0):
    answer = KeeperPayload(RECORD, replaces=rig.node.election_view().epoch + epochs_later)
    rig.said_by = {"b": {"payload": payload.write(answer)}}
    rig.advance(400)


def leads_after(rig, first_s, last_s, **found):
    for silent_s in range(first_s, last_s + 1):
        rig.step(ev.KeeperSilent(silent_s, 10_000, **found))
    return phase(rig) == "escalated"


def published(rig):
    return payload.read(rig.parts.resources.payloads[0], "a")


def test_silence_and_slow_writes_move_nothing():
    rig = coordinator()
    assert all(leads_after(rig, s, s, blocked=((42, s // 9),)) for s in range(3, 60))


def test_a_restarting_keeper_gets_seven_seconds_to_find_its_server_dead():
    rig = coordinator()
    assert leads_after(rig, 3, 6, has_exited=True)
    assert not leads_after(rig, 7, 7, has_exited=True)


def test_a_blocked_process_gets_the_whole_hang_timeout():
    rig = coordinator()
    assert leads_after(rig, 3, 12, blocked=STUCK)
    assert published(rig) == PRIMARY._replace(unattended=Unattended.FAILING, published={})
    assert not leads_after(rig, 13, 13, blocked=STUCK)


def test_a_standby_must_be_ready_for_five_seconds_to_replace_a_hung_primary():
    rig = coordinator(has_successor=False)
    leads_after(rig, 3, 10, blocked=STUCK)
    offer(rig)
    assert leads_after(rig, 11, 14, blocked=STUCK)
    assert not leads_after(rig, 15, 15, blocked=STUCK)


def test_without_a_current_answer_the_operator_is_told_until_the_keeper_returns():
    rig = coordinator(has_successor=False)
    offer(rig, epochs_later=1)
    assert leads_after(rig, 3, 30, has_exited=True)
    assert "stop quorumdog" in alarms(rig)[AlarmName.HANDOVER_FAILED]
    rig.step(ev.KeeperHeard())
    assert AlarmName.HANDOVER_FAILED not in alarms(rig)
    assert published(rig) == PRIMARY


@pytest.mark.parametrize(
    ("blocked", "last_s", "stays"),
    [((), 10, False), ((), 11, True), (STUCK, 25, False), (STUCK, 26, True)],
)
def test_a_primary_that_has_outlived_its_keeper_is_never_given_up(blocked, last_s, stays):
    rig = coordinator(has_successor=False)
    leads_after(rig, 3, last_s, blocked=blocked)
    leads_after(rig, last_s + 1, 40, has_exited=True)
    offer(rig)
    assert leads_after(rig, 41, 60, has_exited=True) == stays


def test_the_peers_learn_that_the_primary_is_down_and_its_node_does_not_stand_again():
    rig = coordinator()
    leads_after(rig, 3, 7, has_exited=True)
    rig.advance(1000)
    assert not published(rig).has_primary(RECORD)
    assert published(rig).reached == PRIMARY.reached
    assert not rig.node.hello().eligible


def test_a_pause_keeps_a_dead_primary_in_place_until_it_ends():
    rig = coordinator()
    rig.hear("c", hello("c", work=(MaintenanceEntry(PAUSE, None, 5, "c", 2000, 0, "root", ""),)))
    assert leads_after(rig, 3, 9, has_exited=True)
    assert AlarmName.HANDOVER_FAILED not in alarms(rig)
    rig.advance(2000)
    assert not leads_after(rig, 10, 10, has_exited=True)


@pytest.mark.parametrize(
    ("mode", "is_ready", "state"),
    [(None, True, Unattended.FAILING), (None, False, None), ("manual", True, None)],
)
def test_a_failing_primary_is_published_unless_in_a_pair_or_never_ready(mode, is_ready, state):
    rig = pair_leader(mode) if mode else leader()
    epoch = rig.node.election_view().epoch if is_ready else 0
    rig.step(ev.ResourceReported(ResourceReport(payload=payload.write(PRIMARY), ready_epoch=epoch)))
    assert leads_after(rig, 3, 9, has_exited=True)
    assert published(rig).unattended is state


def synchronous_coordinator():
    rig = leader(settings())
    epoch, report = rig.node.election_view().epoch, PRIMARY._replace(policy=CommitPolicy("b"))
    rig.step(
        ev.ResourceReported(
            ResourceReport(payload=payload.write(report), ready_epoch=epoch, completed_epoch=epoch)
        )
    )
    return rig


def test_a_doubt_is_published_at_once_and_outlasts_the_keepers_first_message():
    rig = synchronous_coordinator()
    for event in (ev.SettingsDoubted(is_in_doubt=True), ev.KeeperHeard()):
        rig.step(event)
        assert published(rig).is_reached_outdated
        assert not published(rig).policy.is_synchronous
    rig.step(ev.SettingsDoubted(is_in_doubt=False))
    assert published(rig).policy.is_synchronous


def test_an_edit_after_the_servers_exit_raises_no_doubt():
    rig = synchronous_coordinator()
    leads_after(rig, 3, 3, has_exited=True)
    rig.step(ev.SettingsDoubted(is_in_doubt=True))
    leads_after(rig, 4, 30, has_exited=True, is_policy_in_doubt=True)
    assert published(rig).policy.is_synchronous


def test_a_primary_that_has_outlived_its_keeper_counts_as_asynchronous_until_that_returns():
    rig = synchronous_coordinator()
    leads_after(rig, 3, 10)
    assert published(rig).policy.is_synchronous
    leads_after(rig, 11, 11)
    assert not published(rig).policy.is_synchronous
    rig.step(ev.KeeperHeard())
    assert published(rig).policy.is_synchronous
