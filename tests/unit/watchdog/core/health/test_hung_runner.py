"""When a failed coordinator steps down without its service runner, and when it must not."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.rig import Rig, alarms, all_of, leader, phase
from tests.unit.watchdog.core.support import settings
from watchdog.child import packets
from watchdog.child.resource_api import KEEPER, RUNNER
from watchdog.conditions.alarms import AlarmName
from watchdog.core import events as ev

KILLABLE = ev.PreparationReported(is_needed=True, is_killable=True)
FAILED = ev.LifecheckReported("a", ev.Verdict.DEAD, "web: down")
LOST = ev.LifecheckLost(KEEPER, "gone")


def coordinator(*events, peers=None, **given):
    rig = leader(settings(**{"has_services": True} | given))
    rig.said_by = {name: {"startup": "over"} | (peers or {}) for name in "bc"}
    rig.step(ev.ServicesReported(rig.node.election_view().epoch, is_steady=True))
    rig.node._parts.leadership.is_armed = True
    rig.advance(400)
    for event in events:
        rig.step(event)
    return rig


def leads_after(rig, ms):
    rig.advance(ms)
    return phase(rig) == "escalated"


@pytest.mark.parametrize("events", [[FAILED], [LOST, FAILED], [ev.ServicesReported(), LOST]])
def test_a_silent_runner_is_awaited_for_five_seconds(events):
    rig = coordinator(KILLABLE, *events)
    assert leads_after(rig, 4900)
    assert not leads_after(rig, 1300)


@pytest.mark.parametrize(
    "events", [[KILLABLE, LOST], [replace(KILLABLE, is_killable=False), FAILED]]
)
def test_neither_a_healthy_node_nor_unreplicated_data_is_given_up(events):
    assert leads_after(coordinator(*events), 7000)


@pytest.mark.parametrize(
    "peers", [{"eligible": False}, {"startup": ""}, {"findings": (("disk_hung", ""),)}]
)
def test_nothing_is_killed_without_a_safe_successor(peers):
    assert leads_after(coordinator(KILLABLE, FAILED, peers=peers), 7000)


@pytest.mark.parametrize(("relayed", "stays"), [(("c",), False), ((), True)])
def test_a_successor_that_only_another_member_reaches_is_enough(relayed, stays):
    rig = coordinator(KILLABLE, peers={"eligible": False, "relayed": relayed})
    rig.cut.add("c")
    rig.step(FAILED)
    assert leads_after(rig, 4900)
    assert leads_after(rig, 1300) is stays


def test_an_unreachable_node_is_not_a_successor():
    rig = coordinator(KILLABLE)
    rig.said_by["b"]["eligible"] = False
    rig.cut.add("c")
    rig.step(FAILED)
    assert leads_after(rig, 7000)
    rig.cut.clear()
    assert not leads_after(rig, 1300)


def test_a_runner_that_reports_gets_the_time_limit_of_the_handover():
    rig = coordinator(KILLABLE, FAILED, preparation_ns=9 * 10**9)
    for _ in range(2):
        assert leads_after(rig, 4000)
        rig.step(KILLABLE)
    assert not leads_after(rig, 1600)


def test_a_restarted_runner_is_asked_without_a_back_off():
    rig = coordinator(KILLABLE, LOST, FAILED)
    rig.advance(500)
    assert "its service runner does not answer" in alarms(rig)[AlarmName.HANDOVER_FAILED]
    rig.step(KILLABLE)
    assert rig.node.election_view().preparation


def test_the_keeper_may_still_refuse_after_the_runner_was_skipped():
    rig = coordinator(KILLABLE, replace(KILLABLE, manager=RUNNER), FAILED, has_two_managers=True)
    assert leads_after(rig, 6000)
    assert rig.node.election_view(KEEPER).preparation == 1
    rig.step(replace(KILLABLE, done=1, failure="b lacks 12 MiB"))
    assert leads_after(rig, 7000)


def test_a_silent_keeper_is_never_skipped():
    assert leads_after(coordinator(KILLABLE, LOST, FAILED, has_services=False), 7000)


def test_a_node_is_ineligible_until_its_skipped_runner_reports():
    rig = coordinator(KILLABLE, LOST, FAILED)
    assert not leads_after(rig, 7000)
    assert rig.parts.eligibility.has_hung_runner
    rig.step(KILLABLE)
    rig.advance(1000)
    assert not rig.parts.eligibility.has_hung_runner


def test_the_cgroups_confirm_a_stop_in_place_of_a_frozen_guardian_for_one_tenure():
    rig = coordinator(KILLABLE, LOST, ev.ServicesGone())
    rig.mute = {packets.OpenRound, packets.Deescalate}
    assert not leads_after(rig, 4000)
    assert rig.node.awaits_service_stop
    assert rig.node.hello().payload == "unconfirmed"
    rig.step(ev.ServicesGone())
    assert rig.node.hello().payload == ""
    rig.mute.clear()
    rig.step(packets.Off(all_of(rig.log, packets.Deescalate)[-1].n))
    assert leads_after(rig, 4000)
    assert rig.node.hello().payload == "unconfirmed"


def test_the_loss_of_the_guardian_confirms_no_stop():
    rig = coordinator(KILLABLE, LOST, FAILED)
    rig.mute = {packets.Deescalate}
    assert not leads_after(rig, 7000)
    rig.step(ev.GuardianLost())
    assert rig.node.hello().payload == "hung unconfirmed"


def test_a_restarted_node_process_confirms_no_stop_before_its_guardian_answers():
    rig = Rig(settings(has_services=True))
    rig.parts.guardian.lost()  # as before the Welcome that the rig has sent
    rig.step(ev.Ticked())
    assert rig.node.hello().payload == "unconfirmed"
    rig.step(packets.Welcome(0, off_clean=True))
    assert rig.node.hello().payload == ""


def test_a_stop_that_becomes_due_after_the_off_outlasts_the_runner():
    rig = Rig(settings(has_services=True))
    for event in (KILLABLE, ev.PendingStopsChanged(has_any=True), LOST, ev.ServicesGone()):
        rig.step(event)
    assert rig.parts.guardian.is_off
    assert rig.node.hello().payload == "unconfirmed"
    assert not rig.node.awaits_service_stop
    rig.step(ev.PendingStopsChanged(has_any=False))
    assert rig.node.hello().payload == ""


def test_the_peers_learn_that_an_unconfirmed_stop_is_that_of_a_stray_instance():
    rig = Rig(settings(has_services=True))
    rig.step(ev.PendingStopsChanged(has_any=True, has_stray=True))
    assert rig.node.hello().payload == "stray unconfirmed"
