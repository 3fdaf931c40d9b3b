"""MariaDB whose wait for a replica the runner turns off and on: `synchronous_fallback`."""

from typing import Any, Final

from tests.simulation.services.data import Write
from tests.simulation.services.mariadb import SemiSyncMariadb, gtid_of
from tests.simulation.services.server import SILENCE_NS, Process
from watchdog.resources.services import semi_sync

OUTDATED: Final = "a commit that no replica has confirmed is never lost"


class FallbackMariadb(SemiSyncMariadb):
    """Also checks `OUTDATED`, for which not even the last moment before a failure is excused."""

    needed_to_commit = 1

    def __init__(self, machine: Any, checker: Any) -> None:
        super().__init__(machine, checker)
        self.is_synchronous = True
        self.unconfirmed: set[Write] = set()
        """The commits that have returned without a replica."""
        self._ever_received: set[Write] = set()
        self._confirmed = 0
        self._links: dict[FallbackMariadb, Process] = {}

    def start(self) -> None:
        self.is_synchronous, self._links = True, {}
        super().start()

    def promote(self) -> None:
        others = [x.server for x in self.machine.context.machines if x is not self.machine]
        for write in () if self in self.checker._forced else self.checker.lacking(self):
            is_kept = any(write in x.unconfirmed and write.is_in(x.data.written) for x in others)
            if is_kept and write not in self._ever_received:
                self.checker._fail(OUTDATED, f"{self.name} lacks write {write.number}")
        super().promote()

    def respond_to(self, statements: str) -> dict[str, str]:
        if "AS has_lock" not in statements:
            return super().respond_to(statements)
        if statements.startswith(semi_sync.TURN_OFF.splitlines()[0]):
            self.is_synchronous = False
            self.trace("commits do not wait")
            self._release()
        elif statements.startswith(semi_sync.TURN_ON.splitlines()[0]):
            self.is_synchronous = True
            self.trace("commits wait")
        return {
            "has_lock": "1",
            "is_strict": "1",
            "status": "ON" if self.is_synchronous else "OFF",
            "clients": str(sum(self._is_open(*link) for link in self._links.items())),
            "wait_sessions": str(len(self._waiting)),
            "yes_tx": str(self._confirmed),
            "written": gtid_of(self.data.written),
        }

    def _is_open(self, replica: "FallbackMariadb", run: Process) -> bool:
        if self.machine.reaches(replica.machine):
            return replica.replicates_from(self)
        return self.heap.now - run.heard_ns < SILENCE_NS

    def _commit(self) -> None:
        super()._commit()
        if not self.is_synchronous:
            self._release()

    def _release(self) -> None:
        for write in self._waiting:
            self.checker.on_acknowledged(write)
        self.unconfirmed.update(self._waiting)
        self._waiting = ()

    def _receive(self, source: "FallbackMariadb") -> None:
        waiting, count = len(source._waiting), len(self.process.received)
        super()._receive(source)
        source._confirmed += waiting - len(source._waiting)
        source._links[self] = self.process
        self._ever_received.update(self.process.received[count:])
