"""The state that all parts of one simulation share: time, network, checkers and counters.

Checkers register in `ProcessWatcher` for the kinds of messages and events that they need. A process
calls them just before it sends or does something of that kind.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final, Protocol

from tests.simulation.clocks import ClockPair
from tests.simulation.disk import Disk
from tests.simulation.heap import Heap
from tests.simulation.network import Network, Process
from watchdog.core.messages import Message

Callback = Callable[..., None]


class Violation(Exception):  # noqa: N818 - it is a verdict, not an error of the simulator
    """A checker has found a bug."""

    def __init__(self, checker: str, text: str) -> None:
        super().__init__(f"{checker}: {text}")
        self.checker = checker
        self.text = text


class CheckerHooks:
    """The callbacks that checkers have registered, by message or event class."""

    def __init__(self) -> None:
        self.sent: dict[type, list[Callback]] = {}
        """(process, peer, message), before it is sent."""
        self.handled: dict[type, list[Callback]] = {}
        """(process, event), just before the node's step."""
        self.saved: list[Callback] = []
        """(machine, record), once it is durable."""
        self.process_started: list[Callback] = []
        """(process): a node process has started."""
        self.used_list: list[Callback] = []
        """(process, Membership): it counts by another list from now on."""
        self.changed_state: list[Callback] = []
        """(process, StateChanged)."""
        self.stepped: list[Callback] = []
        """(process), after the effects of a step."""
        self.logged: list[Callback] = []
        """(process, LogEvent)."""
        self.accepted: list[Callback] = []
        """(machine, Extend or Escalate): the guardian has accepted this claim."""
        self.claimed: list[Callback] = []
        """(process, n): the node has sent Escalate `n`."""
        self.gave_up: list[Callback] = []
        """(process, why): the node has sent Deescalate."""
        self.held: list[Callback] = []
        """(machine): it holds more than before, so check which machines are on or serve."""
        self.armed: list[Callback] = []
        """(machine): its gate has just got a lease."""
        self.went_off: list[Callback] = []
        """(machine): its guardian is off."""
        self.exit_release_sent: list[Callback] = []
        """(machine, inc)."""
        self.state_gone: list[Callback] = []
        """(machine, how): its state was lost, or an old copy was put back."""

    def tell(self, looks: list[Callback], *args: object) -> None:
        """Call all functions in `looks`."""
        for look in looks:
            look(*args)


class PeerMachine(Protocol):
    """What machines see of each other."""

    index: int
    name: str
    node: Process | None


READ_MAX: Final = 256


class DecodeCache(dict[bytes, Message]):
    """Decoded messages by their bytes: a broadcast is decoded once, not by every receiver."""

    def keep(self, payload: bytes, message: Message) -> Message:
        """Add a message, and drop the oldest if there are too many."""
        if len(self) >= READ_MAX:
            del self[next(iter(self))]
        self[payload] = message
        return message


@dataclass(slots=True)
class SimulationContext:
    """The shared objects and counters of one simulation."""

    seed: int
    heap: Heap
    network: Network
    watch: CheckerHooks
    index_of: dict[str, int]
    """Address -> the place of its machine. Two machines may have the same name."""
    wall_offsets_ms: list[int]
    machines: list[Any] = field(default_factory=list)
    log: Callable[[str, str, str], None] | None = None
    """(machine, part, text) for the readable trace; None: no trace."""
    strangers: list[bytes] = field(default_factory=list)
    """Machines outside of the cluster that answer for the VIP."""
    read: DecodeCache = field(default_factory=DecodeCache)
    crc: int = 0
    sends: int = 0
    steps: int = 0
    rounds: int = 0
    replies: int = 0
    escalations: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    log_events: Counter[str] = field(default_factory=Counter)
    alarms: Counter[str] = field(default_factory=Counter)
    excused: Counter[str] = field(default_factory=Counter)

    def rng(self, *what: object) -> Random:
        """A separate stream of random numbers for `what`."""
        return Random("/".join(map(str, (self.seed, *what))))


class Host(Protocol):
    """What a process needs of its machine."""

    context: SimulationContext
    index: int
    name: str
    clock: ClockPair
    rng: Random
    disk: Disk

    def wall_ms(self) -> int:
        """The time on the wall clock."""
