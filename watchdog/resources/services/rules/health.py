"""What the client of a Redis or MariaDB server has found out about its ability to serve.

The clients classify error codes and status fields. The values are sent to peers, so they are fixed.
"""

from enum import Enum, auto
from typing import Final, NamedTuple

CONFIRM_MS: Final = 2_000
"""How long a symptom must last before it is reported, or causes a handover."""


class Health(Enum):
    UNKNOWN = "unknown"
    """The server was not asked, or the question failed for a cause such as a wrong password."""
    SERVING = "serving"
    """For a replica: nothing but its role keeps it from accepting writes."""

    BUSY = "busy"
    """A script or another long command has taken over the server."""
    LOADING = "loading"
    TOO_MANY_CLIENTS = "too_many_clients"

    CANNOT_PERSIST = "cannot_persist"
    """It refuses or holds writes, because its own disk is full, read-only or failing."""

    OUT_OF_MEMORY = "out_of_memory"
    """It has reached its own limit, as would a replica with the same data."""
    AWAITS_REPLICA = "awaits_replica"
    """It refuses or holds writes until a replica is connected, or acknowledges them."""
    DEADLOCKED = "deadlocked"
    """It holds writes for a replica whose connection it cannot admit."""

    SILENT = "silent"
    """A question is unanswered."""
    DISK_HUNG = "disk_hung"
    """A test write beside its data does not complete."""
    NOT_LISTENING = "not_listening"
    """Nothing accepts connections at its socket. That does not prove that its process has ended."""

    @property
    def is_busy(self) -> bool:
        """True if the server has turned a client away, which proves that it is alive."""
        return self in (Health.BUSY, Health.LOADING, Health.TOO_MANY_CLIENTS)

    @property
    def is_hung(self) -> bool:
        return self in (Health.SILENT, Health.DISK_HUNG)

    @property
    def is_symptom(self) -> bool:
        """True if a client of a primary in this state cannot write."""
        return self not in (Health.UNKNOWN, Health.SERVING, Health.NOT_LISTENING)

    @property
    def is_unfit(self) -> bool:
        """True if another server with the same data and the same clients would do better."""
        return self.is_hung or self is Health.CANNOT_PERSIST


class Verdict(Enum):
    """What becomes of a server; see `judgement`. All but the last two are reasons to keep it."""

    NO_SYMPTOM = auto()
    PAUSED = auto()
    MOVE_IS_FUTILE = auto()
    AGENT_DECIDES = auto()
    NO_SUCCESSOR = auto()
    OVERLOADED = auto()
    SHARED_STALL = auto()
    ONLY_COPY = auto()
    COUNTING = auto()
    KILL = auto()


class Vitals(NamedTuple):
    health: Health = Health.UNKNOWN
    verdict: Verdict = Verdict.NO_SYMPTOM
    began_ms: int = 0
    """Since when the server has had symptoms."""
    lasted_ms: int = 0
    """For how long this process has seen them, without its own stalls."""
    counted_ms: int = 0
    """For how long there has been no reason to keep the server."""
    judged_ms: int = 0
    unfit_ms: int = 0
    """The last part of `lasted_ms`, in which it has hung or could not write to its disk."""

    @property
    def is_confirmed(self) -> bool:
        return self.lasted_ms >= CONFIRM_MS

    @property
    def is_unfit(self) -> bool:
        return self.unfit_ms >= CONFIRM_MS


class NotServingError(OSError):
    """A request has failed in a way that shows the health of the server."""

    def __init__(self, health: Health, why: str) -> None:
        super().__init__(why)
        self.health = health


def health_of(error: OSError) -> Health:
    if isinstance(error, NotServingError):
        return error.health
    return Health.SILENT if isinstance(error, TimeoutError) else Health.UNKNOWN
