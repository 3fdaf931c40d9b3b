"""Tracks the last leadership epoch, and keeps the guardian's state file in step with it.

Nothing is activated before its epoch is on disk, so a later guardian on this host refuses older
epochs. At most one write is in progress. After a failed write, nothing counts as durable.
"""

from watchdog.guardian.rules import actions as act


class Epochs:
    def __init__(self, ledger: act.LedgerRecord) -> None:
        self.last = ledger.last_epoch
        self.for_hooks = 0 if ledger.is_tentative else ledger.last_epoch
        """The last epoch that this node is known to have won; 0 if none. No other is a safe fencing
        token: it may be above the epoch of the current coordinator."""
        self._is_tentative = ledger.is_tentative
        """True while the record of the last epoch keeps the mark of a write before the election."""
        self.last_no: int | None = None
        """The leadership period that used the last epoch; None if an earlier node process did."""
        self.is_dirty = ledger.dirty
        """True if the de-escalation hook still has to run."""
        self.server = ledger.server
        """The PostgreSQL server that must be killed when the lease ends; empty if none."""
        self.has_services = ledger.has_services
        self._expected = 0
        """The epoch of an announced claim, which is stored before the claim arrives; 0 if none."""
        self.durable: act.LedgerRecord | None = ledger
        """The record that is on disk; None after a failed write."""
        self.saving: act.LedgerRecord | None = None

    def problem(self, epoch: int, no: int) -> str:
        """Return why leadership period `no` may not acquire the VIPs in `epoch`, or ""."""
        if epoch < self.last:
            return f"epoch {epoch} is below the last one, {self.last}"
        if epoch == self.last and no != self.last_no:
            return f"epoch {epoch} belongs to another tenure"
        return ""

    def claim(self, epoch: int, no: int, *, owes_hook: bool) -> None:
        if epoch > self.last:  # removing the mark now would cost another write
            self._is_tentative = epoch == self._expected
        self._is_tentative &= not owes_hook
        self.last, self.last_no, self.for_hooks = epoch, no, epoch
        self.is_dirty = self.is_dirty or owes_hook
        self.expect(0)

    def confirm(self) -> list[act.Action]:
        """Record on disk that the last epoch is in use, if it was stored before its election."""
        was_tentative, self._is_tentative = self._is_tentative, False
        return self.save() if was_tentative else []

    def expect(self, epoch: int) -> None:
        """Have `epoch` written to disk before the VIPs are requested in it; 0 cancels that.

        Only the next guardian uses the record: it refuses `epoch`, but passes it to no hook.
        """
        self._expected = epoch

    @property
    def is_expecting(self) -> bool:
        return self._expected > 0

    @property
    def _wanted(self) -> act.LedgerRecord:
        epoch = max(self.last, self._expected)
        is_tentative = self._is_tentative or epoch > self.last
        return act.LedgerRecord(epoch, self.is_dirty, self.server, self.has_services, is_tentative)

    @property
    def is_durable(self) -> bool:
        return self.saving is None and self.durable == self._wanted

    def save(self) -> list[act.Action]:
        """Return an action that writes the state file, unless it is current or being written."""
        if self.saving is not None or self.durable == self._wanted:
            return []
        self.saving = self._wanted
        return [act.SaveLedger(self._wanted)]

    def saved(self, *, ok: bool) -> list[act.Action]:
        assert self.saving, "a save that was not requested"
        self.durable, self.saving = (self.saving if ok else None), None
        return self.save() if ok else []
