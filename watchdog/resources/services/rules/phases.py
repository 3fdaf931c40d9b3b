"""The phases of one service on this node, each with the data that exists only in it.

`status` is the name that peers and operators see. `state` is what the agent has last reported.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Unprobed:
    """Waits for a first monitor. The service may be in any state."""

    status = state = "unknown"


@dataclass(frozen=True)
class Stopped:
    """Checks now and then that nobody else has started the service."""

    status = state = "stopped"
    probe_ms: int = 0
    found_ms: int | None = None
    """When a unit that a reload has added was found running. Its start will adopt it."""


@dataclass(frozen=True)
class Starting:
    """Runs the agent's `start`."""

    status, state = "starting", "stopped"


@dataclass(frozen=True)
class Running:
    """Monitors the service, and points a replica at the promoted instance."""

    status = state = "running"
    followed: str = ""
    repeat_ms: int = 0
    """When a failed `follow` job may be repeated."""


@dataclass(frozen=True)
class Promoting:
    """Runs the agent's `promote`."""

    status, state = "promoting", "running"


@dataclass(frozen=True)
class Promoted:
    """Monitors the primary."""

    status = state = "promoted"


@dataclass(frozen=True)
class Demoting:
    """Runs the agent's `demote`."""

    status, state = "demoting", "promoted"


@dataclass(frozen=True)
class Stopping:
    """Runs the agent's `stop`, and kills what is left."""

    status = "stopping"
    state: str


@dataclass(frozen=True)
class Failed:
    """Counts the service as active, until it is its turn to be stopped."""

    status = state = "failed"


@dataclass(frozen=True)
class Unmanaged:
    """Leaves a service that has failed during a pause to the administrator."""

    status = state = "failed"


@dataclass(frozen=True)
class StopFailed:
    """Repeats the stop. The service may still be active."""

    status = state = "stop_failed"
    repeat_ms: int = 0


Changing = Starting | Promoting | Demoting | Stopping
Phase = Unprobed | Stopped | Running | Promoted | Changing | Failed | Unmanaged | StopFailed
