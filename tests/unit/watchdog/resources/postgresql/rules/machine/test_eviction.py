"""An operator replaces a hung primary."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    HELD,
    NEXT,
    NOW,
    POSITION,
    PRIMARY,
    RECORD,
    SILENT,
    answered,
    cases,
    elected,
    handing_over,
    leader,
    standby,
    vary,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_disks import (
    FIT,
    KEEPER_DOWN,
    SYNCHRONOUS,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_handover import STOPPING
from tests.unit.watchdog.resources.postgresql.rules.machine.test_hang import BUSY, HUNG, STALLED
from tests.unit.watchdog.resources.postgresql.rules.machine.test_step import polled, told
from watchdog.resources.postgresql.rules.choice import Drawback
from watchdog.resources.postgresql.rules.machine import commands, events, handover, phases, report
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.machine.view import Blocker
from watchdog.resources.postgresql.rules.payload import DetachedState, Eviction, read

FORCED, ACCEPTED = Eviction(EPOCH, accepts_loss=False), Eviction(EPOCH, accepts_loss=True)
WAITING = PRIMARY._replace(policy=SYNCHRONOUS.policy)
LOSSLESS = {"server": WAITING, "stored": SYNCHRONOUS, "b": FIT._replace(eviction=FORCED), "c": FIT}
DRAINED_AHEAD = answered("c", POSITION + 1, profile={"drawbacks": Drawback.INELIGIBLE})


@cases(
    ("server", "changes", "is_killed"),
    hung=(HUNG, {}, True),
    busy=(BUSY, {}, True),
    recovering=(SILENT, {}, True),
    stalled_disk=(WAITING._replace(disk=STALLED), {}, True),
    list_cleared_in_this_poll=(PRIMARY._replace(disk=STALLED), {}, False),
    lowered_but_not_stored=(HUNG, {"server": {"policy": {"waits": False}}}, False),
    healthy=(PRIMARY, {"eviction": ACCEPTED}, False),
    paused=(HUNG, {"paused": True}, False),
    asynchronous=(HUNG, {"policy": None, "server": PRIMARY}, False),
    not_yet_synchronous=(HUNG, {"policy": {"waits": False}}, False),
    list_cleared_in_the_files=(HUNG._replace(names_in_files=""), {}, False),
    outdated_standby=(HUNG, {"is_alone": True}, False),
    missing_standby=(HUNG, {"c": None}, False),
    hung_standby=(HUNG, {"c": {"is_unanswered": True}}, False),
    other_epoch=(HUNG, {"b": {"eviction": {"epoch": EPOCH - 1}}}, False),
    stale_request=(HUNG, {"b": {"eviction": ACCEPTED, "published": KEEPER_DOWN}}, False),
)
def test_force_kills_only_a_hung_primary_whose_commits_are_safe(server, changes, is_killed):
    state = polled(vary(leader(**LOSSLESS), **changes), server)
    assert (report.report_of(state).ineligible is not None) == is_killed


def test_force_does_not_interrupt_a_clean_shutdown():
    assert polled(handing_over(phases.ShuttingDown, **LOSSLESS), SILENT).view.is_primary


def test_a_switchover_is_not_refused_while_a_silent_primary_may_still_answer():
    assert not handover.progress(polled(handing_over(phases.Comparing, b=FIT), HUNG)).failure


def test_a_refused_switchover_names_a_takeover_that_works():
    a = polled(handing_over(phases.Comparing, b=FIT, eviction=FORCED), HUNG, every_ms=5000)
    assert "takeover --accept-loss" in handover.progress(a).failure
    assert handover.progress(a).remedy.startswith("run `quorumdog takeover --accept-loss`")
    b = told(standby(), a=report.report_of(a).payload)
    b = step(b, commands.take_over(b).consent)
    assert not polled(told(a, b=report.report_of(b).payload), HUNG).view.is_primary


@cases(
    "changes",
    paused={"paused": True},
    drained={"eligible": False},
    hung={"poll": HUNG},
    old_timeline={"timeline": 1},
    stalled_disk={"disk": STALLED},
)
def test_a_standby_that_cannot_lead_has_no_primary_killed(changes):
    assert isinstance(commands.take_over(standby(a={"is_hung": True}, **changes)), Blocker)


def test_a_consent_lapses_with_time_and_when_the_primary_recovers():
    state = step(standby(a={"is_hung": True}), events.Consent.EVICT_PRIMARY)
    assert (state.eviction, state.standby.may_lose) == (ACCEPTED, None)
    assert told(state, a={"is_hung": False}).eviction is None
    assert step(state, events.EvictionExpired()).eviction is None


def test_a_forced_switchover_stays_published_before_the_primary_reports_its_hang():
    assert told(standby(eviction=FORCED), a={"is_hung": False}).eviction == FORCED


@cases(
    ("changes", "may_lose"),
    lagging=({}, RECORD),
    no_need=({"lag_max": None}, None),
    forced_without_accepting_loss=({"eviction": FORCED}, None),
    standby_is_down=({"server": CRASHED}, None),
    standby_was_restored=({"hold": HELD}, None),
    primary_unreachable=({"a": None}, None),
    keeper_down=({"a": {"published": KEEPER_DOWN}}, None),
    restored=({"a": {"is_restored": True}}, None),
    unlocked=({"a": {"unlock_notice": NOW}}, None),
    another_node_is_elected=({"epoch": 0, "coordinator": "c"}, None),
    answer_is_pending=({"c": {"answered": None}}, None),
    wal_can_be_fetched=({"lag_max": None, "c": DRAINED_AHEAD}, None),
)
def test_a_consent_covers_only_the_commits_of_the_killed_primary(changes, may_lose):
    killed = {"answered": DetachedState(EPOCH + 1, None)}
    state = elected(eviction=ACCEPTED, lag_max=0, reached=5000, a=killed)
    assert told(vary(state, **changes)).standby.may_lose == may_lose


@cases(
    ("server", "left_s"),
    hung=(HUNG, 25),
    busy=(BUSY, 0),
    healthy=(PRIMARY, None),
    waits_for_its_disk=(HUNG._replace(disk=STALLED), None),
)
def test_status_learns_when_the_failover_is_due(server, left_s):
    assert report.given_up_in_s(polled(leader(), server), NOW + 1000) == left_s


def test_the_failover_knows_of_a_list_that_was_cleared_in_the_last_poll():
    state = polled(leader(**LOSSLESS, eviction=ACCEPTED), PRIMARY._replace(disk=STALLED))
    assert not state.view.is_primary
    assert not state.view.policy.is_synchronous


def test_a_refused_takeover_names_a_way_out_that_needs_no_replication():
    assert "stop quorumdog on a" in commands.take_over(standby()).text


@cases(
    ("state", "is_hung"),
    primary=(leader(disk=STALLED), True),
    failover_is_off=(leader(disk=STALLED, is_automatic=False), False),
    elected_standby=(elected(disk=STALLED), False),
)
def test_only_a_primary_that_may_be_replaced_is_reported_as_hung(state, is_hung):
    assert read(report.report_of(state).payload, state.view.node).is_hung == is_hung


def test_force_does_not_give_a_primary_up_during_a_pause():
    assert polled(leader(**LOSSLESS, paused=True), HUNG).view.is_primary


def test_force_does_not_hide_that_the_server_has_stopped():
    crashed = CRASHED._replace(disk=STALLED)
    assert polled(leader(**LOSSLESS), crashed).view.server == crashed


@cases(
    "state",
    before_the_shutdown=handing_over(phases.Comparing, **LOSSLESS),
    during_the_shutdown=handing_over(phases.ShuttingDown, running=STOPPING, **LOSSLESS),
)
def test_force_turns_the_switchover_of_a_hung_primary_into_a_failover(state):
    sent = report.report_of(polled(state, HUNG, every_ms=handover.FOLLOW_MS))
    assert "an operator has forced a failover" in sent.ineligible_text
    assert not sent.handover.failure


def test_no_kill_is_offered_that_a_silent_keeper_would_have_to_perform():
    reply = commands.take_over(standby(a={"is_hung": True, "published": KEEPER_DOWN}))
    assert "the keeper of a does not answer" in reply.text


@cases(
    ("before", "after"),
    first_request=(None, FORCED),
    loss_is_already_accepted=(ACCEPTED, ACCEPTED),
    loss_was_accepted_for_an_earlier_primary=(ACCEPTED._replace(epoch=EPOCH - 1), FORCED),
)
def test_force_neither_accepts_a_loss_nor_withdraws_a_consent(before, after):
    state = standby(a={"is_hung": True}, eviction=before)
    assert step(state, events.SwitchoverForced(EPOCH)).eviction == after


@cases(
    "changes",
    next_epoch={"c": {"record": {"epoch": NEXT}}},
    no_primary_is_known={"a": None, "c": None},
)
def test_a_request_lapses_with_the_record_of_its_primary(changes):
    state = standby(a={"is_hung": True}, record=None, eviction=ACCEPTED)
    assert told(state).eviction == ACCEPTED
    assert told(state, **changes).eviction is None
