"""The safety guarantees of docs/reference/postgresql.md, checked against acknowledged commits.

Clients write to every server that lets them, with or without the VIP.
"""

from typing import Any, Final

from tests.simulation.context import Violation
from tests.simulation.postgresql.server import WRITE_MAX, PostgresServer
from tests.simulation.postgresql.wal import Timeline
from watchdog.core.messages import Release
from watchdog.timing.instant import SECOND

ONE_WRITER: Final = "never two servers accept writes"
SYNCHRONOUS_COMMITS: Final = "no synchronous commit is lost"
SWITCHOVER: Final = "a switchover loses nothing"
HONEST_LOSS: Final = "a reported loss of 0 is true"
BOUNDED_LOSS: Final = "an automatic failover of a pair loses about lag_max_mib at most"
RESTORE_KEPT: Final = "restored data is discarded only by an operator"
WRITTEN_PER_S: Final = 13 * WRITE_MAX


class CommitChecker:
    """Commits are acknowledged in WAL order, so the last one of each timeline stands for all."""

    def __init__(self, *, is_synchronous: bool) -> None:
        self.is_synchronous = is_synchronous
        self._acknowledged: dict[Timeline, int] = {}
        """Without the asynchronous commits that a completed failover has lost."""
        self._handover: tuple[str, dict[Timeline, int]] | None = None
        """The successor of a switchover in progress, and what it must have."""
        self._handover_epoch = 0
        self.has_unseen_change = False
        """Commits have stopped waiting for a standby, and no poll could see that."""
        self.lag_max: int | None = None
        self.unnoticed_s = 25
        """For how long the primary's writes may go unnoticed, as when its keeper hangs."""
        self._accepted: set[str] = set()
        """The nodes on which an operator has accepted the loss, and that have not served since."""
        self.last_commit_ns = -1
        """When a commit was last acknowledged through the VIP."""

    def on_writable(self, server: PostgresServer) -> None:
        """`server` accepts writes now."""
        if server.machine.is_serving:
            server.data.is_protected = False
        if _is_manual(server) or server.machine.is_stale:
            return
        for machine in server.machine.context.machines:
            if machine.is_stale:
                continue
            other = machine.postgres
            if other is not server and other.accepts_writes and not _is_manual(other):
                raise Violation(ONE_WRITER, f"{_origin(server)} and {_origin(other)}")
        if not server.machine.is_serving:
            return
        if server.name in self._accepted:
            self._accepted.remove(server.name)
            self._handover = None
        elif self.is_synchronous:
            self._require(SYNCHRONOUS_COMMITS, server, self._acknowledged)
        elif self.lag_max is not None:
            allowed = self.lag_max + self.unnoticed_s * WRITTEN_PER_S
            ends = {one: end - allowed for one, end in self._acknowledged.items()}
            required = {one: end for one, end in ends.items() if end > one.begin}
            self._require(BOUNDED_LOSS, server, required)
        self._check_handover(server)
        self._handover = None
        history = server.instance.target
        kept = self._acknowledged.items()
        self._acknowledged = {one: end for one, end in kept if history.includes(one, end)}

    def on_acknowledged(self, server: PostgresServer, timeline: Timeline, end: int) -> None:
        """COMMIT has returned for everything up to `end`."""
        if not server.data.is_protected and end > self._acknowledged.get(timeline, 0):
            self._acknowledged[timeline] = end
            if server.machine.is_serving:
                self.last_commit_ns = server.machine.context.heap.now

    def bytes_lacking(self, server: PostgresServer) -> int:
        """How much of the acknowledged WAL `server` does not have."""
        ends, written = self._acknowledged.items(), server.data.written
        return sum(max(0, end - written.get(one, one.begin)) for one, end in ends)

    def on_release(self, _: Any, __: str, release: Release) -> None:
        """A coordinator has stepped down."""
        if release.prepared > self._handover_epoch and release.successor:
            self._handover_epoch = release.prepared
            self._handover = (release.successor, dict(self._acknowledged))

    def on_loss_accepted(self, server: PostgresServer) -> None:
        self._accepted.add(server.name)

    def on_no_loss_reported(self, server: PostgresServer) -> None:
        """The keeper has logged a promotion with `lost=0`."""
        if server.accepts_writes:
            self._check_handover(server)
            checker = SYNCHRONOUS_COMMITS if self.is_synchronous else HONEST_LOSS
            self._require(checker, server, self._acknowledged)

    def on_synchronous_commits_kept(self, server: PostgresServer) -> None:
        """The keeper has logged a promotion with `synchronous=true`."""
        if not self.has_unseen_change:
            self.on_no_loss_reported(server)

    def _check_handover(self, server: PostgresServer) -> None:
        if self._handover is not None and self._handover[0] == server.name:
            self._require(SWITCHOVER, server, self._handover[1])

    def _require(self, checker: str, server: PostgresServer, commits: dict[Timeline, int]) -> None:
        for timeline, end in commits.items():
            if not server.instance.target.includes(timeline, end):
                machines = [one for one in server.machine.context.machines if one.has_server]
                states = "; ".join(f"{one.name}: {one.postgres.describe()}" for one in machines)
                raise Violation(checker, f"{server.name} lacks {timeline.number}:{end:x}. {states}")


def _is_manual(server: PostgresServer) -> bool:
    """Whether an operator has started it on restored data, which quorumdog cannot prevent."""
    return server.data.is_protected and server.instance.is_started_by_hand


def _origin(server: PostgresServer) -> str:
    requested_ns = server.instance.promotion_requested_ns
    if requested_ns is None:
        return f"{server.name} (started as a primary)"
    ago_s = (server.machine.context.heap.now - requested_ns) / SECOND
    return f"{server.name} (asked to promote {ago_s:.1f} s ago)"
