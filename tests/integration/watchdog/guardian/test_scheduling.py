"""Scheduling classes, each tried in a process of its own."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from watchdog.guardian import scheduling
from watchdog.system import capabilities

MAIN = """
import os
from watchdog.guardian import scheduling
scheduling.apply_to_self({0!r})
print(os.sched_getscheduler(0), os.getpriority(os.PRIO_PROCESS, 0))
pid = os.posix_spawn("/bin/sleep", ["sleep", "60"], {{}})
print(scheduling.apply_to_node(pid, {0!r}) or "given")
print(os.sched_getscheduler(pid), os.getpriority(os.PRIO_PROCESS, pid))
scheduling.apply_to_hook(pid, {0!r})
print(os.getpriority(os.PRIO_PROCESS, pid))
os.kill(pid, 9)
"""


def run(wanted: str) -> list[str]:
    """The output of the program."""
    done = subprocess.run(
        [sys.executable, "-c", MAIN.format(wanted)], capture_output=True, text=True, check=False
    )
    return done.stdout.splitlines() or done.stderr.splitlines()


def test_normal_scheduling_leaves_policy_and_niceness_unchanged() -> None:
    nice = os.getpriority(os.PRIO_PROCESS, 0)
    assert run("normal") == [f"0 {nice}", "given", f"0 {nice}", f"{nice}"]


@pytest.mark.needs("real_time")
def test_the_scheduling_class_applies_to_guardian_and_node_but_not_to_hooks() -> None:
    """With reset-on-fork, children start with the normal class."""
    rt = run("rt")
    assert int(rt[0].split()[0]) == os.SCHED_RR | os.SCHED_RESET_ON_FORK
    assert rt[2].split()[0] == str(os.SCHED_RR)
    assert run("nice") == ["0 -20", "given", "0 -20", "0"]


@pytest.mark.needs("real_time")
def test_a_node_starts_as_an_ordinary_process_and_then_all_its_threads_get_the_class() -> None:
    """The thread of the log exists before the first packet."""
    code = "import sys, threading; threading.Thread(target=sys.stdin.read).start(); print()"
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-uc", code], stdin=pipe, stdout=pipe) as node:
        assert not scheduling.apply_to_starting_node(node.pid, "nice")
        assert scheduling.apply_to_starting_node(node.pid, "rt")
        node.stdout.readline()
        threads = [int(path.name) for path in Path(f"/proc/{node.pid}/task").iterdir()]
        assert [*map(os.sched_getscheduler, threads)] == [os.SCHED_OTHER] * 2
        assert scheduling.apply_to_node(node.pid, "rt") == ""
        assert [*map(os.sched_getscheduler, threads)] == [os.SCHED_RR] * 2


def without_sys_nice() -> list[str]:
    """The prefix that takes CAP_SYS_NICE from a command, if it would have it."""
    is_missing = capabilities.missing({"CAP_SYS_NICE": 23})
    return [] if is_missing else ["setpriv", "--bounding-set=-sys_nice"]


def test_without_the_capability_the_class_of_the_node_is_not_deferred() -> None:
    """LimitRTPRIO alone permits nothing for a process of another user."""
    code = "from watchdog.guardian.scheduling import *; print(apply_to_starting_node(0, 'rt'))"
    words = [*without_sys_nice(), "prlimit", "--nice=0", sys.executable, "-c", code]
    assert subprocess.check_output(words, text=True) == "False\n"


def test_a_class_that_is_not_permitted_is_refused_with_remedies() -> None:
    """The class is never changed silently."""
    limit = ["prlimit", "--rtprio=0", "--nice=0"]
    for wanted in ("rt", "nice"):
        done = subprocess.run(
            [*without_sys_nice(), *limit, sys.executable, "-c", MAIN.format(wanted)],
            capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert "NotPermittedError" in done.stderr
        assert "LimitRTPRIO" in done.stderr


@pytest.mark.needs("real_time")
def test_niceness_applies_to_the_session_unless_it_is_a_terminals() -> None:
    """Some kernels give each session the same share, whatever the niceness of its processes."""
    group = Path("/proc/self/autogroup")
    if not group.exists():
        return  # this kernel has no such groups
    code = (
        "from pathlib import Path\n"
        "from watchdog.guardian import scheduling\n"
        "scheduling.boost_session({!r})\n"
        "print(Path('/proc/self/autogroup').read_text())\n"
    )

    def lifted(scheduling_class: str, *, leads: bool) -> str:
        command = [sys.executable, "-c", code.format(scheduling_class)]
        done = subprocess.run(
            command, capture_output=True, text=True, check=True, start_new_session=leads
        )
        return done.stdout.strip()

    assert lifted("nice", leads=True).endswith(" nice -20")
    assert lifted("rt", leads=True).endswith(" nice 0")
    # It may be empty, if no ancestor has created a session.
    assert lifted("nice", leads=False) == lifted("rt", leads=False)


@pytest.mark.needs("real_time")
def test_calls_that_spin_in_the_kernel_run_with_the_lowest_priority() -> None:
    """The process for which the kernel spins must be able to run."""
    code = (
        "import os\n"
        "from watchdog.guardian import scheduling\n"
        "scheduling.apply_to_self('rt')\n"
        "with scheduling.lowest_priority():\n"
        "    inside = os.sched_getparam(0).sched_priority\n"
        "policy = os.sched_getscheduler(0)\n"
        "print(inside, os.sched_getparam(0).sched_priority, policy & os.SCHED_RESET_ON_FORK > 0)\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["1", "10", "True"]


def test_a_process_with_the_normal_class_keeps_it() -> None:
    """Without a real-time class nothing is changed."""
    before = os.sched_getscheduler(0)
    with scheduling.lowest_priority():
        assert os.sched_getscheduler(0) == before
