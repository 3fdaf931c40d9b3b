"""Which epoch a tenure may claim, and what the guardian's ledger on disk says.

Nothing goes on before its epoch is durable. So a later guardian on this machine refuses older
tenures. At most one save is in progress. After a failed save nothing counts as durable. Pure; part
of `holding`.
"""

from watchdog.guardian.rules import actions as act


class Epochs:
    """The last claimed epoch, and the ledger that has to say so."""

    def __init__(self, ledger: act.LedgerRecord) -> None:
        self.last = ledger.last_epoch
        self.last_no: int | None = None
        """Number of the tenure that has claimed it; None: a tenure of an earlier node process."""
        self.is_dirty = ledger.dirty
        """A de-escalation hook still has to run."""
        self.server = ledger.server
        """The database server that must be ended before this machine is off; empty: none."""
        self.has_services = ledger.has_services
        """True if services must be killed before this machine is off."""
        self.durable: act.LedgerRecord | None = ledger
        """What the disk has; None after a failed save."""
        self.saving: act.LedgerRecord | None = None

    def fault(self, epoch: int, no: int) -> str:
        """Why the tenure numbered `no` may not claim `epoch`; empty if it may."""
        if epoch < self.last:
            return f"epoch {epoch} is below the last one, {self.last}"
        if epoch == self.last and no != self.last_no:
            return f"epoch {epoch} belongs to another tenure"
        return ""

    def claim(self, epoch: int, no: int, *, owes_hook: bool) -> None:
        """The tenure numbered `no` claims `epoch`."""
        self.last, self.last_no = epoch, no
        self.is_dirty = self.is_dirty or owes_hook

    @property
    def _wanted(self) -> act.LedgerRecord:
        return act.LedgerRecord(self.last, self.is_dirty, self.server, self.has_services)

    @property
    def is_durable(self) -> bool:
        """True if the disk has the current state, and no save is in progress."""
        return self.saving is None and self.durable == self._wanted

    def save(self) -> list[act.Action]:
        """Save the ledger, unless it is durable or a save is in progress."""
        if self.saving is not None or self.durable == self._wanted:
            return []
        self.saving = self._wanted
        return [act.SaveLedger(self._wanted)]

    def saved(self, *, ok: bool) -> list[act.Action]:
        """The save has ended. If the state has changed since, the next save follows."""
        assert self.saving, "a save that was not requested"
        self.durable, self.saving = (self.saving if ok else None), None
        return self.save() if ok else []
