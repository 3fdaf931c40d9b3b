"""What one look at a PostgreSQL server has shown, and the position of its WAL."""

from enum import Enum
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.durability import CommitPolicy

BACKLOG_SMALL: Final = 16 << 20
"""Bytes of WAL that a standby replays in well under a second."""
INHERITED: Final = "default"
"""`ServerState.apply_delay` when the delay is set elsewhere than in postgresql.auto.conf."""
HALF: Final = 32
"""Bits after the slash of a position."""


class ServerRole(Enum):
    """What the server does."""

    PRIMARY = "primary"
    """It takes writes."""
    STANDBY = "standby"
    """It follows another server, or replays its own WAL and takes only reads."""
    STARTING = "starting"
    """Its process lives and answers that it takes no connections yet, or does not answer at all."""
    REFUSING = "refusing"
    """It works, but does not let the keeper in: its connections are used up, or pg_hba.conf."""
    ABSENT = "absent"
    """It has no process."""


class ReplayState(Enum):
    """What the startup process of a standby is doing."""

    IDLE = "idle"
    """It has replayed all complete records, and waits for more WAL."""
    RUNNING = "running"
    BLOCKED = "blocked"
    """It waits for a conflicting query."""
    PAUSED = "paused"
    DELAYED = "delayed"
    """It waits for `recovery_min_apply_delay`."""


class ServerState(NamedTuple):
    """One look at the server."""

    role: ServerRole
    why: str = ""
    """Why it is STARTING, REFUSING or ABSENT; in another role, why it refuses new connections."""
    system: int = 0
    """The system identifier: the same on a primary and its standbys."""
    timeline: int = 0
    position: int = 0
    """Bytes of WAL that are safe on its disk. 0 if it is down, unless `is_shut_down`."""
    is_shut_down: bool = False
    """It is ABSENT, and has written its shutdown checkpoint. Then system, timeline and position are
    those of `pg_control`, and `position` is the end of that checkpoint."""
    is_end_known: bool = True
    """False for a standby that has not reached the end of its WAL since it started. PostgreSQL
    keeps the receive position only in memory, so until then `position` is just a lower bound."""
    backlog: int = 0
    """Bytes up to `position` that it has not replayed."""
    replay: ReplayState = ReplayState.IDLE
    is_streaming: bool = False
    apply_delay: str = ""
    """`recovery_min_apply_delay` or INHERITED; "" if there is no delay."""
    policy: CommitPolicy = CommitPolicy()
    senders: tuple[str, ...] = ()
    """The `application_name` of each client of a primary that can confirm commits now."""

    @property
    def has_caught_up(self) -> bool:
        """True if so little WAL is left to replay that a promotion would be quick."""
        return self.is_end_known and (
            self.backlog <= BACKLOG_SMALL or self.replay is ReplayState.IDLE
        )

    def with_idle_carried_over(self, earlier: "ServerState") -> "ServerState":
        """Return this poll, corrected by the one before.

        A standby whose last record is incomplete reads it again and again, and is rarely seen idle.
        """
        is_unchanged = (self.position, self.backlog) == (earlier.position, earlier.backlog)
        is_rereading = self.replay is ReplayState.RUNNING and earlier.replay is ReplayState.IDLE
        return self._replace(replay=ReplayState.IDLE) if is_unchanged and is_rereading else self

    @property
    def is_known(self) -> bool:
        """True if the server has answered."""
        return self.role in (ServerRole.PRIMARY, ServerRole.STANDBY)


def position_of(text: str) -> int:
    """Return `16/B374D848` as a number of bytes. Raises ValueError."""
    high, slash, low = text.partition("/")
    if not slash:
        raise ValueError(f"no position in the WAL: {text!r}")
    return (int(high, 16) << HALF) + int(low, 16)


def text_of(position: int) -> str:
    """Return a position as PostgreSQL writes it."""
    return f"{position >> HALF:X}/{position & (1 << HALF) - 1:X}"
