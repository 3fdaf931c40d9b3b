"""The five states of a node."""

from itertools import product

import pytest

from watchdog.core.states import ROWS_MAX, TABLE, NodeState, State, StateInputs

PAIRS = [
    (state, StateInputs(*bits)) for state, bits in product(State, product((False, True), repeat=4))
]


def settle(state: State, facts: StateInputs) -> tuple[State, int]:
    """Follow the facts until no row applies. Returns (state, number of rows)."""
    node = NodeState(state)
    for rows in range(ROWS_MAX + 1):
        if node.follow(facts) is None:
            return node.now, rows
    raise AssertionError(f"{state} {facts} does not settle")


def test_the_state_machine_settles_within_five_transitions_for_any_input() -> None:
    """A step that never settles would hang the node."""
    assert len(PAIRS) == 80
    assert max(settle(*pair)[1] for pair in PAIRS) <= ROWS_MAX


def test_no_inputs_yield_a_coordinator_without_network_or_leadership() -> None:
    """A coordinator needs both."""
    ends = [(facts, settle(state, facts)[0]) for state, facts in PAIRS]
    leading = [facts for facts, end in ends if end is State.COORDINATOR]
    assert leading
    assert all(facts.uplink_up and facts.leading and facts.loaded for facts in leading)


@pytest.mark.parametrize(
    ("facts", "end"),
    [
        (StateInputs(uplink_up=False, loaded=True, quorum=True, leading=True), State.IN_NW_TROUBLE),
        (StateInputs(uplink_up=True, loaded=False, quorum=True, leading=True), State.LOADING),
        (StateInputs(True, True, quorum=False, leading=False), State.WAITING_FOR_QUORUM),
        (StateInputs(True, True, quorum=True, leading=False), State.STANDBY),
        (StateInputs(True, True, quorum=True, leading=True), State.COORDINATOR),
        (StateInputs(True, True, quorum=False, leading=True), State.COORDINATOR),
    ],
)
def test_the_final_state_depends_only_on_the_inputs(facts: StateInputs, end: State) -> None:
    """The state before does not matter."""
    assert {settle(state, facts)[0] for state in State} == {end}


def test_the_first_row_of_a_state_whose_conditions_hold_is_taken() -> None:
    """A change that is not in the table cannot happen."""
    for state, facts in PAIRS:
        true = {name for name, value in facts._asdict().items() if value}
        rows = [row for row in TABLE if row.source is state]
        fit = [row for row in rows if true.issuperset(row.when) and not true & set(row.unless)]
        node = NodeState(state)
        assert node.follow(facts) == (fit[0] if fit else None)
        assert node.now is (fit[0].target if fit else state)
        assert node.word == node.now.value


def test_unchanged_inputs_are_evaluated_again_after_a_state_change() -> None:
    """The node remembers them only for the state in which no row applied."""
    lost, found = StateInputs(True, True, False, False), StateInputs(True, True, True, False)
    node = NodeState(State.WAITING_FOR_QUORUM)
    assert [node.follow(lost), node.follow(lost)] == [None, None]
    assert node.follow(found)
    row = node.follow(lost)
    assert row
    assert (row.source, row.target) == (State.STANDBY, State.WAITING_FOR_QUORUM)
