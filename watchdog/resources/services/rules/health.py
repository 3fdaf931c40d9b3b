"""What the client of a Redis or MariaDB server has found out about its ability to serve.

The clients classify error codes and status fields. The values are sent to peers, so they are fixed.
"""

from enum import Enum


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

    SILENT = "silent"
    """A question is unanswered."""
    NOT_LISTENING = "not_listening"
    """Nothing accepts connections at its socket. That does not prove that its process has ended."""

    @property
    def is_busy(self) -> bool:
        """True if the server has turned a client away, which proves that it is alive."""
        return self in (Health.BUSY, Health.LOADING, Health.TOO_MANY_CLIENTS)


class NotServingError(OSError):
    """A request has failed in a way that shows the health of the server."""

    def __init__(self, health: Health, why: str) -> None:
        super().__init__(why)
        self.health = health


def health_of(error: OSError) -> Health:
    if isinstance(error, NotServingError):
        return error.health
    return Health.SILENT if isinstance(error, TimeoutError) else Health.UNKNOWN
