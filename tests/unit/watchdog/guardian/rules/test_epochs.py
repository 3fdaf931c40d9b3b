"""Which epochs may be claimed, and when they are durable."""

from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.epochs import Epochs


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
