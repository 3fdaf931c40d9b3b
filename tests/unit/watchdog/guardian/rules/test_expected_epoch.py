"""The guardian stores the epoch of a planned handover before it is asked to add the VIPs."""

import pytest

from tests.unit.watchdog.guardian.rig import Rig, only, policy, sent
from watchdog.child.packets import STORE_EPOCH, CheckReady, Escalated, ReadyChecked
from watchdog.guardian.rules import actions as act

EPOCH = 5
REQUEST = CheckReady(STORE_EPOCH | EPOCH)


def test_the_reply_waits_until_the_epoch_and_the_pending_hook_are_durable() -> None:
    rig = Rig(policy()).start()
    rig.silent = {act.SaveLedger}
    asked = rig.say(REQUEST)
    assert only(act.SaveLedger, asked) == [act.SaveLedger(act.LedgerRecord(EPOCH, dirty=True))]
    assert sent(asked) == []
    assert sent(rig.feed(act.LedgerSaved(True, ""))) == [ReadyChecked(REQUEST.rid, True, "")]


@pytest.mark.parametrize(("epoch", "writes"), [(EPOCH, 0), (EPOCH + 1, 1), (EPOCH - 1, 1)])
def test_only_the_expected_epoch_is_activated_without_a_write(epoch: int, writes: int) -> None:
    rig = Rig(policy()).start()
    rig.say(REQUEST)
    rig.open()
    escalated = rig.escalate(epoch=epoch)
    assert len(only(act.SaveLedger, escalated)) == writes
    assert Escalated(1) in sent(escalated)


@pytest.mark.parametrize("end", [act.FromNode(CheckReady(STORE_EPOCH)), act.NodeExited(1)])
def test_a_cancelled_handover_leaves_no_hook_for_the_next_guardian(end: act.Input) -> None:
    rig = Rig(policy()).start()
    rig.say(REQUEST)
    assert only(act.SaveLedger, rig.feed(end)) == [act.SaveLedger(act.LedgerRecord(0, False))]


def test_a_guardian_that_holds_the_vips_keeps_its_epoch() -> None:
    rig = Rig(policy()).start().on()
    assert only(act.SaveLedger, rig.say(CheckReady(STORE_EPOCH | 99))) == []
