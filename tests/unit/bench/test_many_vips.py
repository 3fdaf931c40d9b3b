"""The time of a move is taken from the address events."""

import pytest

from bench.many_vips import move_times_ms

EVENTS = [(1, "x", "a", True), (2, "x", "b", False), (3, "x", "a", False)]
EVENTS += [(5, "y", "a", True), (9, "y", "b", True), (900, "y", "b", True)]


def observed(events: list[tuple[int, str, str, bool]]) -> list[dict[str, object]]:
    changes = [
        {"kind": "address", "t": ms * 10**6, "node": node, "address": address, "up": is_up}
        for ms, node, address, is_up in events
    ]
    start = {"kind": "start", "vips": ["a", "b"]}
    return [start, {"kind": "fault", "title": "switchover"}, *changes, {"kind": "end"}]


def test_a_move_lasts_from_the_first_removal_to_the_last_addition_without_renewals() -> None:
    assert move_times_ms(observed(EVENTS), 2) == {"switchover": [7.0]}


def test_an_incomplete_move_is_an_error() -> None:
    with pytest.raises(RuntimeError, match="only 1 of 2"):
        move_times_ms(observed(EVENTS[:4]), 2)
