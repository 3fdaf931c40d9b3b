"""What the guardian reports, forwards and forgets, and single conditions of a reload."""

import pytest

from tests.unit.watchdog.guardian.rig import (
    BARE,
    INC,
    VIP_ONLY,
    Rig,
    names,
    only,
    policy,
    sent,
    warned,
)
from watchdog.child.packets import (
    CLAIMS_MAX,
    QUOTED_CLAIM,
    STORE_EPOCH,
    CheckReady,
    Escalated,
    GatewayAnswered,
    NodeUp,
    Off,
    ProbeGateway,
    ProbeVip,
    ReadyChecked,
    Reannounce,
    VipAnswered,
    VipClaims,
)
from watchdog.guardian.rules import actions as act
from watchdog.timing.instant import MS, SECOND

GATE = {"has_gate": True, "ticket_ns": 200 * MS}


def reload(rig, new, **fields):
    return rig.feed(
        act.PlanChangeRequested(new, **fields),
        act.VipsProtected("", has_gate=False),
        act.VipsSwitched(""),
        act.VipsUnprotected(),
    )


def test_the_vips_and_the_lease_are_reported_only_while_they_are_held():
    rig = Rig().start()
    guardian, probe = rig.deadline, ProbeGateway(1, 1, 3)
    for change, text in ((rig.on, "on: epoch 5"), (rig.deescalate, "off")):
        change()
        assert guardian.status_text == text
        assert bool(guardian.lease) is guardian.is_settled is (text != "off")
        assert rig.say(probe) == [act.SendProbe(probe, text != "off")]
        assert bool(rig.say(Reannounce())) is (text != "off")
    assert sent(rig.feed(act.ProbeAnswered(GatewayAnswered(1)))) == [GatewayAnswered(1)]


@pytest.mark.parametrize("vip", ["10.0.0.100", ""])
def test_the_test_for_an_arp_cache_raises_or_clears_its_alarm(vip):
    actions = Rig().start().feed(act.CacheTested(vip))
    assert (warned(actions), bool(only(act.RaiseAlarm, actions))) == (["arp_cache"], bool(vip))


def test_a_new_node_process_inherits_no_round_and_learns_of_a_route_error_again():
    rig = Rig().start()
    failed = act.HooksChecked(1, ok=True, reason="", route_error="no route")
    assert warned(rig.feed(failed)) == ["route_failed"]
    rig.open()
    rig.feed(act.NodeExited(1))
    rig.wait(100)
    rig.say(NodeUp(INC))
    assert warned(rig.feed(failed)) == ["route_failed"]
    assert sent(rig.escalate()) == [Off(1)]


def test_a_request_is_answered_once():
    rig = Rig().start()
    rig.say(ProbeVip(1, 30))
    answer = act.VipsProbed(1, True, "02:00", (b"claim",) * CLAIMS_MAX)
    assert [len(sent(rig.feed(answer))) for _ in range(2)] == [2, 0]


@pytest.mark.parametrize("is_stopping", [True, False])
def test_a_closed_socket_ends_the_lease_before_the_process_has_exited(is_stopping):
    rig = Rig().start().on()
    rig.silent.add(act.KillNode)
    if is_stopping:
        rig.feed(act.StopRequested())
    assert "RemoveVips" in names(rig.feed(act.NodeClosed("closed")))
    assert rig.say(CheckReady(1)) == rig.say(NodeUp(INC)) == []


@pytest.mark.parametrize(
    ("event", "alarm"),
    [
        (act.WatchdogFailed("x"), "watchdog_failed"),
        (act.SentinelLost("x"), "sentinel_lost"),
        (act.GateChecked(False, "x"), "gate_failed"),
    ],
)
def test_a_lost_safeguard_is_named_and_stops_the_node(event, alarm):
    actions = Rig().start().on().feed(event)
    assert (warned(actions), len(only(act.TerminateNode, actions))) == ([alarm], 1)


@pytest.mark.parametrize("phase", ["off", "saving", "adding", "on"])
def test_the_first_service_is_permitted_only_under_an_active_claim(phase):
    rig = Rig().start()
    rig.silent |= {"saving": {act.SaveLedger}, "adding": {act.AddVips}}.get(phase, set())
    rig.feed(act.PlanChangeRequested(policy(has_services=True)), act.VipsProtected("", False))
    if phase != "off":
        rig.open()
        rig.escalate()
    actions = rig.feed(act.VipsSwitched(""), act.VipsUnprotected())
    is_active = phase in ("adding", "on")
    assert only(act.PermitServices, actions) == [act.PermitServices(5)] * is_active
    assert [save.ledger.has_services for save in only(act.SaveLedger, actions)] == [
        True
    ] * is_active
    assert sent(actions) == [Escalated(1)] * (phase == "adding")


def test_the_services_are_permitted_once_however_many_reloads_follow():
    rig = Rig().start().on()
    reloads = [reload(rig, policy(has_services=has)) for has in (False, True, True)]
    assert [len(only(act.PermitServices, actions)) for actions in reloads] == [0, 1, 0]


def test_a_reload_changes_the_time_allowed_for_a_stop():
    rig = Rig().start()
    reload(rig, policy(stop_timeout_ns=SECOND))
    rig.feed(act.StopRequested())
    assert only(act.KillNode, rig.wait(1000))


@pytest.mark.parametrize(("old", "new"), [({}, BARE), (BARE, {})])
def test_a_teardown_during_the_switch_covers_the_vips_and_hooks_of_both_plans(old, new):
    rig = Rig(policy(**old)).start().on()
    rig.feed(act.PlanChangeRequested(policy(**new)), act.VipsProtected("", False))
    assert {"RemoveVips", "KillHooks"} <= {*names(rig.deescalate())}


def test_a_switch_in_progress_is_not_refused_for_its_duration():
    rig = Rig(policy(**BARE)).start()
    rig.feed(act.PlanChangeRequested(policy(**BARE)), act.VipsProtected("", False))
    assert rig.deadline.next_deadline is not None
    assert not only(act.ReplyToPlanChange, rig.wait(10_000))


def test_an_added_vip_waits_for_a_renewal_that_the_updated_gate_has_accepted():
    rig = Rig(policy(**GATE)).start().on()
    rig.feed(act.PlanChangeRequested(policy(), added="10.0.0.101", takeover=True))
    accepted, refused = (act.GateArmed(1, 0, ok, "") for ok in (True, False))
    assert not only(act.SwitchVips, rig.feed(accepted, act.VipsProtected("", True), refused))
    assert only(act.SwitchVips, rig.feed(accepted))


def test_a_removed_vip_does_not_wait_for_the_gate():
    rig = Rig(policy(**GATE)).start().on()
    rig.feed(act.PlanChangeRequested(policy(), removed="10.0.0.101"))
    assert only(act.SwitchVips, rig.feed(act.VipsProtected("", True)))
    assert act.WriteLog("vips_changed", "removed 10.0.0.101") in rig.feed(act.VipsSwitched(""))


def test_the_first_vip_is_announced_and_then_checked_every_second():
    rig = Rig(policy(**BARE)).start().on()
    assert "Announce" in names(reload(rig, policy(), added="10.0.0.100", takeover=True))
    rig.wait(500)
    reload(rig, policy())
    assert only(act.CheckMachine, rig.wait(500))


def test_no_vip_is_removed_by_a_reload_while_the_vips_wait_for_services():
    rig = Rig(policy(has_services=True)).start().on()
    rig.feed(act.PlanChangeRequested(policy(), removed="10.0.0.101"))
    assert rig.feed(act.VipsProtected("", False)) == []


@pytest.mark.parametrize("later", ["timeout", "stop"])
def test_a_refused_reload_reports_its_first_cause(later):
    rig = Rig().start()
    rig.feed(act.PlanChangeRequested(policy()))
    if later == "stop":
        rig.feed(act.StopRequested())
    else:
        rig.pass_to(10_000)
    actions = rig.feed(act.VipsProtected("disk full", False), act.VipsUnprotected())
    assert [reply.why for reply in only(act.ReplyToPlanChange, actions)] == ["disk full"]


def test_a_reload_that_timed_out_during_the_probe_is_not_applied_afterwards():
    rig = Rig().start().on()
    rig.feed(act.PlanChangeRequested(policy(), added="10.0.0.101"), act.VipsProtected("", False))
    rig.wait(10_000)
    assert only(act.UnprotectVips, rig.feed(act.AddedVipsProbed("")))


def test_an_epoch_requested_by_a_process_that_has_exited_is_not_confirmed_to_the_next():
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.silent.add(act.SaveLedger)
    rig.say(CheckReady(STORE_EPOCH | 5))
    rig.feed(act.NodeExited(1))
    rig.wait(100)
    rig.say(NodeUp(INC))
    rig.silent.clear()
    assert sent(rig.feed(act.LedgerSaved(True, ""))) == []


def test_a_node_that_has_acquired_the_vips_meanwhile_is_not_ready_for_them():
    rig = Rig().start()
    rig.silent.add(act.CheckHooks)
    rig.say(CheckReady(1))
    assert sent(rig.on().feed(act.HooksChecked(1, True, ""))) == [ReadyChecked(1, False, "")]


def test_a_node_whose_hooks_cannot_run_is_not_ready():
    rig = Rig().start()
    rig.silent.add(act.CheckHooks)
    rig.say(CheckReady(1))
    assert sent(rig.feed(act.HooksChecked(1, False, "gone"))) == [ReadyChecked(1, False, "gone")]


def test_nothing_is_sent_to_a_closed_socket():
    rig = Rig().start().on()
    assert sent(rig.feed(act.StopRequested(), act.NodeClosed("closed"))) == []


def test_a_process_that_has_exited_is_not_welcomed():
    rig = Rig().start()
    rig.feed(act.NodeExited(1))
    assert rig.say(NodeUp(INC)) == []


@pytest.mark.parametrize(
    "event",
    [
        act.ProbeAnswered(VipAnswered("02:00", True), b"claim"),
        act.CacheTested("10.0.0.100", b"claim"),
    ],
)
def test_the_addresses_that_an_alarm_quotes_are_sent_before_it(event):
    quoted, _ = only(act.SendToNode, Rig().start().on().feed(event))
    assert sent([quoted]) == [VipClaims(QUOTED_CLAIM, (b"claim",))]


def test_a_vip_that_cannot_be_rolled_back_is_reported_at_once():
    rig = Rig().start()
    rig.feed(act.PlanChangeRequested(policy(), added="10.0.0.101"), act.VipsProtected("", False))
    actions = rig.feed(act.VipsSwitched("busy", is_stuck=True))
    assert only(act.ReplyToPlanChange, actions) == [act.ReplyToPlanChange("busy")]
    assert only(act.RaiseAlarm, actions) == [act.RaiseAlarm("vip_failed", "busy")]


def test_a_reload_that_keeps_the_vips_still_waits_for_a_teardown():
    rig = Rig().start().on()
    rig.silent.add(act.RemoveVips)
    rig.deescalate()
    rig.feed(act.PlanChangeRequested(policy()))
    assert not only(act.SwitchVips, rig.feed(act.VipsProtected("", False)))
    assert only(act.SwitchVips, rig.feed(act.VipsRemoved(True, "")))


@pytest.mark.parametrize(
    ("is_releasing", "cause"),
    [(False, "the next lease of the kernel gate"), (True, "acquiring or releasing the VIPs")],
)
def test_a_reload_that_times_out_names_what_it_waited_for_last(is_releasing, cause):
    rig = Rig(policy(**GATE, soft_ns=20 * SECOND, hard_ns=30 * SECOND)).start().on()
    rig.feed(act.PlanChangeRequested(policy(), added="10.0.0.101", takeover=True))
    rig.feed(act.VipsProtected("", True))
    if is_releasing:
        rig.silent.add(act.RemoveVips)
        rig.deescalate()
    rig.pass_to(rig.ms + 10_000)
    (reply,) = only(act.ReplyToPlanChange, rig.feed(act.TimerFired()))
    assert cause in reply.why
