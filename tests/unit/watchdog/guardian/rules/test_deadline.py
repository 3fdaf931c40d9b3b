"""`Deadline`: which packets it accepts, its replies, and that it always wakes up in time.

Plan changes: the backstops cover a VIP first and release it last, and the lease continues.
"""

import random

import pytest

from tests.support import at
from tests.unit.watchdog.guardian.rig import (
    BARE,
    HARD_MS,
    INC,
    SOFT_MS,
    VIP_ONLY,
    Rig,
    names,
    only,
    policy,
    sent,
)
from watchdog.child.packets import (
    CLAIMS_MAX,
    ArmExitRelease,
    CheckReady,
    Deescalate,
    NodeUp,
    Notify,
    Off,
    OpenRound,
    ProbeFinished,
    ProbeVip,
    ReadyChecked,
    RoundOpened,
    VipClaims,
    Welcome,
)
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import ClaimPhase
from watchdog.guardian.rules.deadline import ASKED_MAX
from watchdog.timing.instant import MS

ADD = act.PlanChangeRequested(policy(), added="10.0.0.101/24 on eth0")
REMOVE = act.PlanChangeRequested(policy(), removed="10.0.0.101/24 on eth0")
COVERED, GATED = act.VipsProtected("", has_gate=False), act.VipsProtected("", has_gate=True)
FREE, SWITCHED, UNCOVERED = act.AddedVipsProbed(""), act.VipsSwitched(""), act.VipsUnprotected()


def steps(actions: list[act.Action]) -> list[str]:
    """The actions of a change, by name."""
    return [type(action).__name__ for action in actions if isinstance(action, act.ChangeAction)]


def answers(rig: Rig) -> list[str]:
    """The answers to all changes so far."""
    return [answer.why for answer in only(act.ReplyToPlanChange, rig.seen)]


def renew(rig: Rig) -> list[act.Action]:
    """One more round."""
    rig.open()
    return rig.extend()


def test_each_step_of_a_reload_waits_for_the_previous_one() -> None:
    """The VIPs that stay are not touched. The added one is announced, and the hooks learn of it."""
    rig = Rig().start().on()
    rig.seen.clear()
    assert steps(rig.feed(ADD)) == ["ProtectVips"]
    assert steps(renew(rig)) == []
    assert steps(rig.feed(COVERED)) == ["ProbeAddedVips"]
    assert only(act.SwitchVips, rig.feed(FREE)) == [act.SwitchVips(3)]
    assert steps(rig.feed(SWITCHED)) == ["ApplyPlan", "UnprotectVips"]
    assert answers(rig) == []
    rig.feed(UNCOVERED)
    assert answers(rig) == [""]
    assert names(rig.seen) == ["Announce"]
    assert [hook.reason for hook in only(act.RepeatHook, rig.seen)] == ["vip_put_back"]
    (notify,) = only(act.RunNotify, rig.seen)
    assert (notify.event, notify.packet.reason) == ("vips_changed", f"added {ADD.added}")


def test_a_reload_on_a_standby_neither_probes_nor_adds_vips() -> None:
    """The machine that answers may be the coordinator."""
    rig = Rig().start()
    got = rig.feed(ADD, COVERED, SWITCHED, UNCOVERED)
    assert only(act.SwitchVips, got) == [act.SwitchVips(0)]
    assert not names(got) + only(act.RunNotify, got) + only(act.ProbeAddedVips, got)


def test_a_removal_does_not_repeat_the_escalation_hook() -> None:
    """There is nothing to set up."""
    got = Rig().start().on().feed(REMOVE, COVERED, SWITCHED, UNCOVERED)
    assert steps(got) == [
        "ProtectVips",
        "SwitchVips",
        "ApplyPlan",
        "UnprotectVips",
        "ReplyToPlanChange",
    ]
    assert not only(act.RepeatHook, got)


def test_a_reload_skips_the_probe_with_on_conflict_takeover() -> None:
    """The regular probe of the coordinator raises the alarm afterwards."""
    got = Rig().start().on().feed(ADD._replace(takeover=True), COVERED)
    assert steps(got) == ["ProtectVips", "SwitchVips"]


@pytest.mark.parametrize(
    "story",
    [
        [act.VipsProtected("no", has_gate=False)],
        [COVERED, act.AddedVipsProbed("no")],
        [COVERED, FREE, act.VipsSwitched("no")],
    ],
)
def test_a_reload_refused_at_any_step_keeps_the_old_plan_and_the_lease(
    story: list[act.Input],
) -> None:
    """The backstops release the VIP again, and the next change can begin."""
    rig = Rig().start().on()
    assert steps(rig.feed(ADD, *story, UNCOVERED))[-2:] == ["UnprotectVips", "ReplyToPlanChange"]
    assert (answers(rig), rig.deadline.phase) == (["no"], ClaimPhase.ON)
    assert "ApplyPlan" not in steps(rig.seen)
    assert steps(rig.feed(ADD)) == ["ProtectVips"]


def test_a_vip_that_cannot_be_rolled_back_stays_covered_and_the_guardian_exits() -> None:
    """It is in no plan, so only teardown removes it."""
    rig = Rig().start().on()
    got = rig.feed(ADD, COVERED, FREE, act.VipsSwitched("busy", is_stuck=True))
    assert only(act.RemoveVips, got)
    assert only(act.TerminateNode, got)
    assert "UnprotectVips" not in steps(got + rig.wait(11_000))
    assert answers(rig) == ["busy"]


def test_nothing_is_added_after_the_lease_has_ended() -> None:
    """The switch waits for teardown to finish."""
    rig = Rig().start().on()
    rig.feed(ADD, COVERED)
    rig.silent.add(act.RemoveVips)
    rig.pass_to(rig.ms + SOFT_MS)
    assert steps(rig.feed(FREE)) == []
    assert only(act.SwitchVips, rig.feed(act.VipsRemoved(True, ""))) == [act.SwitchVips(0)]


def test_a_node_that_escalates_during_a_reload_probes_the_new_vips_first() -> None:
    """The probe of its election has not asked for the added VIP."""
    rig = Rig().start()
    rig.feed(ADD)
    rig.silent.add(act.AddVips)
    rig.on()
    assert steps(rig.feed(COVERED)) == []
    assert steps(rig.feed(act.VipsAdded(True, ""))) == ["ProbeAddedVips"]


def test_the_first_vip_waits_for_a_lease_of_the_new_gate() -> None:
    """Its announcement would be dropped. It is removed even if the lease ends during the switch."""
    rig = Rig(policy(**BARE, ticket_ns=200 * MS)).start().on()
    got = rig.feed(ADD._replace(policy=policy(**VIP_ONLY)), GATED, FREE)
    assert "SwitchVips" not in steps(got)
    got = renew(rig)
    assert (names(got), steps(got)) == (["ArmGate"], ["SwitchVips"])
    rig.pass_to(rig.ms + SOFT_MS)
    assert names(rig.feed(SWITCHED)) == ["RemoveVips", "CloseGate"]


def test_processes_of_a_removed_hook_are_killed_at_teardown() -> None:
    """The next tenure starts no hook."""
    rig = Rig(policy(**VIP_ONLY | {"has_escalation": True})).start().on()
    rig.feed(act.PlanChangeRequested(policy(**VIP_ONLY)), COVERED, SWITCHED, UNCOVERED)
    assert "KillHooks" in names(rig.deescalate())
    rig.seen.clear()
    assert "StartHook" not in names(rig.on(6, 2).seen)


def test_a_reload_that_times_out_on_the_disk_is_refused_once_and_never_applied() -> None:
    """The operator was told that nothing has changed."""
    rig = Rig().start()
    rig.feed(ADD)
    rig.wait(10_000)
    assert steps(rig.feed(COVERED, UNCOVERED)) == ["UnprotectVips"]
    (why,) = answers(rig)
    assert "waited 10 s for the data directory" in why


def test_a_disk_that_hangs_after_the_switch_does_not_cause_a_refusal() -> None:
    """The new plan is valid, so the other processes must get it."""
    rig = Rig().start()
    rig.feed(REMOVE, COVERED, SWITCHED)
    rig.wait(10_000)
    assert answers(rig) == [""]


def test_a_stopping_daemon_refuses_a_new_plan() -> None:
    rig = Rig().start()
    rig.feed(ADD, act.StopRequested(), COVERED, UNCOVERED)
    assert answers(rig) == ["the daemon is being stopped"]


@pytest.mark.parametrize("added", ["", ADD.added])
def test_only_a_reload_that_keeps_the_vips_proceeds_while_they_wait_for_fencing(added) -> None:
    """It must not add them."""
    with_services = policy(**VIP_ONLY, has_services=True)
    rig = Rig(with_services).start()
    rig.open()
    rig.escalate()
    got = rig.feed(act.PlanChangeRequested(with_services, added), COVERED)
    assert only(act.SwitchVips, got) == ([] if added else [act.SwitchVips(0)])
    assert "AddVips" not in names(got)
    assert "AddVips" in names(rig.feed(act.ServicesReady(5)))


def test_the_welcome_has_the_last_epoch_and_whether_teardown_is_confirmed() -> None:
    """The node's term is never below this epoch, and it stays LOADING until teardown is done."""
    rig = Rig(ledger=act.LedgerRecord(7, False))
    rig.feed(act.GuardianStarted())
    assert sent(rig.say(NodeUp(INC))) == [Welcome(7, True)]


def test_a_node_process_is_killed_unless_it_sends_node_up_first_and_only_once() -> None:
    """A process that breaks this rule has a bug, and is killed."""
    rig = Rig()
    rig.feed(act.GuardianStarted())
    assert len(only(act.KillNode, rig.say(OpenRound(1, 1)))) == 1
    rig = Rig().start()
    assert len(only(act.KillNode, rig.say(NodeUp(INC)))) == 1


def test_the_numbers_of_commands_only_rise() -> None:
    """Otherwise an answer could belong to two commands."""
    rig = Rig().start()
    rig.say(Deescalate(3, ""))
    rig.silent = {act.KillNode}
    assert len(only(act.KillNode, rig.say(Deescalate(3, "")))) == 1
    assert rig.say(OpenRound(1, 1)) == [], "nothing that the condemned says is heard"


def test_packets_without_a_node_process_are_ignored() -> None:
    """Between two node processes there can be no packet."""
    rig = Rig().start()
    rig.feed(act.NodeExited(1))
    assert rig.say(OpenRound(1, 1)) == []


def test_a_round_is_opened_at_once() -> None:
    """Without a gate there is nothing to wait for."""
    assert sent(Rig().start().say(OpenRound(4, 2))) == [RoundOpened(4, 2)]


def test_readiness_requires_a_finished_teardown_and_runnable_hooks() -> None:
    """Needed for a transfer (READY)."""
    rig = Rig().start()
    assert sent(rig.say(CheckReady(1))) == [ReadyChecked(1, True, "")]
    rig.on()
    assert sent(rig.say(CheckReady(2))) == [ReadyChecked(2, False, "guardian is on")]


def test_an_answer_reaches_only_the_process_that_asked() -> None:
    """Each node process restarts its request numbers."""
    rig = Rig().start()
    rig.silent = {act.ProbeVips}
    assert only(act.ProbeVips, rig.say(ProbeVip(1, 60))) == [act.ProbeVips(1, 60)]
    rig.feed(act.NodeExited(1))
    rig.wait(1000)
    rig.say(NodeUp(b"j" * 16))
    assert sent(rig.feed(act.VipsProbed(1, True, "x"))) == []
    rig.say(ProbeVip(1, 60))
    assert sent(rig.feed(act.VipsProbed(1, False, ""))) == [ProbeFinished(1, False, "")]
    assert sent(rig.feed(act.VipsProbed(1, False, ""))) == [], "once"


def test_the_claims_for_a_vip_are_sent_before_the_result() -> None:
    """The node process decides with both.

    With too many answers no claims are sent, so all count as unknown.
    """
    rig = Rig().start()
    rig.silent = {act.ProbeVips}
    claims = tuple(bytes((number,)) * 22 for number in range(CLAIMS_MAX + 1))
    for rid, count in ((1, 2), (2, CLAIMS_MAX), (3, CLAIMS_MAX + 1)):
        rig.say(ProbeVip(rid, 60))
        answers = sent(rig.feed(act.VipsProbed(rid, True, "x", claims[:count])))
        wanted = [VipClaims(rid, claims[:count])] if count <= CLAIMS_MAX else []
        assert answers == [*wanted, ProbeFinished(rid, True, "x")]
    assert sent(rig.feed(act.VipsProbed(1, True, "x", claims[:1]))) == [], "once"


def test_without_vips_a_probe_has_no_answer() -> None:
    """With hooks alone there is nothing to probe."""
    rig = Rig(policy(has_vips=False)).start()
    assert sent(rig.say(ProbeVip(1, 60))) == [ProbeFinished(1, False, "")]


def test_pending_requests_are_bounded() -> None:
    rig = Rig().start()
    rig.silent = {act.ProbeVips}
    for rid in range(ASKED_MAX):
        assert only(act.KillNode, rig.say(ProbeVip(rid, 60))) == []
    actions = rig.say(ProbeVip(99, 60))
    assert len(only(act.KillNode, actions)) == 1
    assert not only(act.ProbeVips, actions)


def test_notifications_pass_through() -> None:
    """The deadline does not depend on the state_change hook."""
    packet = Notify("STANDBY", "COORDINATOR", "", "alpha", 3, "won")
    assert Rig().start().say(packet) == [act.RunNotify(packet)]


@pytest.mark.parametrize("seed", range(30))
def test_teardown_completes_by_hard_for_any_inputs(seed: int) -> None:
    """Random commands and faults. The simulated machine checks its own VIP."""
    rng = random.Random(seed)
    rig = Rig(policy(**VIP_ONLY) if seed % 2 else policy()).start()
    lease = at(0)
    for _ in range(300):
        rig.wait(rng.choice([0, 1, 20, 150, 400]))
        rig.silent = {kind for kind in (act.SaveLedger, act.StartHook) if rng.random() < 0.2}
        match rng.randrange(7):
            case 0 | 1 | 2:
                rig.open()
                rig.extend(epoch=rig.deadline.last_epoch, age_ms=rng.choice([0, 0, 1, 5]))
            case 3:
                rig.open()
                rig.escalate(epoch=rig.deadline.last_epoch + 1)
            case 4:
                rig.deescalate()
            case 5 if rng.random() < 0.3:
                rig.feed(act.NodeExited(-9))
                rig.wait(6000)
                rig.n = 0
                rig.say(NodeUp(INC))
            case _:
                if rig.deadline._claims.epochs.saving:
                    rig.feed(act.LedgerSaved(rng.random() < 0.8, ""))
        claim = rig.deadline._claims._claim
        lease = claim.s if claim else lease
        if rig.deadline.is_on:
            assert rig.ms - lease.boot_ns / 1e6 <= HARD_MS, "on past hard"
    rig.silent = set()
    rig.wait(SOFT_MS + HARD_MS)
    assert not rig.deadline.is_on


def test_a_timer_is_always_set_while_anything_is_active() -> None:
    rig = Rig().start().on()
    assert rig.deadline.next_deadline is not None
    rig.silent = {act.StartHook, act.KillHooks}
    rig.vip_fault = "device busy"
    rig.deescalate()
    for _ in range(100):
        wake = rig.deadline.next_deadline
        assert wake is not None
        rig.pass_to(wake / 1e6)
        rig.feed(act.TimerFired())
    assert rig.deadline.is_on


def test_a_second_exit_release_replaces_the_first() -> None:
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.say(ArmExitRelease(b"newer", ()))
    assert (
        only(act.SendExitRelease, rig.feed(act.NodeExited(1)))[0].exit_release.datagram == b"newer"
    )


def test_a_stop_before_any_escalation_exits_immediately() -> None:
    """No node process is alive, so there is nothing to wait for."""
    rig = Rig(policy(**VIP_ONLY))
    rig.silent = {act.StartNode}
    rig.feed(act.GuardianStarted())
    rig.feed(act.NodeExited(127))
    assert names(rig.feed(act.StopRequested())) == []
    assert only(act.ExitGuardian, rig.seen)[0].code == 0
    assert sent(rig.seen) == []
    assert Off not in map(type, sent(rig.seen))
