"""Processes that a guardian and its hooks have left are found by the mark, and killed."""

import os
import signal
import subprocess
import sys

from watchdog.guardian.programs import orphans, processes


def test_every_started_process_inherits_the_mark() -> None:
    """Through every exec and session. Other processes do not have it."""
    code = (
        "import subprocess; from watchdog.guardian.programs import processes;"
        "mark = processes.set_new_mark();"
        "child = subprocess.Popen(['/bin/sleep', '300'], start_new_session=True);"
        "print(mark, child.pid, flush=True); input()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as parent:
        assert parent.stdout
        mark, child = map(int, parent.stdout.readline().split())
        try:
            assert mark > processes.MARK_MIN
            assert set(processes.marked(mark)) == {parent.pid, child}
            parent.kill()
            parent.wait()
            assert set(processes.marked(mark)) == {child}
            assert orphans.kill_marked(0) == []
            assert orphans.kill_marked(mark) == [child]
            child = 0
        finally:
            if child:
                os.kill(child, signal.SIGKILL)
    assert list(processes.marked(0)) == []


def test_a_process_with_the_same_mark_kills_none_of_its_ancestors() -> None:
    """Otherwise a daemon that was restarted by its own hook would kill itself."""
    code = (
        "from watchdog.guardian.programs import processes, orphans;"
        "mark = processes.set_new_mark();"
        "assert processes.own_mark() == mark; assert orphans.kill_marked(mark) == [];"
        "assert processes.set_new_mark() != mark; assert orphans.kill_marked(mark, mark) == [];"
        "print('alive')"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True)
    assert done.stdout == b"alive\n"
