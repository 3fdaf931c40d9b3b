"""A snapshot of everything that one PostgreSQL manager knows, with the facts derived from it."""

from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import NamedTuple

from watchdog.child.resource_api import ClusterView
from watchdog.resources.postgresql.rules.durability import CommitPolicy
from watchdog.resources.postgresql.rules.pair_note import PairNote
from watchdog.resources.postgresql.rules.payload import NO_RECORD, KeeperPayload, is_blank
from watchdog.resources.postgresql.rules.record import KeeperRecord, PrimaryRecord, is_same, newest
from watchdog.resources.postgresql.rules.recovery_policy import is_fork
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState


class KeeperView(NamedTuple):
    node: str
    server: ServerState = ServerState(ServerRole.STARTING)
    """The last conclusive poll."""
    stored: KeeperRecord = KeeperRecord()
    cluster: ClusterView = ClusterView()
    payloads: Mapping[str, KeeperPayload] = MappingProxyType({})
    now_ms: int = 0
    reached: int = 0
    """The highest known WAL position of the last primary."""

    @property
    def last_record(self) -> PrimaryRecord | None:
        """The latest primary that this node or any reachable peer has recorded."""
        return newest(self.stored.line, *(payload.line for payload in self.payloads.values()))

    @property
    def coordinator_payload(self) -> KeeperPayload | None:
        """The PostgreSQL state that the coordinator has sent; None if no peer is coordinator."""
        return self.payloads.get(self.cluster.coordinator or "")

    @property
    def peer_note(self) -> PairNote | None:
        """What the other node of a pair has sent, if it has stored the same primary."""
        record = self.stored.line
        notes = (one.pair for one in self.payloads.values() if is_same(one.line, record))
        return next(filter(None, notes), None)

    @property
    def policy(self) -> CommitPolicy:
        """The last primary's synchronous replication settings, or else the local server's."""
        return self.stored.policy or self.server.policy

    @property
    def is_fork(self) -> bool:
        """True if the server's timeline is unconfirmed, and not in the latest primary record."""
        record, own = self.last_record, (self.node, self.server.timeline)
        is_claimed = record is not None and (record.node, record.timeline) == own
        return self.is_superseded or (is_fork(self.server, self.stored) and not is_claimed)

    @property
    def declared_in(self) -> int:
        """The last epoch in which an operator is known to have declared a primary; or 0."""
        return max([self.stored.declared_in, *(one.declared_in for one in self.payloads.values())])

    @property
    def is_superseded(self) -> bool:
        """True if the local data predates a declared primary, so its timeline ID means nothing."""
        return 0 < max(self.stored.member_in, self.stored.promoted_in) < self.declared_in

    @property
    def is_stopped(self) -> bool:
        """True if any reachable node remembers that the last primary was stopped on purpose."""
        record = self.last_record
        records: list[KeeperRecord | KeeperPayload] = [self.stored, *self.payloads.values()]
        return any(one.is_stopped and one.line == record for one in records)

    @property
    def is_led(self) -> bool:
        """True if a quorum has confirmed a peer's server as primary, and it accepts writes."""
        record = self.stored.line
        if record is None or (payload := self.payloads.get(record.node)) is None:
            return False
        if not (payload.is_manual or payload.has_primary(record)):
            return False
        if payload.is_confirmed and payload.line == record:
            return True
        agreeing = {node for node, payload in self.payloads.items() if payload.line == record}
        return self.cluster.has_quorum({self.node, *agreeing}, self.node)

    @property
    def hears_quorum(self) -> bool:
        """True if the reachable PostgreSQL managers, including this one, form a quorum.

        With fewer, it is possible that none of them knows the last primary.
        """
        running = (other.node for other in self.cluster.others if other.note.startswith(NO_RECORD))
        return self.cluster.has_quorum({self.node, *running}, self.node)

    def is_new_cluster(self, servers: Iterable[str]) -> bool:
        """Return True if a quorum that includes all `servers` has never recorded a primary.

        A later timeline shows a promotion without a record, such as one by an operator.
        """
        own = self.server.extent.timeline
        blank = {self.node, *(one.node for one in self.cluster.others if is_blank(one.note, own))}
        return self.last_record is None and self.hears_quorum and blank.issuperset(servers)

    def has_primary(self, record: PrimaryRecord) -> bool:
        """Return True if the primary of `record` is remote, reachable and accepts writes."""
        payload = self.payloads.get(record.node)
        return payload is not None and payload.has_primary(record)

    def is_standby_on(self, record: PrimaryRecord) -> bool:
        """Return True if the local server is a standby on the timeline of `record`."""
        server = self.server
        is_same_timeline = (server.system, server.timeline) == (record.system, record.timeline)
        return server.role is ServerRole.STANDBY and is_same_timeline and not self.is_fork
