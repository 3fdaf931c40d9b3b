"""Claims: which are accepted, what renews them, and what ends them (G1, G2, G5, G9).

Which epochs may be claimed, and when they are durable.
"""

import pytest

from tests.support import at
from tests.unit.watchdog.guardian.rig import (
    BARE,
    SOFT_MS,
    VIP_ONLY,
    Rig,
    names,
    only,
    policy,
    sent,
)
from watchdog.child.packets import (
    Escalate,
    Escalated,
    ExtendRefused,
    HookEnded,
    Off,
    OffFailed,
    Warned,
)
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import CLAIMED, TEARING_DOWN, WAITING, ClaimPhase, Epochs
from watchdog.timing.instant import MS


def test_an_epoch_below_the_last_one_is_refused() -> None:
    """It would belong to an older tenure."""
    epochs = Epochs(act.LedgerRecord(7, False))
    assert epochs.problem(6, 1) == "epoch 6 is below the last one, 7"
    assert epochs.problem(8, 1) == ""


def test_an_epoch_belongs_to_the_tenure_that_claimed_it_first() -> None:
    """Otherwise two tenures would have the same fencing token."""
    epochs = Epochs(act.LedgerRecord(0, False))
    epochs.claim(5, 1, owes_hook=False)
    assert epochs.problem(5, 1) == ""
    assert epochs.problem(5, 2) == "epoch 5 belongs to another tenure"


def test_one_save_runs_at_a_time_and_the_next_has_the_later_changes() -> None:
    """So an older record never overwrites a newer one."""
    epochs = Epochs(act.LedgerRecord(0, False))
    epochs.claim(5, 1, owes_hook=True)
    assert epochs.save() == [act.SaveLedger(act.LedgerRecord(5, True))]
    epochs.claim(6, 2, owes_hook=False)
    assert epochs.save() == []
    assert epochs.saved(ok=True) == [act.SaveLedger(act.LedgerRecord(6, True))]
    assert not epochs.is_durable
    assert epochs.saved(ok=True) == []
    assert epochs.is_durable


def test_after_a_failed_save_nothing_counts_as_durable() -> None:
    """The file may contain anything then. The next save comes when it is needed."""
    epochs = Epochs(act.LedgerRecord(0, False))
    epochs.claim(5, 1, owes_hook=False)
    epochs.save()
    assert epochs.saved(ok=False) == []
    assert epochs.durable is None
    assert epochs.save() == [act.SaveLedger(act.LedgerRecord(5, False))]


def test_escalation_saves_then_adds_then_announces_then_runs_the_hook() -> None:
    """G9: the epoch is durable before anything is activated."""
    rig = Rig().start()
    rig.open()
    got = rig.escalate(epoch=5)
    assert names(got) == ["SaveLedger", "AddVips", "Announce", "StartHook"]
    assert only(act.SaveLedger, got)[0].ledger == act.LedgerRecord(5, dirty=True)
    assert only(act.AddVips, got)[0].lifetime_s == 3
    assert sent(got) == [Escalated(1), HookEnded(1, True, "exit code 0")]


def test_hook_success_is_reported_immediately_if_no_hook_is_configured() -> None:
    """The node waits for HookEnded whether or not there is a hook."""
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.open()
    got = rig.escalate()
    assert sent(got) == [Escalated(1), HookEnded(1, True, "")]
    assert only(act.SaveLedger, got)[0].ledger == act.LedgerRecord(5, dirty=False)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"age_ms": -1}, "future"),
        ({"age_ms": SOFT_MS}, "lease is over"),
        ({"round": 7}, "not opened"),
        ({"age_ms": 5}, "opened after it was sent"),
        ({"no": 2}, "not opened"),
        ({"epoch": 3}, "below the last one"),
    ],
)
def test_an_invalid_claim_is_refused_with_off(change: dict[str, int], words: str) -> None:
    """G1: each reason is enough, and nothing has changed on the machine."""
    rig = Rig(ledger=act.LedgerRecord(4, False)).start()
    rig.open()
    if change.get("age_ms") == SOFT_MS:
        rig.pass_to(rig.ms + SOFT_MS)
    got = rig.escalate(**change)
    assert sent(got) == [Off(1)]
    assert names(got) == []
    assert words in only(act.WriteLog, got)[0].text


def test_a_plan_that_leaves_no_time_for_teardown_refuses_all_claims() -> None:
    """G1: the guardian checks this itself, and does not rely on the configuration."""
    rig = Rig(policy(hard_ns=(SOFT_MS + 699) * MS)).start()
    rig.open()
    got = rig.escalate()
    assert sent(got) == [Off(1)]
    assert "no time for teardown" in only(act.WriteLog, got)[0].text


def test_an_epoch_belongs_to_one_tenure() -> None:
    """For a resource, two tenures with one fencing token would be one holder."""
    rig = Rig().start().on(epoch=5)
    rig.deescalate()
    rig.open(no=2)
    assert sent(rig.escalate(epoch=5, no=2)) == [Off(3)]
    rig.open(no=1)
    assert Escalated(4) in sent(rig.escalate(epoch=5, no=1))
    rig.deescalate()
    rig.feed(act.NodeExited(1))
    rig.wait(1000)
    rig.n = 0
    rig = _greet(rig)
    rig.open(no=1)
    assert sent(rig.escalate(epoch=5, no=1)) == [Off(1)], "another incarnation, another tenure"


def _greet(rig: Rig) -> Rig:
    from watchdog.child.packets import NodeUp

    rig.say(NodeUp(b"j" * 16))
    return rig


def test_a_claim_is_validated_again_when_it_is_durable() -> None:
    """The disk may take longer than the lease lasts."""
    rig = Rig().start()
    rig.silent = {act.SaveLedger}
    rig.open()
    assert names(rig.escalate()) == ["SaveLedger"]
    assert rig.deadline.phase is ClaimPhase.SAVING
    assert not rig.deadline.is_on
    assert sent(rig.wait(SOFT_MS + 10)) == [Off(1)]
    assert names(rig.feed(act.LedgerSaved(True, ""))) == []
    assert not rig.deadline.is_on


def test_a_ledger_that_cannot_be_saved_refuses_the_claim_and_readiness() -> None:
    """The next guardian would not know this epoch."""
    from watchdog.child.packets import CheckReady, ReadyChecked

    rig = Rig().start()
    rig.silent = {act.SaveLedger}
    rig.open()
    rig.escalate()
    got = rig.feed(act.LedgerSaved(False, "no space left"))
    assert sent(got) == [Off(1)]
    assert only(act.RaiseAlarm, got)[0].name == "ledger_failed"
    got = rig.say(CheckReady(1))
    assert sent(got) == [ReadyChecked(1, False, "guardian cannot save its ledger")]
    assert names(got) == ["SaveLedger"], "and it is tried again"


def test_extensions_during_the_save_keep_the_claim() -> None:
    """The coordinator keeps sending rounds. A slow disk alone must not end its tenure."""
    rig = Rig().start()
    rig.silent = {act.SaveLedger}
    rig.open()
    rig.escalate()
    rig.wait(800)
    rig.open()
    assert sent(rig.extend()) == []
    rig.wait(800)
    assert Escalated(1) in sent(rig.feed(act.LedgerSaved(True, "")))


def test_an_address_added_after_the_lease_expired_is_removed_immediately() -> None:
    """The clocks are read again after the address was added (G9)."""
    rig = Rig().start()
    rig.silent = {act.AddVips}
    rig.open()
    rig.escalate()
    rig.pass_to(rig.ms + SOFT_MS)
    got = rig.feed(act.VipsAdded(True, ""))
    assert names(got)[0] == "RemoveVips"
    assert Escalated(1) not in sent(got)


def test_a_failure_to_add_the_vips_causes_teardown() -> None:
    """All VIPs are held, or none."""
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.silent = {act.AddVips}
    rig.open()
    rig.escalate()
    got = rig.feed(act.VipsAdded(False, "no such interface"))
    assert names(got) == ["RemoveVips"]
    assert sent(got) == [Off(1, "vip_failed")]


def test_the_lease_expires_at_soft_without_a_renewal() -> None:
    """G2: no packet is needed for this."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    assert names(rig.wait(SOFT_MS - 10)) == []
    got = rig.wait(20)
    assert names(got) == ["RemoveVips"]
    assert sent(got) == [Off(1, "lease_ended")], "unsolicited, under the last command's number"


def test_the_faster_clock_ends_the_lease() -> None:
    """A time daemon may make BOOTTIME run slow."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.ms += SOFT_MS * 0.92
    rig.raw_ms += SOFT_MS
    assert names(rig.feed(act.TimerFired())) == ["RemoveVips"]


def test_a_suspend_causes_teardown() -> None:
    """BOOTTIME advanced and MONOTONIC_RAW did not, so the machine was suspended."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.ms += 300
    rig.raw_ms += 10
    got = rig.feed(act.TimerFired())
    assert only(act.WriteLog, got)[0] == act.WriteLog("going_off", "clock_jump")


def test_only_a_newer_renewal_extends_the_lease() -> None:
    """Grants may come in any order."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.wait(500)
    rig.open()
    first = rig.round
    rig.wait(300)
    rig.open()
    assert sent(rig.extend()) == []
    assert sent(rig.extend(age_ms=301, round=first)) == []
    assert names(rig.wait(SOFT_MS - 20)).count("RemoveVips") == 0
    assert "RemoveVips" in names(rig.wait(30))


@pytest.mark.parametrize("change", [{"epoch": 6}, {"no": 2}, {"round": 9}, {"age_ms": -1}])
def test_a_renewal_for_another_claim_is_refused(change: dict[str, int]) -> None:
    """Only a refusal is answered.

    After an accepted one, the next round shows that the guardian works.
    """
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.open()
    assert sent(rig.extend(**change)) == [ExtendRefused(2)]
    assert "RemoveVips" in names(rig.wait(SOFT_MS))


def test_a_renewal_without_a_claim_is_refused() -> None:
    """Only Escalate can take the VIPs."""
    rig = Rig().start()
    rig.open()
    assert sent(rig.extend()) == [ExtendRefused(1)]
    assert not rig.deadline.is_on


def test_teardown_forgets_all_rounds() -> None:
    """A grant for an earlier round must not take the VIPs again."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.open()
    rig.deescalate()
    assert sent(rig.escalate()) == [Off(3)]


def test_the_lifetime_is_renewed_at_most_once_a_second() -> None:
    """Each renewal is a netlink call that takes a lock in the kernel."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    refreshed = 0
    for _ in range(30):
        rig.wait(100)
        rig.open()
        refreshed += len(only(act.RefreshVips, rig.extend()))
    assert refreshed in (2, 3)
    rig.silent = {act.RefreshVips}
    rig.wait(800)
    rig.open()
    rig.extend()
    rig.wait(300)
    rig.open()
    rig.extend()
    assert names(rig.feed(act.VipsAdded(False, "no such interface")))[0] == "RemoveVips"


def test_announcements_are_repeated() -> None:
    """At once, after 1 and 5 s, then every 30 s: a frame may be lost or delayed."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    began, heard = rig.ms, []
    for _ in range(700):
        got = rig.wait(100)
        heard += [round((rig.ms - began) / 1000, 1) for _ in only(act.Announce, got)]
        rig.open()
        rig.extend()
    assert [round(x) for x in heard] == [1, 5, 35, 65]


def test_a_vip_is_defended_at_most_five_times_a_second() -> None:
    """Only while it is held; otherwise another host *should* have it."""
    rig = Rig(policy(**VIP_ONLY)).start()
    assert rig.feed(act.VipClaimed("x")) == []
    rig.on()
    got = rig.feed(*[act.VipClaimed("02:00:00:00:00:01")] * 5)
    assert names(got) == ["Announce"]
    assert [a.event for a in only(act.RunNotify, got)] == ["conflict_won"]
    rig.pass_to(rig.ms + 200)
    got = rig.feed(act.VipClaimed("02:00:00:00:00:01"))
    assert names(got) == ["Announce"]
    assert only(act.RunNotify, got) == [], "the hook and the alarm: once in 30 s"


def test_a_cache_that_would_block_a_failover_raises_an_alarm_until_it_is_gone() -> None:
    rig = Rig(policy(**VIP_ONLY)).start().on()
    (alarm,) = only(act.RaiseAlarm, rig.feed(act.CacheTested(":".join(["fd77"] * 8))))
    assert alarm.name == "arp_cache"
    assert alarm.text.endswith("turn off ARP suppression for it")
    assert len(alarm.text) <= 160, "a packet truncates longer texts"
    assert rig.feed(act.CacheTested("")) == [act.SendToNode(Warned("arp_cache", ""))]


def test_deescalate_is_answered_with_its_own_number() -> None:
    """An OFF that crossed an Escalate must not count as its answer."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    assert sent(rig.deescalate()) == [Off(2)]
    assert sent(rig.deescalate()) == [Off(3)], "also when nothing is on"


def test_deescalate_during_the_save_ends_the_claim() -> None:
    """Only one answer is sent, for the Escalate and for this."""
    rig = Rig().start()
    rig.silent = {act.SaveLedger}
    rig.open()
    rig.escalate()
    assert sent(rig.deescalate()) == [Off(2)]
    rig.silent = set()
    assert names(rig.feed(act.LedgerSaved(True, ""))) == []


def test_an_escalate_during_teardown_is_answered_by_the_following_off() -> None:
    """Off(n) has the new number. The node process tries again at the next grant."""
    rig = Rig().start().on()
    rig.silent = {act.StartHook}
    assert sent(rig.deescalate()) == []
    rig.open()
    assert sent(rig.escalate(epoch=6)) == []
    got = rig.feed(act.HookExited(act.HookKind.DE_ESCALATION, True, ""))
    assert sent(got) == [Off(3)]


def test_an_escalate_while_escalated_is_an_error_and_causes_teardown() -> None:
    """The node process has lost track of its state, so it has a bug."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.open()
    assert sent(rig.escalate()) == [Off(2, "escalate_while_on")]
    assert not rig.deadline.is_on


def test_a_newer_escalate_replaces_a_waiting_one() -> None:
    """The answer to the newer one counts for both."""
    rig = Rig().start()
    rig.silent = {act.SaveLedger, act.AddVips}
    rig.open()
    rig.escalate(epoch=5)
    rig.open()
    rig.escalate(epoch=6)
    got = rig.feed(act.LedgerSaved(True, ""))
    assert [s.ledger.last_epoch for s in only(act.SaveLedger, got)] == [6]
    assert only(act.AddVips, got) == []
    assert len(only(act.AddVips, rig.feed(act.LedgerSaved(True, "")))) == 1


def test_a_hung_escalation_hook_is_killed_and_reported() -> None:
    """The node process then steps down. The lease continues until it does."""
    rig = Rig(policy(escalation_timeout_ns=300_000_000)).start()
    rig.silent = {act.StartHook}
    rig.open()
    rig.escalate()
    got = rig.wait(310)
    assert names(got) == ["KillHooks"]
    assert [p.ok for p in sent(got) if isinstance(p, HookEnded)] == [False]
    assert rig.deadline.phase is ClaimPhase.ON
    assert sent(rig.feed(act.HookExited(act.HookKind.ESCALATION, False, "killed"))) == []


def test_the_de_escalation_hook_waits_for_an_escalation_hook_that_does_not_die() -> None:
    """It was killed at its timeout, but hangs in the kernel, for example in a mount."""
    rig = Rig(policy(escalation_timeout_ns=300_000_000)).start()
    rig.silent = {act.StartHook, act.KillHooks}
    rig.open()
    rig.escalate()
    rig.wait(310)
    got = rig.deescalate()
    assert "StartHook" not in names(got)
    (kill,) = only(act.KillHooks, got)
    assert "StartHook" in names(rig.feed(act.HooksKilled(kill.ticket)))


def test_a_claim_is_settled_from_the_hooks_success_until_teardown() -> None:
    """Only then may programs start that must be killed at teardown."""
    rig = Rig().start()
    rig.silent = {act.StartHook}
    rig.on()
    assert not rig.deadline.is_settled
    rig.feed(act.HookExited(act.HookKind.ESCALATION, True, "exit code 0"))
    assert rig.deadline.is_settled
    rig.deescalate()
    assert not rig.deadline.is_settled
    rig.feed(act.HookExited(act.HookKind.DE_ESCALATION, True, "exit code 0"))
    assert rig.deadline.phase is ClaimPhase.OFF
    rig.on(epoch=6)
    assert not rig.deadline.is_settled, "the success of an earlier tenure counts for nothing"
    rig.feed(act.HookExited(act.HookKind.ESCALATION, False, "exit code 1"))
    assert not rig.deadline.is_settled


def test_teardown_waits_for_restart_actions_even_without_hooks() -> None:
    rig = Rig(policy(**VIP_ONLY, has_escalated_restarts=True)).start()
    rig.on()
    assert rig.deadline.is_settled
    rig.silent = {act.KillHooks}
    got = rig.deescalate()
    assert names(got) == ["RemoveVips", "KillHooks"]
    assert rig.deadline.phase is ClaimPhase.GOING_OFF
    ticket = only(act.KillHooks, got)[0].ticket
    assert sent(rig.feed(act.HooksKilled(ticket))) == [Off(2)]


def test_a_witness_confirms_teardown_immediately() -> None:
    rig = Rig(policy(**BARE)).start()
    assert rig.deadline.phase is ClaimPhase.OFF
    assert names(rig.seen) == ["StartNode"]


def test_with_a_dirty_ledger_the_hook_runs_before_the_node_starts() -> None:
    """G8: if a guardian has died, the next one runs its de-escalation hook."""
    rig = Rig(ledger=act.LedgerRecord(8, dirty=True))
    rig.silent = {act.StartHook}
    got = rig.feed(act.GuardianStarted())
    assert names(got) == ["RemoveVips", "KillHooks", "StartHook"]
    assert only(act.StartHook, got)[0].epoch == 8
    got = rig.feed(act.HookExited(act.HookKind.DE_ESCALATION, True, ""))
    assert names(got) == ["KillHooks", "SaveLedger", "StartNode"]
    assert only(act.SaveLedger, got)[0].ledger == act.LedgerRecord(8, dirty=False)


def test_a_new_command_after_a_failed_teardown_is_answered_with_off_failed() -> None:
    """Every command needs an answer."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.vip_fault = "device busy"
    assert sent(rig.deescalate()) == []
    assert [type(p) for p in sent(rig.wait(2000))] == [OffFailed]
    assert sent(rig.deescalate()) == [OffFailed(3, "vip: device busy")]


def test_a_claim_with_a_future_timestamp_on_either_clock_is_refused() -> None:
    """Both clocks must be past `s`."""
    rig = Rig().start()
    rig.open()
    s = at(rig.ms, rig.raw_ms + 1)
    assert sent(rig.say(Escalate(1, 1, 5, 1, s))) == [Off(1)]


def put_back(rig: Rig) -> list[act.Action]:
    """Another program removes the VIP, and the kernel reports that."""
    rig.wait(200)
    rig.open()
    rig.extend()
    rig.vips_here = 0
    return rig.feed(act.AddressRemoved())


def test_the_escalation_hook_runs_again_when_a_vip_was_put_back() -> None:
    """The kernel has deleted its routes together with the address."""
    rig = Rig().start().on()
    (again,) = only(act.RepeatHook, put_back(rig))
    assert (again.epoch, again.reason) == (5, "vip_put_back")
    assert only(act.RepeatHook, put_back(Rig(policy(**VIP_ONLY)).start().on())) == []


@pytest.mark.parametrize("was_down", [True, False])
def test_the_escalation_hook_runs_again_when_the_interface_was_switched_off(was_down: bool) -> None:
    """IPv4 addresses stay then, but the kernel deletes the routes.

    It does not when only the carrier is lost.
    """
    rig = Rig().start().on()
    got = rig.feed(act.InterfaceChanged("eth0 is up again", was_down))
    assert len(only(act.RepeatHook, got)) == was_down


def test_the_escalation_hook_runs_again_after_the_addresses_were_reordered() -> None:
    """It was removed for a moment, and so were its routes."""
    rig = Rig().start().on()
    got = rig.feed(act.VipsAdded(True, "", is_moved=True))
    assert only(act.RepeatHook, got)
    assert only(act.RaiseAlarm, got) == []


@pytest.mark.parametrize("ok", [True, False])
def test_a_hook_that_still_runs_is_repeated_when_it_has_succeeded(ok: bool) -> None:
    """It may have made its routes before the address was removed."""
    rig = Rig().start()
    rig.silent = {act.StartHook}
    rig.on()
    assert only(act.RepeatHook, put_back(rig)) == []
    got = rig.feed(act.HookExited(act.HookKind.ESCALATION, ok, "exit code"))
    assert len(only(act.RepeatHook, got)) == ok


def test_a_failed_rerun_of_the_hook_raises_an_alarm_but_keeps_the_vips() -> None:
    """A hook that starts a service may fail because the service is running."""
    rig = Rig().start().on()
    got = rig.feed(act.HookRepeated(False, "exit code 1"))
    assert [alarm.name for alarm in only(act.RaiseAlarm, got)] == ["hook_not_repeated"]
    assert rig.deadline.phase is ClaimPhase.ON
    got = rig.feed(act.HookRepeated(True, "exit code 0"))
    assert got == [act.SendToNode(Warned("hook_not_repeated", ""))], "the next one ends the alarm"
    rig.deescalate()
    assert rig.feed(act.HookRepeated(False, "killed")) == [], "it was killed with the rest"


def test_every_phase_but_off_belongs_to_a_claim_or_to_a_teardown() -> None:
    """A new phase must be added to one of these groups."""
    assert {ClaimPhase.OFF, *CLAIMED, *TEARING_DOWN} == set(ClaimPhase)
    assert not set(CLAIMED) & set(TEARING_DOWN)
    assert set(WAITING) < set(CLAIMED)
