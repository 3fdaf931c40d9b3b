"""What a node with `[lifecheck] method = "external"` tells its peers about its monitors."""

from typing import Final, TypedDict

TOPIC: Final = "monitors"


class MonitorsFact(TypedDict):
    unwatched: list[str] | None
    """The members that no monitor on this node tests; None if there is no monitor."""
    had_monitor: bool
    """True if a monitor has ever been seen on this node."""
