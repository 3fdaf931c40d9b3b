"""pidfds are opened only for living processes, and never for a wrong one."""

import os
import resource
import threading
from collections.abc import Iterator

import pytest

from harness.process_lab import sleeper, title
from lifecheck.processes import counter
from lifecheck.processes.counter import (
    NO_PIDFD,
    TrackedProcess,
    TrackedProcesses,
    raise_limit,
    track,
)
from watchdog.system import libc

HERE = frozenset({0})


@pytest.fixture
def table() -> Iterator[TrackedProcesses]:
    """A table with two targets."""
    made = TrackedProcesses(2)
    yield made
    made.close()


def test_a_process_that_changes_between_two_reads_is_not_tracked() -> None:
    """When the pidfd is open, the pid may belong to another process."""
    with sleeper(title()) as child:
        assert track(child.pid, lambda _: frozenset()) is None


def test_a_zombie_is_not_tracked() -> None:
    """Its pidfd can be opened, and is readable at once."""
    with sleeper(title()) as child:
        child.kill()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert track(child.pid, lambda _: HERE) is None
    assert track(child.pid, lambda _: HERE) is None


def test_a_process_that_dies_during_the_read_is_not_tracked() -> None:
    """The pidfd shows it, whatever the command line was."""
    with sleeper(title()) as child:

        def find(pid: int) -> frozenset[int]:
            child.kill()
            child.wait()
            return HERE

        assert track(child.pid, find) is None


def test_a_thread_is_not_tracked_as_a_process() -> None:
    """Its id comes from the same range, and it shows the same command line."""
    begun, done = threading.Event(), threading.Event()
    numbers: list[int] = []

    def live() -> None:
        numbers.append(threading.get_native_id())
        begun.set()
        done.wait()

    thread = threading.Thread(target=live)
    thread.start()
    try:
        begun.wait()
        assert track(numbers[0], lambda _: HERE) is None
    finally:
        done.set()
        thread.join()


def test_without_descriptors_a_process_is_tracked_without_a_pidfd(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The limit of the machine is reached, or pidfds are not permitted."""

    def refuse(pid: int) -> int:
        raise OSError(24, "Too many open files")

    monkeypatch.setattr(libc, "pidfd_open", refuse)
    process = track(os.getpid(), lambda _: HERE)
    assert process is not None
    assert process.fd == NO_PIDFD
    assert not process.has_exited()
    process.close()
    assert track(os.getpid(), lambda _: frozenset()) is None


def test_counts_follow_every_change_of_a_process(table: TrackedProcesses) -> None:
    """A process that is dying counts as dying for every target."""
    with sleeper(title()) as child:
        process = track(child.pid, lambda _: HERE)
        assert process is not None
        table.add(process)
        table.mark_exiting(process)
        table.mark_exiting(process)
        assert table.exiting == [1, 0]
        table.move(process, frozenset({1}))
        assert table.exiting == [0, 1]
        assert [list(members) for members in table.members] == [[], [child.pid]]
        assert table.ended() == []
        child.kill()
        child.wait()
        assert table.ended() == [process]
        table.drop(process)
        assert table.exiting == [0, 0]
        assert table.by_pid == {}


def test_beyond_its_limit_the_table_closes_pidfds(table: TrackedProcesses) -> None:
    """Other parts of lifecheck need some, too."""
    table.fds_max = 0
    fd = libc.pidfd_open(os.getpid())
    process = TrackedProcess(os.getpid(), fd, HERE)
    table.add(process)
    assert process.fd == NO_PIDFD
    assert list(table.polled) == [os.getpid()]
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(fd)


def test_the_soft_limit_is_raised_to_the_hard_one() -> None:
    """The usual soft limit is 1024. The hard limit may be much higher."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(1024, hard), hard))
    try:
        assert raise_limit() == hard - counter.RESERVE
        assert resource.getrlimit(resource.RLIMIT_NOFILE) == (hard, hard)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
