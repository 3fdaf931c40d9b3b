"""The data with which `quorumdog postgresql restart` reaches the keepers of all nodes.

Requests and answers travel as facts (see facts.py). A fact can be seen again after a reconnection,
so a request names the postmaster that it is to stop, and has no effect on a later one.
"""

from typing import Final, TypedDict

TOPIC: Final = "restart"
ABANDONED_S: Final = 5.0
"""A daemon withdraws a request that its command has not repeated for this long."""


class ServerSurvey(TypedDict):
    """What a restart would change. The lists of limits are in the order of `LIMITS`."""

    pid: int
    """The postmaster; 0 if the server does not answer, in which case only `error` is known."""
    is_restarting: bool
    error: str
    """Why the last restart has failed."""
    pending: str
    """Lists the settings that await a restart, other than the limits."""
    has_old_programs: bool
    digest: int
    """Equal on servers whose files agree in the settings that need a restart."""
    extensions: int
    """The same for all settings of extensions; 0 from 0.5.0. Which of them need a restart is known
    only once their library is loaded, and the value must not change with that."""
    awaits_extension: bool
    """A setting of an extension is pending, or the list of preloaded libraries."""
    running: list[int]
    configured: list[int]
    replayed: list[int]
    """The primary's limits according to `pg_control`. A standby cannot start with less."""
    position: int
    """How far a primary has flushed its WAL, or a standby has replayed it."""


class RestartRequest(TypedDict):
    id: int
    round: int
    action: str
    """`survey`, `test` (whether the server would start again) or `restart`."""
    node: str
    """The node that is to answer; "" for all."""
    pid: int


class RestartAnswer(TypedDict):
    id: int
    round: int
    objection: str
    survey: ServerSurvey | None


class RestartFact(TypedDict):
    request: RestartRequest | None
    answer: RestartAnswer | None
