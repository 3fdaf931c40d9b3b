"""The facts about one promotable service: `survey` gathers them, and `decision` judges them."""

from collections.abc import Collection, Mapping
from enum import Enum, auto
from typing import NamedTuple

from watchdog.resources.services.rules.blockers import Blocker
from watchdog.resources.services.rules.comparison import Engine, Order, engine_of
from watchdog.resources.services.rules.payload import (
    DataRank,
    ServiceRecord,
)
from watchdog.resources.services.rules.rank import (
    Instance,
    LocalData,
)
from watchdog.resources.services.rules.record import Certainty
from watchdog.resources.services.rules.state import (
    ServiceState,
)


class Doubt(Enum):
    """Why the record admits no instance, or fewer than it lists; see `admission`."""

    NO_MATCH = auto()
    SNAPSHOT = auto()
    UNKNOWN_SAVING = auto()
    GAP = auto()


class Occupied(NamedTuple):
    """The service is promoted, or being promoted, on `node`."""

    node: str
    scores: Mapping[str, int | None]


class Vacant(NamedTuple):
    """There is no primary."""

    scores: Mapping[str, int | None] = {}
    """The promotion scores that the agent has not changed since there was one."""
    was_demoted: bool = False


class PromotionChoice(NamedTuple):
    me: str
    service: ServiceState
    data: LocalData
    seat: Occupied | Vacant = Vacant()
    age_ms: int = 0
    """The time since the promoted node last changed. It restarts from 0 while this node has no
    quorum, or an operator has stopped the service."""
    source_position: Mapping[str, int] = {}
    """The last known position of the peer from which this instance has replicated."""
    source_history: Mapping[str, int] = {}
    """What that peer had applied. With MariaDB, only this has the GTIDs of earlier primaries."""
    compares_positions: bool = False
    """The agent derives its promotion scores from replication positions, as MariaDB's does."""
    unranked_starts: Mapping[str, int] = {}
    """For each peer of version 0.2.0: its start count when it last ran beside a primary."""
    removed: Mapping[str, int] = {}
    """The former MariaDB servers, and for how long a primary has served without a link to them."""
    # derived anew in each step
    is_disabled: bool = False
    has_quorum: bool = False
    ignores_scores: bool = False
    """A reachable instance has a built-in agent, which sets none. Only a negative one counts."""
    is_held: bool = False
    """The instance may have writes from a split brain, and stays stopped for an operator."""
    instances: Mapping[str, Instance] = {}
    absent: Mapping[str, int] = {}
    """For how long each member that does not report has been waited for."""
    unread: Collection[str] = ()
    """The other data nodes that are silent, lack this service, or cannot query its server."""
    unranked: Collection[str] = ()
    """The peers of version 0.2.0."""
    unseen: str = ""
    """The unreachable peer of a two-node cluster, if it may have newer data than this node."""
    record: ServiceRecord = ServiceRecord()
    certainty: Certainty = Certainty.UNKNOWN
    doubt: Doubt | None = Doubt.NO_MATCH
    admitted: Collection[str] = ()
    complete: Collection[str] = ()
    """The admitted nodes that match the record, which an operator's choice need not."""

    @property
    def name(self) -> str:
        return self.service.plan.name

    @property
    def rank(self) -> DataRank:
        return self.data.rank

    @property
    def promoted(self) -> str:
        return self.seat.node if isinstance(self.seat, Occupied) else ""

    @property
    def was_demoted(self) -> bool:
        return isinstance(self.seat, Vacant) and self.seat.was_demoted

    @property
    def absent_holders(self) -> list[str]:
        return [node for node in self.absent if self.record.may_list(node)]

    @property
    def knows_newest_record(self) -> bool:
        is_known = self.certainty is not Certainty.UNKNOWN and not self.unseen
        return is_known or not (self.absent and self.rank.newest)

    @property
    def is_sole_holder(self) -> bool:
        """True if the record proves that no other node has the current data."""
        record = self.record
        has_others = record.replicas or record.is_inferred or record.is_shortened
        is_alone = record.primary == self.me and not has_others
        return is_alone and self.certainty is Certainty.CERTAIN and self.me in self.admitted

    @property
    def expects_scores(self) -> bool:
        return self.rank.has_scores and not self.ignores_scores

    @property
    def score_wait(self) -> Blocker | None:
        """Why the agent's scores are not final yet."""
        return None if self.ignores_scores else self.service.agent.score_wait

    @property
    def engine(self) -> Engine:
        return engine_of(self.service, ignores_scores=self.ignores_scores)

    def compare(self, node: str, other: str) -> Order:
        return self.engine.compare(self.instances[node], self.instances[other])
