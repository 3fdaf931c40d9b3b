"""The process counter without an event loop: late title changes and ambiguous states."""

from collections.abc import Iterator

import pytest

from harness.process_lab import (
    nursery,
    prefix,
    read_line,
    script,
    script_prefix,
    sleeper,
    tell,
    title,
)
from lifecheck.detector import DETAIL_MAX
from lifecheck.processes import counter as module
from lifecheck.processes.counter import ProcessCounter
from lifecheck.processes.matching import ProcessRule
from watchdog.system import procfs

RETITLES = """
import ctypes, os
fields = open("/proc/self/stat", "rb").read().rpartition(b")")[2].split()
start, end = int(fields[45]), int(fields[46])
print("ready", flush=True)
while name := input():
    text = name.encode().ljust(end - start, b"\\0") if name != "nothing" else bytes(end - start)
    ctypes.memmove(start, text, end - start)
    print("done", flush=True)
"""


@pytest.fixture
def own() -> Iterator[list[ProcessCounter]]:
    """Close all descriptors afterwards."""
    made: list[ProcessCounter] = []
    yield made
    for one in made:
        one.table.close()


def census(own: list[ProcessCounter], *rules: ProcessRule) -> ProcessCounter:
    """Return a counter for `rules` after a full scan."""
    own.append(ProcessCounter(rules, lambda _: None))
    scan(own[-1])
    return own[-1]


def scan(one: ProcessCounter) -> set[int]:
    """Scan all processes, as the background scan does."""
    return one.take(one.inspect(procfs.pids(), lambda _: None))


def test_a_title_that_changes_late_is_found_by_the_slow_scan(own: list[ProcessCounter]) -> None:
    """There is no event for it, and the pid is an old one."""
    mark, name = title(), title("late")
    with script(RETITLES, mark) as child:
        read_line(child)
        one = census(own, ProcessRule(prefixes=(script_prefix(mark),)), prefix(name))
        tell(child, f"{name} ")
        read_line(child)
        assert scan(one) == {0, 1}
        assert one.counts(0).alive == 0
        assert one.counts(1).pids == (child.pid,)


def test_a_process_with_an_empty_command_line_is_kept(own: list[ProcessCounter]) -> None:
    """During an exec the command line is empty. The pidfd shows that the process is alive."""
    mark = title()
    with script(RETITLES, mark) as child:
        read_line(child)
        one = census(own, ProcessRule(prefixes=(script_prefix(mark),)))
        tell(child, "nothing")
        read_line(child)
        assert procfs.is_silent(child.pid)
        assert one.examine(child.pid) == set()
        assert one.counts(0).alive == 1


def test_a_few_remaining_processes_are_re_examined(
    own: list[ProcessCounter], monkeypatch: pytest.MonkeyPatch
) -> None:
    """With thousands of processes, they are not all re-examined at each exit."""
    mark = title()
    with script(RETITLES, mark) as child:
        read_line(child)
        one = census(own, ProcessRule(prefixes=(script_prefix(mark),)))
        tell(child, "other")
        read_line(child)
        assert one.examine_few([0]) == {0}
    name = title()
    with nursery() as parent:
        pids = parent.spawn(module.FEW + 1, name)
        one = census(own, prefix(name))
        for _ in range(1_000):  # the newest may not have called exec yet
            if one.counts(0).alive == len(pids):
                break
            scan(one)
        monkeypatch.setattr(one.matcher, "find", lambda _: frozenset())
        assert one.examine_few([0]) == set()
        assert one.counts(0).alive == len(pids)


def test_a_process_found_twice_is_stored_once(own: list[ProcessCounter]) -> None:
    name = title()
    with sleeper(name) as child:
        one = ProcessCounter([prefix(name)], lambda _: None)
        own.append(one)
        first = one.inspect([child.pid], lambda _: None)
        second = one.inspect([child.pid], lambda _: None)
        assert one.take(first) == ({0} if first.new else set())
        one.take(second)
        assert one.counts(0).alive == len(one.table.by_pid) <= 1


def test_a_process_reported_as_dying_is_checked(own: list[ProcessCounter]) -> None:
    """The event may be about an earlier process with the same pid."""
    name = title()
    with sleeper(name) as child:
        one = census(own, prefix(name))
        one.examine(child.pid)
        assert one.note_exiting(child.pid) == set()
        assert one.note_exiting(1) == set()
        assert one.counts(0).exiting == 0


def test_a_detail_is_short_and_printable(own: list[ProcessCounter]) -> None:
    """It is shown in `status` and sent to peers."""
    one = census(own, ProcessRule(prefixes=("\n" + "x" * 500,), min_count=3))
    detail = one.counts(0).detail
    assert len(detail) == DETAIL_MAX
    assert detail.isprintable()
