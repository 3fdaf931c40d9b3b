"""`Deadline`: which packets it accepts, its replies, and that it always wakes up in time."""

import random

import pytest

from tests.support import at
from tests.unit.watchdog.guardian.rig import (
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
from watchdog.guardian.rules.deadline import ASKED_MAX


def test_the_welcome_has_the_last_epoch_and_whether_teardown_is_confirmed() -> None:
    """The node's term is never below this epoch, and it stays LOADING until teardown is done."""
    rig = Rig(ledger=act.LedgerRecord(7, False))
    rig.feed(act.GuardianStarted())
    assert sent(rig.say(NodeUp(INC))) == [Welcome(7, True)]


def test_the_first_packet_and_only_the_first_is_node_up() -> None:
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
    assert len(only(act.KillNode, rig.say(ProbeVip(99, 60)))) == 1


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
