"""Processes that are polled because the kernel reports their end late."""

from lifecheck.processes.accelerators.sources import BIG, POLLED_MAX, ExitingPoll


def test_only_large_processes_are_polled() -> None:
    """The pidfd reports the end of a small process as early as a poll."""
    sizes = {1: BIG, 2: BIG - 1}
    polled = ExitingPoll(sizes.__getitem__)
    polled.measure(1)
    polled.measure(2)
    assert polled.pids == [1]
    sizes[1] = 0
    polled.measure(1)
    assert polled.pids == []


def test_a_process_that_has_ended_is_removed() -> None:
    """The kernel may soon reuse its pid."""
    polled = ExitingPoll(lambda _: BIG)
    polled.measure(1)
    polled.forget(1)
    polled.forget(2)
    assert polled.pids == []


def test_the_number_of_polled_processes_is_bounded() -> None:
    """Polling ten times per second must stay cheap."""
    polled = ExitingPoll(lambda _: BIG)
    for pid in range(POLLED_MAX + 10):
        polled.measure(pid)
    assert len(polled.pids) == POLLED_MAX
