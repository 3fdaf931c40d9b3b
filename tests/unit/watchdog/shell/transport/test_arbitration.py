"""Which of two connections stays. Both ends must decide the same without a message about it."""

from itertools import permutations

from watchdog.shell.transport.arbitration import (
    CROSSING_NS,
    ArbitrationResult,
    Contender,
    arbitrate,
)
from watchdog.timing.instant import MS

INC = b"i" * 16
NEXT_INC = b"n" * 16


def contender(*, inc: bytes = INC, lower: bool = True, opened_ms: int = 0) -> Contender:
    """A connection whose HELLO came 2 ms after it was opened."""
    return Contender(inc, lower, opened_ms * MS, (opened_ms + 2) * MS)


def test_the_first_connection_becomes_the_link() -> None:
    """There is no other one."""
    assert arbitrate(contender(), None, ()) is ArbitrationResult.FIRST


def test_a_new_incarnation_replaces_the_old_one_in_both_directions() -> None:
    """The old process has ended, even if its connection still looks alive."""
    for lower, other in permutations((True, False)):
        newcomer = contender(inc=NEXT_INC, lower=lower)
        assert arbitrate(newcomer, contender(lower=other), ()) is ArbitrationResult.NEW_PROCESS


def test_a_hello_that_was_delayed_does_not_push_out_the_successor() -> None:
    """The kernel may still deliver data of a dead process, on the older connection."""
    current = contender(inc=NEXT_INC, opened_ms=40)
    assert arbitrate(contender(opened_ms=10), current, ()) is ArbitrationResult.OLD_PROCESS


def test_a_replaced_incarnation_never_comes_back() -> None:
    """A delayed connection of a dead process must not replace the living one."""
    current = contender(inc=NEXT_INC)
    assert arbitrate(contender(), current, (INC,)) is ArbitrationResult.OLD_PROCESS
    assert arbitrate(contender(), None, (INC,)) is ArbitrationResult.OLD_PROCESS


def test_of_two_simultaneous_connections_the_lower_names_one_is_kept_in_either_order() -> None:
    """The two ends may get the HELLOs in a different order."""
    by_lower, by_higher = contender(lower=True), contender(lower=False, opened_ms=1)
    assert arbitrate(by_higher, by_lower, ()) is ArbitrationResult.SURPLUS
    assert arbitrate(by_lower, by_higher, ()) is ArbitrationResult.SWAP


def test_a_later_dial_replaces_the_current_connection() -> None:
    """Otherwise a half-dead connection would block new ones until TCP closes it."""
    late = contender(lower=False, opened_ms=2 + CROSSING_NS // MS)
    assert arbitrate(late, contender(lower=True), ()) is ArbitrationResult.SWAP


def test_a_second_connection_of_the_same_side_replaces_its_first() -> None:
    """Each side has at most one, so the first one must be dead."""
    assert arbitrate(contender(opened_ms=5), contender(), ()) is ArbitrationResult.SWAP
    assert arbitrate(contender(lower=False), contender(lower=False), ()) is ArbitrationResult.SWAP
