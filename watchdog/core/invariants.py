"""The invariants that are asserted after every event, in the simulator and in production.

A violation is an unknown bug. The process crashes and its VIPs are removed, which is safe.
Invariants that span nodes (one VIP holder, one winner per term) are checked by the simulator.
"""

from watchdog.core.components import NodeComponents
from watchdog.core.election.leadership import LeadershipPhase
from watchdog.core.states import State


class Invariants:
    def __init__(self, parts: NodeComponents) -> None:
        self._parts = parts
        self._term = parts.store.term

    def check(self) -> None:
        parts = self._parts
        leadership, ballot, pre = parts.leadership, parts.candidacy.ballot, parts.candidacy.pre
        state, term = parts.state.now, parts.store.term
        assert term >= self._term, "the term fell"
        self._term = term
        assert parts.deciding_vote.mode or not parts.deciding_vote.is_held, "a vote without a mode"
        assert leadership is None or ballot is None, "a leader stands for election"
        if ballot is not None or pre is not None:
            assert state is State.STANDBY, f"a ballot in {state.value}"
        if ballot is not None:
            assert parts.voter.is_promised_to(ballot.tenure), "a candidate without its own promise"
        if leadership is None:
            assert not parts.guardian.is_on, "on without a tenure"
            return
        if leadership.phase is LeadershipPhase.RESIGNING:
            assert not parts.guardian.is_on, "resigning without having told the guardian"
            return
        assert state is State.COORDINATOR, f"a live tenure in {state.value}"
        assert parts.voter.is_promised_to(leadership.tenure), "a leader without its own promise"
