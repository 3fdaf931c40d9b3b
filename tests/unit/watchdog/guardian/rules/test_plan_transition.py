"""Plan changes: the backstops cover a VIP first and release it last, and the lease continues."""

import pytest

from tests.unit.watchdog.guardian.rig import BARE, SOFT_MS, VIP_ONLY, Rig, names, only, policy
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import ClaimPhase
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


def test_each_step_waits_for_the_one_before() -> None:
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


def test_a_standby_neither_probes_nor_adds() -> None:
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


def test_takeover_does_not_probe() -> None:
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
def test_a_refusal_at_any_step_keeps_the_plan_and_the_lead(story: list[act.Input]) -> None:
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


def test_a_node_that_escalates_meanwhile_probes_first() -> None:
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


def test_a_hanging_disk_gets_one_answer_and_no_late_switch() -> None:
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
