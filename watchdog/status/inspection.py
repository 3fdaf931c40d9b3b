"""What a node has found by testing things that it needs only at a takeover or a reconnection."""

from enum import StrEnum
from typing import Final, TypedDict

TOPIC: Final = "inspection"


class ProgramUse(StrEnum):
    TAKEOVER = "takeover"
    POLLED = "polled"
    """As TAKEOVER, but a standby's guardian also finds this fault, and sooner sees its repair."""
    OTHER = "other"


class ProgramFault(TypedDict):
    """Why the program of the configuration `option` could not run. `use` is a `ProgramUse`."""

    option: str
    use: str
    error: str
    repair: str


class InspectionFact(TypedDict):
    programs: list[ProgramFault]
    master_error: str
    """Why a notify script failed when this node last became MASTER."""
    closed_peers: list[str]
    """The connected peers to which no new connection can be opened."""
