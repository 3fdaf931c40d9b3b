"""Teardown: its order, time limits and retries, and when it is complete (G3-G6).

When sentinel, hardware watchdog and self-fence are armed and disarmed.
"""

from dataclasses import replace
from typing import Any

import pytest

from tests.support import at
from tests.unit.watchdog.guardian.rig import (
    BARE,
    HARD_MS,
    SOFT_MS,
    VIP_ONLY,
    Rig,
    names,
    only,
    policy,
    sent,
)
from watchdog.child.packets import Escalated, Off, OffFailed, RoundOpened
from watchdog.config.timing import PROFILES, WATCHDOG_MARGIN_MS, timing_for
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import ClaimPhase
from watchdog.guardian.rules.policy import watchdog_slew_ns
from watchdog.guardian.rules.teardown import Backstops
from watchdog.timing.instant import MS

T_HW_MS = 1200
SLACK_MS = 100


def watched(**changes: bool | int | str) -> Rig:
    """A guardian with a sentinel and no hooks."""
    return Rig(policy(**VIP_ONLY, has_sentinel=True, **changes)).start()  # type: ignore[arg-type]


def test_the_sentinel_is_armed_before_the_first_action_of_a_claim() -> None:
    """If the guardian dies at once, the sentinel must know what to remove (G10)."""
    rig = watched()
    rig.open()
    assert names(rig.escalate())[:3] == ["SaveLedger", "WatchClaim", "AddVips"]


def test_the_sentinel_learns_of_every_renewal_and_of_teardown() -> None:
    """Otherwise it would tear down a valid lease."""
    rig = watched().on()
    rig.wait(200)
    rig.open()
    claims = only(act.WatchClaim, rig.extend())
    assert [claim.hard_ns for claim in claims] == [HARD_MS * MS]
    ended = names(rig.deescalate())
    assert ended.index("RemoveVips") < ended.index("UnwatchClaim")


def test_a_renewal_that_reached_the_sentinel_too_late_ends_the_lease() -> None:
    """It may have killed what the hook had started."""
    ended = names(watched().on().feed(act.LeaseOverdue()))
    assert "RemoveVips" in ended
    assert "TerminateNode" not in ended


def test_the_watchdog_is_disarmed_before_the_guardian_waits_for_the_sentinel() -> None:
    ended = names(watched(watchdog_ns=1000 * MS).on().deescalate())
    assert ended.index("CloseWatchdog") < ended.index("UnwatchClaim")


def test_a_lost_sentinel_causes_teardown_and_the_guardian_exits() -> None:
    """Only a new guardian can fork a new sentinel. The service manager starts one."""
    rig = watched().on()
    lost = rig.feed(act.SentinelLost("it ended with code -9"))
    assert "RemoveVips" in names(lost)
    assert only(act.TerminateNode, lost)
    rig.open(2)
    assert sent(rig.escalate(epoch=6, no=2)) == [Off(2)]
    ended = rig.feed(act.NodeExited(0)) + rig.wait(100)
    assert only(act.ExitGuardian, ended)[0] == act.ExitGuardian(1, "the sentinel is gone")


def test_every_accepted_renewal_reaches_the_watchdog() -> None:
    """Only the timeout that the device has accepted shows whether it is too late (I5)."""
    rig = Rig(policy(**VIP_ONLY, watchdog_ns=T_HW_MS * MS)).start().on()
    rig.open()
    late_ms = HARD_MS - T_HW_MS + 10
    rig.wait(late_ms)
    (pet,) = only(act.PetWatchdog, rig.extend(age_ms=late_ms))
    assert (pet.hard.left_ns(at(rig.ms)), pet.n) == ((HARD_MS - late_ms) * MS, 0)


def test_a_failing_hardware_watchdog_causes_teardown_and_the_guardian_exits() -> None:
    """The operator has configured it as protection.

    The next start reports what is wrong with it.
    """
    rig = Rig(policy(**VIP_ONLY, watchdog_ns=T_HW_MS * MS)).start().on()
    failed = rig.feed(act.WatchdogFailed("no such device"))
    assert only(act.RaiseAlarm, failed) == [act.RaiseAlarm("watchdog_failed", "no such device")]
    assert "RemoveVips" in names(failed)
    assert only(act.TerminateNode, failed)


@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.parametrize("timeout_s", [1, 2, 3, 4, 5, 10, 60])
def test_softdog_resets_the_machine_by_hard_on_a_slewed_clock(profile, timeout_s) -> None:
    timing = timing_for(profile, hook=False)
    least_ns = timing.beacon_ns + (1000 * timeout_s + WATCHDOG_MARGIN_MS) * MS
    timing = replace(timing, hard_ns=max(timing.hard_ns, least_ns))
    timeout_ns = 1000 * timeout_s * MS
    slew_ns = watchdog_slew_ns(timeout_ns, timing)
    softdog_s = policy(watchdog_ns=timeout_ns, watchdog_slew_ns=slew_ns).softdog_s
    assert min(timeout_s, 2) <= softdog_s <= timeout_s
    assert 1000 * softdog_s * MS * 12 / 11 <= timeout_ns + slew_ns
    assert timeout_ns + slew_ns + 2 * timing.rtt_max_ns <= timing.hard_ns


GATED = {"has_gate": True, "ticket_ns": 200 * MS}
CLAIMS = [{}, BARE, GATED, {"has_vips": False}, {"has_services": True}, {"has_server": True}]


def arming(features: dict[str, Any]) -> Rig:
    """A guardian whose renewed claim waits for the hardware watchdog."""
    rig = Rig(policy(**features, watchdog_ns=T_HW_MS * MS)).start()
    rig.silent = {act.PetWatchdog}
    rig.feed(act.ServerRegistered("server"))
    rig.open()
    rig.seen.clear()
    rig.escalate()
    rig.open()
    rig.extend()
    return rig


@pytest.mark.parametrize("features", CLAIMS)
@pytest.mark.parametrize("result", [act.WatchdogArmed(1, False), act.WatchdogFailed("busy")])
def test_a_claim_whose_watchdog_is_late_or_fails_activates_nothing(features, result) -> None:
    rig = arming(features)
    deadline = rig.deadline
    assert (deadline.is_on, deadline.lease, deadline.is_server_bound(5)) == (False, None, False)
    rig.feed(result)
    assert sent(rig.seen) == [RoundOpened(1, 2), Off(2)]
    assert set(names(rig.seen)) == {"SaveLedger", "PetWatchdog", "CloseWatchdog"}
    assert not only(act.PermitServices, rig.seen)
    assert deadline.is_stopping == isinstance(result, act.WatchdogFailed)


@pytest.mark.parametrize("features", CLAIMS)
def test_a_claim_continues_once_the_watchdog_is_armed_for_it(features) -> None:
    rig = arming(features)
    assert rig.feed(act.WatchdogArmed(7, True)) == []
    assert Escalated(1) in sent(rig.feed(act.WatchdogArmed(1, True)))


def test_the_hardware_watchdog_is_disarmed_after_teardown() -> None:
    rig = Rig(policy(**VIP_ONLY, watchdog_ns=T_HW_MS * MS)).start().on()
    assert names(rig.deescalate())[-1] == "CloseWatchdog"


def test_the_hardware_stays_armed_while_a_vip_cannot_be_removed() -> None:
    """This is the case for which it exists."""
    rig = Rig(policy(**VIP_ONLY, watchdog_ns=T_HW_MS * MS)).start().on()
    rig.vip_fault = "still there"
    seen = names(rig.deescalate() + rig.wait(HARD_MS))
    assert "CloseWatchdog" not in seen
    assert "PetWatchdog" not in seen


@pytest.mark.parametrize("how", ["watchdog", "sysrq"])
def test_a_machine_whose_teardown_fails_is_fenced_once(how: str) -> None:
    """At hard - slack, if configured (G6): from `hard` on, another node may hold the VIPs."""
    rig = watched(self_fence=how).on()
    sent_ms = rig.ms
    rig.vip_fault = "still there"
    early = rig.deescalate() + rig.wait(sent_ms + HARD_MS - SLACK_MS - 10 - rig.ms)
    assert (only(act.Fence, early), sent(early)) == ([], [])
    seen = rig.wait(20)
    assert sent(seen) == [OffFailed(2, "vip: still there")]
    seen += rig.wait(2 * HARD_MS)
    assert only(act.Fence, seen) == [act.Fence(how)]
    assert rig.deadline.phase is ClaimPhase.OFF_FAILED


def test_a_guardian_that_was_stalled_past_hard_does_not_fence_immediately() -> None:
    """Its late teardown may still succeed."""
    rig = watched(self_fence="sysrq").on()
    rig.silent = {act.RemoveVips}
    rig.pass_to(rig.ms + 15_000)
    late = rig.feed(act.TimerFired())
    assert only(act.Fence, late) == []
    assert only(act.RaiseAlarm, late) == []
    rig.silent = set()
    assert only(act.Fence, rig.wait(200)) == []
    assert rig.deadline.phase is ClaimPhase.OFF


def test_the_machine_is_not_reset_unless_self_fence_is_configured() -> None:
    """A reset is the operator's decision."""
    rig = watched().on()
    rig.vip_fault = "still there"
    assert only(act.Fence, rig.deescalate() + rig.wait(2 * HARD_MS)) == []


def test_a_failed_cleanup_at_startup_does_not_reset_the_machine() -> None:
    """Otherwise a machine that cannot clean up would be reset at every boot."""
    rig = Rig(policy(**VIP_ONLY, self_fence="sysrq"))  # type: ignore[arg-type]
    rig.vip_fault = "still there"
    rig.start()
    assert only(act.Fence, rig.seen + rig.wait(2 * HARD_MS)) == []


def test_a_failed_de_escalation_hook_keeps_the_hardware_armed_if_fencing_is_wanted() -> None:
    """What the hook should have stopped may still be running."""
    wanted: dict[str, Any] = {"watchdog_ns": T_HW_MS * MS, "self_fence": "watchdog"}
    rig = Rig(policy(**wanted)).start().on()
    rig.silent = {act.StartHook}
    rig.deescalate()
    failed = rig.feed(act.HookExited(act.HookKind.DE_ESCALATION, False, "exit code 1"))
    assert only(act.Fence, failed) == [act.Fence("watchdog")]
    assert "CloseWatchdog" not in names(failed)


DE = act.HookKind.DE_ESCALATION


def test_the_vip_is_removed_then_the_hook_runs_then_everything_is_killed() -> None:
    """G3. Services that the escalation hook has started are left for this hook to stop."""
    rig = Rig().start().on()
    got = rig.deescalate()
    assert names(got) == ["RemoveVips", "StartHook", "KillHooks", "SaveLedger"]
    assert sent(got) == [Off(2)]
    assert only(act.SaveLedger, got)[0].ledger == act.LedgerRecord(5, dirty=False)


def test_with_hook_first_the_vip_waits_only_for_the_hooks_timeout() -> None:
    rig = Rig(policy(is_hook_first=True)).start().on()
    rig.silent = {act.StartHook}
    assert names(rig.deescalate()) == ["StartHook"]
    assert names(rig.wait(490)) == []
    assert names(rig.wait(20)) == [
        "RemoveVips",
        "KillHooks",
    ]
    assert not rig.deadline.is_on


def test_an_escalation_hook_that_still_runs_is_killed_before_the_other_starts() -> None:
    """Only one hook runs at a time."""
    rig = Rig().start()
    rig.silent = {act.StartHook, act.KillHooks}
    rig.open()
    rig.escalate()
    got = rig.deescalate()
    assert names(got) == ["RemoveVips", "KillHooks"]
    ticket = only(act.KillHooks, got)[0].ticket
    assert names(rig.feed(act.HooksKilled(ticket - 1))) == [], "an older order's answer"
    assert names(rig.feed(act.HooksKilled(ticket))) == ["StartHook"]


def test_a_hook_that_times_out_is_killed_and_counts_as_failed() -> None:
    """G4: no RELEASE may follow, although local teardown is complete."""
    rig = Rig().start().on()
    rig.silent = {act.StartHook}
    got = rig.deescalate()
    assert only(act.StartHook, got)[0].bound_ns == 500_000_000
    got = rig.wait(510)
    assert names(got) == ["KillHooks"]
    assert sent(got) == [OffFailed(2, "timed out during teardown"), Off(2)]


def test_a_hook_that_fails_is_reported_and_runs_again_at_the_next_start() -> None:
    """`dirty` stays set, so the next start of the guardian runs the hook again."""
    rig = Rig().start().on()
    rig.silent = {act.StartHook}
    rig.deescalate()
    got = rig.feed(act.HookExited(DE, False, "exit code 1"))
    assert sent(got) == [OffFailed(2, "exit code 1"), Off(2)]
    assert only(act.SaveLedger, got) == []


def test_the_hook_is_bounded_by_hard_when_it_starts_late() -> None:
    """The hook must exit by hard - slack - drop, however late it started."""
    rig = Rig().start().on()
    rig.silent = {act.StartHook}
    rig.pass_to(1400)
    got = rig.feed(act.TimerFired())
    bound_ms = only(act.StartHook, got)[0].bound_ns / 1_000_000
    assert bound_ms <= HARD_MS - 200 - 1390
    got = rig.wait(bound_ms + 5)
    assert "KillHooks" in names(got)


def test_a_hook_for_which_no_time_is_left_is_not_started() -> None:
    """The guardian was stopped. The VIP is removed, and the hook counts as failed."""
    rig = Rig().start().on()
    rig.pass_to(HARD_MS)
    got = rig.feed(act.TimerFired())
    assert names(got) == ["RemoveVips", "KillHooks"]
    assert act.RaiseAlarm("de_escalation_failed", "no time was left to run it") in got
    assert [type(packet) for packet in sent(got)] == [OffFailed, Off]


def test_a_vip_that_cannot_be_removed_is_tried_again_with_one_alarm() -> None:
    """G6: every 50 ms; OffFailed at hard - slack; Off when it is gone."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.vip_fault = "device busy"
    rig.deescalate()
    got = rig.wait(1000)
    assert 15 <= names(got).count("RemoveVips") <= 21
    got = rig.wait(2000)
    assert sent(got) == [OffFailed(2, "vip: device busy")]
    assert rig.deadline.phase is ClaimPhase.OFF_FAILED
    assert [a.name for a in only(act.RaiseAlarm, got)] == ["off_failed"]
    rig.vip_fault = ""
    assert sent(rig.wait(60)) == [Off(2)]


def test_hooks_that_survive_are_killed_again() -> None:
    """A process in uninterruptible sleep dies when it wakes up. Teardown waits for that."""
    rig = Rig().start().on()
    rig.silent = {act.KillHooks}
    ticket = only(act.KillHooks, rig.deescalate())[0].ticket
    got = rig.wait(220)
    assert {a.ticket for a in only(act.KillHooks, got)} == {ticket}
    assert rig.deadline.is_on
    assert sent(rig.feed(act.HooksKilled(ticket))) == [Off(2)]


def test_off_is_confirmed_only_when_vip_and_hooks_are_gone() -> None:
    """G5: one of the two is not enough."""
    rig = Rig().start().on()
    rig.vip_fault = "device busy"
    rig.deescalate()
    assert rig.deadline.is_on
    rig.vip_fault = ""
    rig.wait(60)
    assert not rig.deadline.is_on


def test_teardown_begins_at_soft_and_leaves_the_hook_its_time() -> None:
    """I2: soft + deesc + drop + slack <= hard."""
    rig = Rig().start().on()
    rig.silent = {act.StartHook}
    got = rig.wait(SOFT_MS + 5)
    assert only(act.StartHook, got)[0].bound_ns >= 490_000_000


def test_a_lease_expiry_is_attributed_to_scheduling_delays() -> None:
    """The operator then does not search for a network problem."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.pass_to(rig.ms + SOFT_MS + 400)
    got = rig.feed(act.TimerLate(500, 450))
    why = "lease_ended; it woke 500 ms late, 450 ms taken by its hypervisor"
    assert sent(got) == [Off(1, why)]
    assert act.WriteLog("going_off", "lease_ended", (("late_ms", 500), ("stolen_ms", 450))) in got


def test_other_teardown_reasons_are_not_attributed_to_scheduling_delays() -> None:
    """If an interface was deleted, the hypervisor is not the reason."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.feed(act.TimerLate(60, 60))
    assert sent(rig.feed(act.VipsAdded(False, "no such interface"))) == [Off(1, "vip_failed")]


@pytest.mark.parametrize(("self_fence", "is_closed"), [("off", True), ("watchdog", False)])
def test_a_failed_hook_leaves_the_watchdog_armed_only_with_self_fence(self_fence, is_closed):
    backstops = Backstops(policy(watchdog_ns=10_000 * MS, self_fence=self_fence))
    assert bool(only(act.CloseWatchdog, backstops.disarm(is_hook_failed=True))) == is_closed


@pytest.mark.parametrize("how", ["watchdog", "sysrq"])
def test_a_clean_teardown_does_not_reset_a_machine_with_self_fence(how: str) -> None:
    rig = watched(watchdog_ns=T_HW_MS * MS, self_fence=how).on()
    assert {"CloseWatchdog", "Fence"} & {*names(rig.deescalate())} == {"CloseWatchdog"}
