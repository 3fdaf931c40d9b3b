"""What one keeper knows at one moment, and what follows from that alone."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from watchdog.resources.api import ClusterView
from watchdog.resources.postgresql.rules.durability import CommitPolicy
from watchdog.resources.postgresql.rules.payload import NO_LINE, KeeperPayload
from watchdog.resources.postgresql.rules.record import KeeperRecord, PrimaryRecord, newest
from watchdog.resources.postgresql.rules.recovery_policy import is_fork
from watchdog.resources.postgresql.rules.server import ServerRole, ServerState


class KeeperView(NamedTuple):
    """The local server, the stored record, the election, and the notes of reachable keepers."""

    node: str
    server: ServerState = ServerState(ServerRole.STARTING)
    """The last conclusive poll."""
    memory: KeeperRecord = KeeperRecord()
    council: ClusterView = ClusterView()
    notes: Mapping[str, KeeperPayload] = MappingProxyType({})
    now_ms: int = 0
    reached: int = 0
    """The highest known WAL position of the last primary."""

    @property
    def last_line(self) -> PrimaryRecord | None:
        """The newest one that any reachable keeper has stored."""
        return newest(self.memory.line, *(note.line for note in self.notes.values()))

    @property
    def coordinator_note(self) -> KeeperPayload | None:
        """None if there is no coordinator, or this node is the coordinator."""
        return self.notes.get(self.council.coordinator or "")

    @property
    def policy(self) -> CommitPolicy:
        """The last primary's settings, or else the local copy of them."""
        return self.memory.policy or self.server.policy

    @property
    def is_fork(self) -> bool:
        """True if the local server is on a timeline of its own that no keeper has stored."""
        line, own = self.last_line, (self.node, self.server.timeline)
        is_claimed = line is not None and (line.node, line.timeline) == own
        return is_fork(self.server, self.memory) and not is_claimed

    @property
    def is_led(self) -> bool:
        """True if a quorum has stored the last line, and its primary accepts writes."""
        line = self.memory.line
        note = None if line is None else self.notes.get(line.node)
        if line is None or note is None or not (note.is_manual or note.has_primary(line)):
            return False
        if note.is_confirmed and note.line == line:
            return True
        agreeing = {node for node, note in self.notes.items() if note.line == line}
        return self.council.has_quorum({self.node, *agreeing}, self.node)

    @property
    def hears_quorum(self) -> bool:
        """True if a quorum of keepers is running. Fewer need not know the last line."""
        running = (other.node for other in self.council.others if other.note.startswith(NO_LINE))
        return self.council.has_quorum({self.node, *running}, self.node)

    def has_primary(self, line: PrimaryRecord) -> bool:
        """True if the primary of `line` is on another node, is reachable and accepts writes."""
        note = self.notes.get(line.node)
        return note is not None and note.has_primary(line)

    def is_standby_on(self, line: PrimaryRecord) -> bool:
        """True if the local server is a standby on the timeline of `line`."""
        server = self.server
        is_same_timeline = (server.system, server.timeline) == (line.system, line.timeline)
        return server.role is ServerRole.STANDBY and is_same_timeline and not self.is_fork
