"""Single conditions of a claim: late replies, the stored record, hooks and the gate."""

import pytest

from tests.support import at
from tests.unit.watchdog.guardian.rig import (
    BARE,
    VIP_ONLY,
    Rig,
    names,
    only,
    policy,
    sent,
    warned,
)
from watchdog.child.packets import (
    STORE_EPOCH,
    CheckReady,
    Off,
)
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import Epochs
from watchdog.guardian.rules.gating import (
    ROUNDS_MAX,
    Rounds,
)
from watchdog.guardian.rules.policy import (
    Claim,
)
from watchdog.timing.instant import MS

GATE = {"has_gate": True, "ticket_ns": 200 * MS}


def waiting_for(*silent, **changes):
    """A guardian with a registered primary, whose claim gets no reply to the `silent` actions."""
    rig = Rig(policy(**changes)).start()
    rig.feed(act.ServerRegistered("first"))
    rig.silent |= {*silent}
    rig.open()
    rig.escalate()
    return rig


def stored(rig):
    return only(act.SaveLedger, rig.seen)[-1].ledger


def test_a_claim_keeps_an_owed_hook_and_drops_an_expected_epoch():
    epochs = Epochs(act.LedgerRecord(4, dirty=True))
    epochs.expect(9)
    epochs.claim(5, 1, owes_hook=False)
    assert (epochs.is_expecting, epochs.confirm()) == (False, [])
    assert epochs.save() == [act.SaveLedger(act.LedgerRecord(5, dirty=True))]


def test_a_record_is_not_durable_while_another_one_replaces_it():
    epochs = Epochs(act.LedgerRecord(4, dirty=False))
    epochs.expect(5)
    epochs.save()
    epochs.expect(0)
    assert not epochs.is_durable


def test_a_record_is_not_durable_after_its_write_has_failed():
    epochs = Epochs(act.LedgerRecord(4, dirty=False))
    epochs.expect(5)
    epochs.save()
    epochs.saved(ok=False)
    assert not epochs.is_durable


def test_a_repeated_claim_of_an_epoch_stored_in_advance_needs_no_write():
    epochs = Epochs(act.LedgerRecord(4, dirty=False))
    epochs.expect(5)
    epochs.save()
    epochs.saved(ok=True)
    for _ in range(2):
        epochs.claim(5, 1, owes_hook=False)
    assert epochs.is_durable


@pytest.mark.parametrize(("server", "has_services"), [("first", False), ("", True)])
def test_a_cancelled_claim_leaves_nothing_for_the_next_guardian_to_kill(server, has_services):
    rig = Rig(policy(has_services=has_services, **GATE)).start()
    rig.feed(act.ServerRegistered(server))
    rig.silent.add(act.ArmGate)
    rig.open()
    rig.escalate()
    assert (stored(rig).server, stored(rig).has_services) == (server, has_services)
    rig.deescalate()
    assert (stored(rig).server, stored(rig).has_services) == ("", False)


@pytest.mark.parametrize("has_services", [True, False])
def test_a_primary_that_restarts_while_the_gate_opens_is_stored(has_services):
    rig = waiting_for(act.ArmGate, has_services=has_services, **GATE)
    assert (rig.deadline.is_server_bound(5), rig.deadline.lease) == (False, None)
    assert rig.feed(act.ServerRegistered("second")) == []
    rig.feed(act.GateArmed(1, 1, True, ""))
    assert stored(rig).server == "second"
    assert [rig.deadline.is_server_bound(epoch) for epoch in (4, 5)] == [False, True]


@pytest.mark.parametrize(("registered", "killed"), [("second", "second"), ("", "first")])
def test_the_last_known_primary_is_killed_if_the_vips_never_came_up(registered, killed):
    rig = waiting_for(act.AddVips, act.KillServer)
    rig.feed(act.ServerRegistered(registered))
    assert only(act.KillServer, rig.deescalate()) == [act.KillServer(killed)]
    rig.feed(act.ServerRegistered(""))
    assert rig.deadline.is_port_gated


def test_a_primary_is_not_bound_after_a_failed_write():
    rig = waiting_for()
    rig.silent.add(act.SaveLedger)
    actions = rig.feed(act.ServerRegistered("second"), act.LedgerSaved(False, "disk full"))
    assert (warned(actions), rig.deadline.is_server_bound(5)) == (["ledger_failed"], False)


def test_a_primary_that_registers_during_the_cleanup_at_start_is_spared():
    rig = Rig()
    rig.silent.add(act.RemoveVips)
    assert not only(act.KillServer, rig.feed(act.GuardianStarted(), act.ServerRegistered("first")))


def test_a_promotion_holds_back_only_vips_that_still_wait_in_its_epoch():
    rig = waiting_for(has_services=True)
    rig.feed(act.PromotionAnnounced(4), act.ServicesReady(5), act.PromotionAnnounced(5))
    assert rig.deadline.has_vips


def test_a_promotion_that_ended_before_the_claim_holds_nothing_back():
    rig = Rig().start()
    rig.feed(act.PromotionAnnounced(5), act.VipsAllowed(5))
    assert rig.on().deadline.has_vips


@pytest.mark.parametrize(
    "event",
    [
        act.GateArmed(2, 1, True, ""),
        act.GateArmed(1, 0, True, ""),
        act.MachineChecked(1, 1),
        act.HookRepeated(False, "failed"),
    ],
)
def test_a_reply_about_an_earlier_claim_does_nothing_while_the_gate_opens(event):
    assert waiting_for(act.ArmGate, **GATE).feed(event) == []


def test_the_gate_is_not_opened_before_the_epoch_is_on_disk():
    rig = waiting_for(act.SaveLedger, **GATE)
    assert not only(
        act.OpenTicket, rig.feed(act.GateArmed(1, 1, False, ""), act.GateChecked(True, "flushed"))
    )


def test_a_repeated_renewal_does_not_open_the_gate_again():
    assert waiting_for(**GATE).extend() == []


def test_a_node_is_settled_only_after_its_hook_has_succeeded():
    rig = waiting_for(act.StartHook)
    assert not rig.deadline.is_settled
    assert not only(act.RepeatHook, rig.feed(act.VipsAdded(True, "", is_moved=True)))
    assert only(act.RepeatHook, rig.feed(act.HookExited(act.HookKind.ESCALATION, True, "")))
    assert rig.deadline.is_settled


@pytest.mark.parametrize("has_exited", [True, False])
def test_the_de_escalation_hook_waits_for_a_hook_that_was_killed_at_its_timeout(has_exited):
    rig = waiting_for(act.StartHook, act.KillHooks, escalation_timeout_ns=100 * MS)
    assert rig.deadline.next_deadline <= 101 * MS
    (kill,) = only(act.KillHooks, rig.wait(100))
    if has_exited:
        rig.feed(act.HooksKilled(kill.ticket))
    assert bool(only(act.StartHook, rig.deescalate())) is has_exited
    assert not only(act.StartHook, rig.feed(act.HooksKilled(kill.ticket)))


def test_a_route_error_is_reported_when_it_begins_and_when_it_ends():
    rig = waiting_for()
    steps = [rig.feed(act.VipsAdded(True, "", route_error=error)) for error in ("x", "x", "")]
    assert [(len(only(act.RaiseAlarm, step)), len(warned(step))) for step in steps] == [
        (1, 1),
        (0, 0),
        (0, 1),
    ]


def test_the_cleanup_at_start_has_the_time_for_the_hook_and_the_vips():
    rig = Rig()
    rig.vip_fault = "busy"
    rig.feed(act.GuardianStarted())
    assert [bool(only(act.StartNode, rig.wait(ms))) for ms in (699, 1)] == [False, True]


@pytest.mark.parametrize(
    ("silent", "error", "text"),
    [
        (act.KillServer, "", "database server: it does not exit"),
        (act.KillServer, "EIO", "database server: it may still run; EIO"),
        (act.KillServices, "EIO", "services: not all have stopped; EIO"),
        (act.RemoveVips, "EIO", "vip: not removed yet"),
        (act.KillHooks, "", "hooks: kill what is left"),
    ],
)
def test_a_failed_teardown_names_what_is_left(silent, error, text):
    rig = waiting_for(silent, has_services=True)
    rig.deescalate()
    rig.pass_to(1701)
    assert act.RaiseAlarm("off_failed", text) in rig.feed(act.WorkloadUnreadable(error))


def test_a_removal_that_fails_without_a_message_is_not_a_success():
    rig = waiting_for(act.RemoveVips)
    rig.deescalate()
    rig.feed(act.VipsRemoved(False, ""))
    assert rig.deadline.is_on


@pytest.mark.parametrize(("has_gate", "hard_ms"), [(False, 1600), (True, 1700)])
def test_the_lease_must_leave_time_for_the_teardown_and_for_a_ticket(has_gate, hard_ms):
    given = policy(has_gate=has_gate, ticket_ns=700 * MS)
    claims = [Claim(1, 1, 5, 1, at(0), 900 * MS, ms * MS) for ms in (hard_ms - 1, hard_ms)]
    assert [bool(claim.problem(at(0), given)) for claim in claims] == [True, False]


def test_the_gate_timeout_of_an_earlier_lease_does_not_cancel_the_next_claim():
    rig = waiting_for(**GATE)
    rig.deescalate()
    rig.wait(1000)
    assert rig.on(6, 2).deadline.has_vips


def test_an_undisturbed_claim_runs_its_hook_once_and_logs_each_step():
    rig = waiting_for()
    rig.extend(round=9)
    rig.deescalate()
    rig.feed(act.NodeExited(0))
    assert not only(act.RepeatHook, rig.seen)
    logged = [line.name for line in only(act.WriteLog, rig.seen)]
    assert logged[2:] == ["escalated", "extend_refused", "going_off", "off", "node_exited"]


def test_interfaces_that_match_the_lease_need_no_action():
    assert Rig().start().feed(act.MachineChecked(0, 1)) == []
    assert waiting_for().feed(act.MachineChecked(1, 0)) == []


def test_a_coordinator_without_vips_touches_no_interface():
    rig = waiting_for(**BARE)
    rig.feed(act.InterfaceChanged("up"))
    for _ in range(2):
        rig.wait(600)
        rig.open()
        rig.extend()
    assert not only(act.RefreshVips | act.Announce | act.CheckMachine, rig.seen)


def test_a_changed_interface_is_checked_at_once():
    assert only(act.CheckMachine, waiting_for().feed(act.InterfaceChanged("recreated")))


def test_a_failed_teardown_is_reported_once_even_if_its_hook_has_failed_too():
    rig = waiting_for(act.StartHook, act.RemoveVips)
    rig.deescalate()
    rig.pass_to(1701)
    rig.feed(act.TimerFired())
    assert sent(rig.feed(act.VipsRemoved(True, ""))) == [Off(2)]


def test_a_hook_that_is_no_longer_configured_is_not_owed():
    rig = Rig(policy(has_de_escalation=False), act.LedgerRecord(4, dirty=True)).start()
    assert not only(act.StartHook | act.RaiseAlarm, rig.seen)


def test_a_holder_ignores_a_request_to_store_a_later_epoch():
    assert not names(waiting_for(**VIP_ONLY).say(CheckReady(STORE_EPOCH | 9)))


def test_a_killed_primary_cannot_back_another_claim():
    rig = waiting_for(has_server=True)
    rig.deescalate()
    rig.open(2)
    assert sent(rig.escalate(6, 2)) == [Off(3)]


def test_a_retry_of_the_gate_is_dropped_with_its_claim():
    rig = waiting_for(act.ArmGate, **GATE)
    rig.silent.add(act.OpenTicket)
    assert only(act.OpenTicket, rig.feed(act.GateArmed(1, 1, False, "expired")))
    rig.deescalate()
    assert rig.feed(act.TicketOpened(1, 1, True, "")) == []


def test_the_exit_of_the_node_process_starts_no_write_to_a_failed_disk():
    rig = waiting_for(act.SaveLedger)
    rig.feed(act.LedgerSaved(False, "claim"), act.LedgerSaved(False, "refusal"))
    assert not only(act.SaveLedger, rig.feed(act.NodeExited(0)))


def test_a_round_that_is_opened_again_is_kept_as_the_newest():
    rounds = Rounds()
    for number in (*range(ROUNDS_MAX), 0, ROUNDS_MAX):
        rounds.open(1, number, at(0))
    assert [bool(rounds.problem(1, number, at(0))) for number in (0, 1)] == [False, True]


@pytest.mark.parametrize("is_dirty", [True, False])
def test_the_cleanup_at_start_runs_the_de_escalation_hook_only_if_it_is_owed(is_dirty):
    rig = Rig(ledger=act.LedgerRecord(4, dirty=is_dirty)).start()
    assert bool(only(act.StartHook, rig.seen)) is is_dirty


def test_a_refused_claim_logs_its_first_cause():
    rig = Rig(policy(has_server=True), act.LedgerRecord(7, dirty=False)).start()
    rig.open()
    assert act.WriteLog("escalate_refused", "epoch 5 is below the last one, 7") in rig.escalate()


def test_a_vip_that_cannot_be_added_raises_an_alarm_with_the_cause():
    actions = waiting_for(act.AddVips).feed(act.VipsAdded(False, "no such interface"))
    assert act.RaiseAlarm("vip_failed", "no such interface") in actions


def test_a_write_during_teardown_stores_the_primary_that_was_started_meanwhile():
    rig = waiting_for(act.KillServer)
    rig.silent.add(act.SaveLedger)
    rig.feed(act.ServerRegistered("second"))
    rig.deescalate()
    rig.feed(act.ServerRegistered("third"), act.LedgerSaved(True, ""))
    assert stored(rig).server == "third"


def test_a_reply_of_the_watchdog_adds_no_vip_before_the_epoch_is_on_disk():
    rig = waiting_for(act.SaveLedger, watchdog_ns=1000 * MS)
    assert rig.feed(act.WatchdogArmed(1, True)) == []


def test_the_kill_of_a_hook_at_its_timeout_does_not_confirm_a_later_teardown():
    rig = waiting_for(
        act.StartHook, act.KillHooks, has_de_escalation=False, escalation_timeout_ns=100 * MS
    )
    (earlier,) = only(act.KillHooks, rig.wait(100))
    (last,) = only(act.KillHooks, rig.deescalate())
    assert sent(rig.feed(act.HooksKilled(earlier.ticket))) == []
    assert sent(rig.feed(act.HooksKilled(last.ticket))) == [Off(2)]


def test_a_refused_renewal_of_an_expiring_gate_is_logged_only_if_its_retry_fails_too():
    rig = waiting_for(**GATE)
    rig.silent.add(act.ArmGate)
    rig.wait(600)
    rig.open()
    rig.extend()
    refusals = [rig.feed(act.GateArmed(1, 2, False, "expired")) for _ in range(2)]
    assert [only(act.WriteLog, actions) for actions in refusals] == [
        [],
        [act.WriteLog("gate_refused", "round 2: expired")],
    ]


def test_a_gate_that_is_recreated_before_its_reload_applies_does_not_limit_the_lease():
    rig = waiting_for(**BARE)
    rig.feed(act.PlanChangeRequested(policy(), added="10.0.0.100"))
    rig.feed(act.GateChecked(True, "flushed"))
    rig.wait(600)
    rig.open()
    rig.extend()
    rig.wait(600)
    assert rig.deadline.is_on
