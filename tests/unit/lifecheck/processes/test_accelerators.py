"""Descriptors of accelerators: closed if disabled, and never inherited.

Processes that are polled because the kernel reports their end late.
"""

import os

import pytest

from lifecheck.processes.accelerators import (
    BIG,
    EXIT_TRACEPOINT,
    POLLED_MAX,
    PROCESS_CONNECTOR,
    Accelerators,
    ExitingPoll,
)


def is_open(fd: int) -> bool:
    """True if the number is an open descriptor."""
    try:
        os.fstat(fd)
    except OSError:
        return False
    return True


@pytest.mark.parametrize("wanted", [PROCESS_CONNECTOR, EXIT_TRACEPOINT])
def test_descriptors_of_disabled_accelerators_are_closed(wanted: str) -> None:
    """Otherwise their queues would fill up without a reader."""
    connector, perf = os.pipe()
    given = Accelerators([wanted], connector, [perf])
    assert is_open(connector) == (wanted == PROCESS_CONNECTOR)
    assert is_open(perf) == (wanted == EXIT_TRACEPOINT)
    given.close_connector()
    given.close_perf()
    assert not is_open(connector)
    assert not is_open(perf)


def test_commands_of_probes_do_not_inherit_the_descriptors() -> None:
    """A command that outlives lifecheck must not keep the kernel's events alive."""
    connector, perf = os.pipe()
    os.set_inheritable(connector, True)
    given = Accelerators([PROCESS_CONNECTOR], connector, [perf])
    assert not os.get_inheritable(connector)
    given.close_connector()


def test_an_accelerator_that_fails_later_is_no_longer_in_use() -> None:
    """`status` shows the reason instead."""
    given = Accelerators([PROCESS_CONNECTOR])
    given.use(PROCESS_CONNECTOR)
    assert given.in_use == (PROCESS_CONNECTOR,)
    given.refuse(PROCESS_CONNECTOR, "gone")
    assert given.in_use == ()
    assert given.refused == {PROCESS_CONNECTOR: "gone"}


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
