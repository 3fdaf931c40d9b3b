"""What can happen to one service on this node: the inputs of `lifecycle.step`."""

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple

from watchdog.observation import Unknown
from watchdog.plan.services import ServicePlan
from watchdog.resources.services.rules.drbd_state import DrbdState
from watchdog.resources.services.rules.durability import UnsafeSetting
from watchdog.resources.services.rules.health import Vitals
from watchdog.resources.services.rules.state import (
    AgentJob,
    AgentVerdict,
    DataStamp,
    OutsideRestart,
    PeerDisks,
    ServerReading,
    State,
)


class Signal(Enum):
    LEASE_ENDED = auto()
    PAUSE_ENDED = auto()
    JOB_CANCELLED = auto()
    MONITOR_DUE = auto()
    SOURCE_LOST = auto()
    """The replica must be pointed at a primary again."""
    ADOPTION_ENDED = auto()
    RESTART_ORDERED = auto()
    RESET_ORDERED = auto()
    RETRY_NEEDED = auto()
    FAILURE_RESTORED = auto()
    """The state file remembers a failure from before this process started."""
    PROVED_RELIABLE = auto()


class JobEnded(NamedTuple):
    state: State
    why: str
    now: int
    is_paused: bool = False
    failed_action: str = ""


class Died(NamedTuple):
    why: str
    now: int
    is_paused: bool = False
    failed_action: str = ""


class Explained(NamedTuple):
    why: str
    failed_action: str = ""


class ProbeRequested(NamedTuple):
    token: str


class Reloaded(NamedTuple):
    plan: ServicePlan
    is_outgoing: bool = False


class PartnersFound(NamedTuple):
    names: Sequence[str]


class OutputCounted(NamedTuple):
    bytes_written: int | None
    now: int


class ServerIdentified(NamedTuple):
    is_measured: bool


class SettingsRead(NamedTuple):
    unsafe: Sequence[UnsafeSetting]


class StopLimited(NamedTuple):
    kill_after_ms: int | None


Observation = (
    ServerReading
    | Vitals
    | DataStamp
    | Unknown
    | AgentVerdict
    | OutsideRestart
    | PeerDisks
    | DrbdState
    | Explained
    | ProbeRequested
    | PartnersFound
    | ServerIdentified
    | SettingsRead
    | StopLimited
)
"""These are only noted, and never change the phase. `Unknown` is a stamp that was not read."""
Event = AgentJob | JobEnded | Died | Reloaded | OutputCounted | Signal | Observation
"""An `AgentJob` begins that job."""
