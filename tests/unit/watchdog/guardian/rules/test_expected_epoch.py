"""The guardian stores the epoch of a planned handover before it is asked to add the VIPs."""

import pytest

from tests.unit.watchdog.guardian.rig import VIP_ONLY, Rig, only, policy, sent
from watchdog.child.packets import STORE_EPOCH, CheckReady, Escalated, ReadyChecked
from watchdog.guardian.rules import actions as act

EPOCH = 5
REQUEST = CheckReady(STORE_EPOCH | EPOCH)
TENTATIVE = act.LedgerRecord(EPOCH, dirty=False, is_tentative=True)


def test_the_reply_waits_until_the_epoch_is_durable() -> None:
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.silent = {act.SaveLedger}
    asked = rig.say(REQUEST)
    assert only(act.SaveLedger, asked) == [act.SaveLedger(TENTATIVE)]
    assert sent(asked) == []
    assert sent(rig.feed(act.LedgerSaved(True, ""))) == [ReadyChecked(REQUEST.rid, True, "")]


def test_the_reply_is_sent_once_and_does_not_flood_the_node_process() -> None:
    rig = Rig(policy(**VIP_ONLY)).start()
    assert sent(rig.say(REQUEST)) == [ReadyChecked(REQUEST.rid, True, "")]
    assert sent(rig.feed(act.TimerFired())) == []


@pytest.mark.parametrize(("epoch", "writes"), [(EPOCH, 0), (EPOCH + 1, 1), (EPOCH - 1, 1)])
def test_only_the_expected_epoch_is_activated_without_a_write(epoch: int, writes: int) -> None:
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.say(REQUEST)
    rig.open()
    escalated = rig.escalate(epoch=epoch)
    added_at = escalated.index(only(act.AddVips, escalated)[0])
    assert len(only(act.SaveLedger, escalated[:added_at])) == writes
    assert Escalated(1) in sent(escalated)
    assert only(act.SaveLedger, escalated) == [act.SaveLedger(act.LedgerRecord(epoch, False))]
    assert rig.deadline.epoch_for_hooks == epoch


@pytest.mark.parametrize("end", [act.FromNode(CheckReady(STORE_EPOCH)), act.NodeExited(1)])
def test_a_cancelled_handover_leaves_no_epoch_for_the_next_guardian(end: act.Input) -> None:
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.say(REQUEST)
    assert only(act.SaveLedger, rig.feed(end)) == [act.SaveLedger(act.LedgerRecord(0, False))]


def test_a_guardian_that_holds_the_vips_keeps_its_epoch() -> None:
    rig = Rig(policy(**VIP_ONLY)).start().on()
    assert only(act.SaveLedger, rig.say(CheckReady(STORE_EPOCH | 99))) == []


def test_no_epoch_is_stored_in_advance_if_a_de_escalation_hook_would_need_it() -> None:
    asked = Rig(policy()).start().say(REQUEST)
    assert only(act.SaveLedger, asked) == []
    assert sent(asked) == [ReadyChecked(REQUEST.rid, True, "")]


def test_the_next_guardian_refuses_a_tentative_epoch_but_passes_it_to_no_hook() -> None:
    """The hook was configured after the crash, and the damaged ledger makes it run."""
    rig = Rig(policy(), TENTATIVE._replace(dirty=True)).start()
    assert [hook.epoch for hook in only(act.StartHook, rig.seen)] == [0]
    assert only(act.SaveLedger, rig.seen) == [act.SaveLedger(TENTATIVE)]
    assert rig.deadline.epoch_for_hooks == 0
    rig.open()
    assert Escalated(1) not in sent(rig.escalate(epoch=EPOCH))
