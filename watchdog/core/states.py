"""The five node states and their transition table, run by the `transitions` library.

The state is derived from four `StateInputs`. When they change, the machine takes the first
transition of the current state whose conditions hold, and repeats until none applies.
docs/internals/states.md is generated from TABLE. Being a candidate is not a state: see
`leadership.Ballot`, which exists only in STANDBY.
"""

from enum import Enum
from functools import partial
from typing import Final, NamedTuple

from transitions import Machine


class State(Enum):
    """The state of a node, as `status`, the log and the peers see it."""

    LOADING = "LOADING"
    STANDBY = "STANDBY"
    COORDINATOR = "COORDINATOR"
    WAITING_FOR_QUORUM = "WAITING_FOR_QUORUM"
    IN_NW_TROUBLE = "IN_NW_TROUBLE"


class Trigger(Enum):
    LOADING_FINISHED = "loading_finished"
    QUORUM_FOUND = "quorum_found"
    QUORUM_LOST = "quorum_lost"
    ELECTION_WON = "election_won"
    STEPPED_DOWN = "stepped_down"
    STATE_FORGOTTEN = "state_forgotten"
    NETWORK_LOST = "network_lost"
    NETWORK_RESTORED = "network_restored"


class StateInputs(NamedTuple):
    uplink_up: bool
    loaded: bool
    """The stored state is intact, the node may vote, and its privileged process is connected. No
    VIPs are configured, unless this node leads."""
    quorum: bool
    """A quorum of voters is reachable, or this node follows a live coordinator."""
    leading: bool
    """This node has won an election, and has not yet finished stepping down."""


class Transition(NamedTuple):
    """A state change, taken if all inputs in `when` are true and all in `unless` are false."""

    trigger: Trigger
    source: State
    target: State
    when: tuple[str, ...] = ()
    unless: tuple[str, ...] = ()


TABLE: Final = (
    # Without a network no other fact matters.
    Transition(Trigger.NETWORK_LOST, State.LOADING, State.IN_NW_TROUBLE, unless=("uplink_up",)),
    Transition(
        Trigger.NETWORK_LOST, State.WAITING_FOR_QUORUM, State.IN_NW_TROUBLE, unless=("uplink_up",)
    ),
    Transition(Trigger.NETWORK_LOST, State.STANDBY, State.IN_NW_TROUBLE, unless=("uplink_up",)),
    Transition(Trigger.NETWORK_LOST, State.COORDINATOR, State.IN_NW_TROUBLE, unless=("uplink_up",)),
    Transition(Trigger.NETWORK_RESTORED, State.IN_NW_TROUBLE, State.LOADING, when=("uplink_up",)),
    # A node may take part only when its earlier promises are known.
    Transition(Trigger.LOADING_FINISHED, State.LOADING, State.WAITING_FOR_QUORUM, when=("loaded",)),
    Transition(
        Trigger.STATE_FORGOTTEN, State.WAITING_FOR_QUORUM, State.LOADING, unless=("loaded",)
    ),
    Transition(Trigger.STATE_FORGOTTEN, State.STANDBY, State.LOADING, unless=("loaded",)),
    Transition(Trigger.STATE_FORGOTTEN, State.COORDINATOR, State.LOADING, unless=("loaded",)),
    Transition(Trigger.QUORUM_FOUND, State.WAITING_FOR_QUORUM, State.STANDBY, when=("quorum",)),
    Transition(Trigger.QUORUM_FOUND, State.WAITING_FOR_QUORUM, State.STANDBY, when=("leading",)),
    Transition(Trigger.ELECTION_WON, State.STANDBY, State.COORDINATOR, when=("leading",)),
    Transition(Trigger.QUORUM_LOST, State.STANDBY, State.WAITING_FOR_QUORUM, unless=("quorum",)),
    Transition(Trigger.STEPPED_DOWN, State.COORDINATOR, State.STANDBY, ("quorum",), ("leading",)),
    Transition(
        Trigger.QUORUM_LOST, State.COORDINATOR, State.WAITING_FOR_QUORUM, unless=("leading",)
    ),
)

ROWS_MAX: Final = 5
"""The most transitions that any input change can cause. A unit test tries all combinations."""
FACTS_CHANGED: Final = "facts_changed"


class NodeState:
    """The node state and its inputs, as a model object for the `transitions` library."""

    now: State
    """The current state. Only the machine changes it."""

    def __init__(self, initial: State = State.LOADING) -> None:
        self.uplink_up = self.loaded = self.quorum = self.leading = False
        self.word = initial.value
        """The name of the current state, cached because `Enum.value` is slow."""
        self._row: Transition | None = None
        self._settled: StateInputs | None = None
        """The last inputs for which no transition applied."""
        self._machine = Machine(
            self, states=State, initial=initial, auto_transitions=False, model_attribute="now"
        )
        for row in TABLE:
            took = partial(self._took, row)
            self._machine.add_transition(
                FACTS_CHANGED, row.source, row.target, [*row.when], [*row.unless], before=took
            )

    def follow(self, facts: StateInputs) -> Transition | None:
        """Make one state transition that `facts` require and return it; None if none is due."""
        if facts == self._settled:
            return None
        self.uplink_up, self.loaded, self.quorum, self.leading = facts
        self._row = None
        has_changed = self._machine.events[FACTS_CHANGED].trigger(self)
        self._settled = None if has_changed else facts
        self.word = self.now.value
        return self._row

    def _took(self, row: Transition) -> None:
        self._row = row
