"""The window accepts every number once, in any order."""

import itertools

import pytest

from watchdog.wire.window import SIZE, ReplayWindow


def taken(numbers: tuple[int, ...], size: int) -> list[int]:
    """The numbers that a window of this size accepts."""
    window, passed = ReplayWindow(size), []
    for number in numbers:
        if window.is_new(number):
            window.add(number)
            passed.append(number)
    return passed


def by_the_book(numbers: tuple[int, ...], size: int) -> list[int]:
    """The same result, computed with a set instead of bits."""
    seen: set[int] = {0}
    passed = []
    for number in numbers:
        if number in seen or number <= max(seen) - size:
            continue
        seen.add(number)
        passed.append(number)
    return passed


@pytest.mark.parametrize("size", [1, 2, 3, 4])
def test_every_order_of_a_few_numbers_gives_the_expected_result(size: int) -> None:
    """All sequences of six numbers from 0 to 6: every jump, repetition and late number."""
    for numbers in itertools.product(range(7), repeat=6):
        assert taken(numbers, size) == by_the_book(numbers, size), numbers


def test_zero_is_never_new() -> None:
    """The first number of a sender is 1."""
    assert not ReplayWindow().is_new(0)
    assert ReplayWindow().newest == 0


def test_is_new_changes_nothing() -> None:
    """A forged header must not use up a number."""
    window = ReplayWindow()
    assert all(window.is_new(9) for _ in range(3))
    window.add(9)
    assert not window.is_new(9)
    assert window.newest == 9


def test_late_numbers_pass_within_the_window_only() -> None:
    """Older ones count as seen."""
    window = ReplayWindow()
    window.add(1000)
    assert window.is_new(1000 - SIZE + 1)
    assert not window.is_new(1000 - SIZE)


def test_a_jump_to_the_end_costs_no_memory() -> None:
    """Numbers have 64 bits, and no machine could shift by that many."""
    window = ReplayWindow()
    window.add(1)
    window.add(2**64 - 1)
    assert window.newest == 2**64 - 1
    assert not window.is_new(1)
    assert window.is_new(2**64 - SIZE)
