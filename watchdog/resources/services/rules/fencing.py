"""Decides which node must be fenced before PostgreSQL is promoted or a service is started.

A *holder* is a node that may have run a workload in some epoch and has not confirmed that it has
stopped. A coordinator starts nothing until a quorum has stored it as a holder. Any two quorums
intersect, so the coordinator learns of every earlier holder from its quorum, even after restarts.
"""

import hashlib
from collections.abc import Collection, Mapping
from typing import Final

from watchdog.resources.services.rules.payload import ElectionState, StorageHolder

PAUSE_MIN_MS: Final = 1_000
PAUSE_MAX_MS: Final = 30_000
ATTEMPTS_MAX: Final = 3
BAN_MS: Final = 600_000
"""After ATTEMPTS_MAX failures, another coordinator is preferred for this long: it may be able to
reach the fence device."""
BAN_WITH_DATABASE_MS: Final = 30_000
"""Shorter, because with PostgreSQL the node steps down without knowing that another is eligible."""


class Fencing:
    """Tracks the nodes that may still run a workload (holders), and selects the next to fence.

    `me` is this machine as NAME@ADDRESS, `holders` is the stored state, and `everywhere` names the
    services that run on all nodes and therefore never require fencing.
    """

    def __init__(
        self,
        me: str,
        holders: Mapping[str, StorageHolder],
        everywhere: Collection[str],
        *,
        is_enabled: bool,
        has_database: bool,
    ) -> None:
        self._ban_ms = BAN_WITH_DATABASE_MS if has_database else BAN_MS
        self.holders = dict(holders) if is_enabled else {}
        self.stored = 0
        self.target: tuple[str, int] | None = None
        """The machine that must be fenced now, with its epoch."""
        self.waiting = ""
        """Why no service may start; "" if they may."""
        self.failure = ""
        self.banned = ""
        """The fencing failure because of which another coordinator is preferred; "" if there is
        none."""
        self._banned_until_ms = 0
        self._failed: tuple[str, int] | None = None
        self._failures = 0
        self._me = me
        self._everywhere = everywhere
        self._is_enabled = is_enabled
        self._cleared = 0
        self._informed = 0
        self._on_disk: list[tuple[str, int]] = []
        self._retry_ms = 0
        self._pause_ms = PAUSE_MIN_MS
        self.saved(self.holders)

    def saved(self, holders: Mapping[str, StorageHolder]) -> None:
        self.stored = max((holder.epoch for holder in holders.values()), default=0)
        self._on_disk = _unreleased(holders)

    @property
    def payload_prefix(self) -> str:
        """The start of the state that is sent to peers: a digest of the stored fencing records.

        An epoch follows the digest only because peers of version 0.2.0 expect one there.
        """
        epoch = self._informed if self._on_disk == _unreleased(self.holders) else 0
        return f"{self._digest} {epoch} " if self._is_enabled else ""

    def record(self, epoch: int) -> str | None:
        """Return a digest of the fencing records on disk; a quorum must report the same digest.

        Return None if the records are not complete up to `epoch`, and "" if fencing is disabled.
        """
        if not self._is_enabled:
            return ""
        is_complete = self._informed == epoch and self._on_disk == _unreleased(self.holders)
        return self._digest if is_complete else None

    @property
    def _digest(self) -> str:
        return f"holders {hashlib.sha256(repr(self._on_disk).encode()).hexdigest()[:16]}"

    def decide(
        self, election: ElectionState, silent: Collection[str], now: int, *, has_active: bool
    ) -> None:
        """Decide which node to fence next, and whether services must wait.

        `silent` are the reachable nodes that have stopped reporting their services.
        """
        if not self._is_enabled:
            return
        for peer in election.peers:
            for name, holder in peer.payload.holders.items() if peer.payload else ():
                self._merge(name, holder)
        is_idle = not election.epoch and not has_active and election.is_off
        for name, holder in self.holders.items():
            has_stopped = name == self._me and is_idle
            if has_stopped or holder.epoch == election.released:
                self._merge(name, StorageHolder(holder.epoch, is_over=True))
        if self._failed not in _unreleased(self.holders) or now >= self._banned_until_ms:
            self.banned = ""
        self.waiting = ""
        if election.epoch and election.epoch != self._cleared:
            self._merge(self._me, StorageHolder(election.epoch))
            self.waiting = self._start_blocker(election, silent, now)
        if not self.waiting:
            self._cleared, self.target, self.failure = election.epoch, None, ""
            self._retry_ms, self._pause_ms, self._failures = 0, PAUSE_MIN_MS, 0

    def ended(self, failure: str, now: int) -> None:
        """Record the result of the fence agent. `failure` is "" on success."""
        assert self.target is not None, "no node was being fenced"
        (machine, epoch), self.target = self.target, None
        self.failure = failure and f"{_name_of(machine)} could not be fenced: {failure}"
        if failure:
            self._retry_ms = now + self._pause_ms
            self._pause_ms = min(2 * self._pause_ms, PAUSE_MAX_MS)
            self._failed, self._failures = (machine, epoch), self._failures + 1
            if self._failures >= ATTEMPTS_MAX:
                self.banned, self._banned_until_ms = self.failure, now + self._ban_ms
        else:
            self._merge(machine, StorageHolder(epoch, is_over=True))

    def confirm(self, name: str, election: ElectionState) -> str:
        """Accept an operator's statement that node `name` is off. Return an error, or ""."""
        found = [one for one in _unreleased(self.holders) if _name_of(one[0]) == name]
        gone = [one for one in found if not self._is_reachable(one[0], election)]
        for machine, epoch in gone:
            self._merge(machine, StorageHolder(epoch, is_over=True))
        if gone:
            return ""
        if name == _name_of(self._me) or any(peer.name == name for peer in election.peers):
            return f"{name} is reachable, so it is not off; power it off first"
        return f"no service is waiting for {name} to be fenced; see `quorumdog status`"

    def _merge(self, machine: str, holder: StorageHolder) -> None:
        self.holders[machine] = max(holder, self.holders.get(machine, holder))

    def _is_replaced(self, machine: str, election: ElectionState) -> bool:
        """Return True if the NAME in `machine` (NAME@ADDRESS) now has another address."""
        name, _, address = machine.partition("@")
        if name == _name_of(self._me):
            return machine != self._me
        for peer in election.peers:
            if peer.name == name and peer.payload:
                return machine != peer.payload.machine
        return election.servers.get(name, address) != address

    def _is_reachable(self, machine: str, election: ElectionState) -> bool:
        names = {_name_of(self._me), *(peer.name for peer in election.peers)}
        return _name_of(machine) in names and not self._is_replaced(machine, election)

    def _start_blocker(self, election: ElectionState, silent: Collection[str], now: int) -> str:
        payloads = {peer.name: peer.payload for peer in election.peers}
        agreed = {name for name, x in payloads.items() if x and x.stored == election.epoch}
        if self.stored != election.epoch or not election.is_quorum(agreed):
            return "waiting until a quorum has stored that this node runs the services"
        self._informed = election.epoch
        for machine, epoch in _unreleased(self.holders):
            if machine == self._me or epoch > election.epoch:
                continue
            name, _, address = machine.partition("@")
            payload = payloads.get(name)
            is_stuck = payload and (
                payload.is_stuck
                or any(
                    row.state == "stop_failed"
                    for service, row in payload.rows.items()
                    if service not in self._everywhere
                )
            )
            if self._is_reachable(machine, election) and name not in silent and not is_stuck:
                return f"waiting until {name} has stopped its services"
            remedy = f"if you are sure that it is powered off: quorumdog service fenced {name}"
            is_replaced = self._is_replaced(machine, election)
            if is_replaced or election.configured.get(name) != address:
                self.target = None
                why = "was replaced" if is_replaced else "is not in the coordinator's configuration"
                return f"{name} at {address} cannot be fenced, because it {why}; {remedy}"
            if self.target is None and now >= self._retry_ms:
                self.target = (machine, epoch)
            return f"waiting until {name} is fenced, because its stop is unconfirmed; {remedy}"
        return ""


def _name_of(machine: str) -> str:
    return machine.partition("@")[0]


def _unreleased(holders: Mapping[str, StorageHolder]) -> list[tuple[str, int]]:
    return sorted((machine, one.epoch) for machine, one in holders.items() if not one.is_over)
