"""Processes are identified by pid and start time, and only our own descendants are killed.

Finding the hooks' cgroup in /proc/self/mountinfo and /proc/self/cgroup.
"""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from watchdog.guardian.programs import processes
from watchdog.guardian.programs.processes import own_cgroup_path
from watchdog.system import procfs

SLEEP = [sys.executable, "-c", "import time; time.sleep(60)"]


@pytest.fixture
def sleeper() -> Iterator[subprocess.Popen[bytes]]:
    """A process that only its test waits for."""
    with subprocess.Popen(SLEEP) as child:
        yield child
        child.kill()


def _start_of(pid: int) -> int:
    found = processes.stat_of(pid)
    assert found
    return found.start


def test_a_killed_process_counts_as_gone_even_as_a_zombie(sleeper: subprocess.Popen[bytes]) -> None:
    start = _start_of(sleeper.pid)
    processes.ensure_dead(sleeper.pid, start)
    os.waitid(os.P_PID, sleeper.pid, os.WEXITED | os.WNOWAIT)
    assert processes.ensure_dead(sleeper.pid, start)
    assert sleeper.wait() == -signal.SIGKILL
    assert processes.ensure_dead(sleeper.pid, start)


def test_a_process_that_has_reused_the_pid_is_spared(
    sleeper: subprocess.Popen[bytes],
) -> None:
    assert processes.ensure_dead(sleeper.pid, _start_of(sleeper.pid) - 1)
    assert sleeper.poll() is None


def test_a_process_is_killed_only_if_its_start_time_matches() -> None:
    child = subprocess.Popen(SLEEP)
    try:
        found = processes.stat_of(child.pid)
        assert found
        assert found.parent == os.getpid()
        assert not processes.kill(child.pid, found.start + 1)
        assert child.poll() is None
        assert processes.kill(child.pid, found.start)
        assert child.wait(5) == -9
        assert not processes.kill(child.pid, found.start)
        assert processes.stat_of(child.pid) is None
    finally:
        child.kill()
        child.wait()


def test_only_our_own_descendants_are_found_without_spared_ones() -> None:
    """Never a process that we did not start, nor one below a spared one."""
    program = f"import subprocess; subprocess.run({SLEEP!r})"
    children = [subprocess.Popen([sys.executable, "-c", program]) for _ in range(2)]
    try:
        spared = children[0].pid
        found: dict[int, int] = {}
        for _ in range(500):
            found = processes.descendants(spared.__eq__)
            if len(found) >= 2:
                break
        assert children[1].pid in found
        assert children[0].pid not in found
        assert os.getpid() not in found
        assert 1 not in found
        for pid in found:
            assert _has_ancestor(pid, os.getpid())
    finally:
        for pid, start in processes.descendants(lambda _: False).items():
            processes.kill(pid, start)
        for child in children:
            child.wait()


def test_a_child_started_before_the_mark_was_set_is_not_listed() -> None:
    """The start script of a container may start a service, and then become the daemon by exec."""
    program = (
        "import subprocess; from watchdog.guardian.programs import processes;"
        f"start = lambda: subprocess.Popen({SLEEP!r});"
        "before = start(); processes.set_new_mark(); ours = start();"
        "found = processes.descendants(lambda _: False);"
        "before.kill(); ours.kill(); print(set(found) == {ours.pid})"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    assert done.stdout == b"True\n"


def test_a_mark_is_inherited_through_every_exec() -> None:
    """A process can clear its environment and leave its session, but the mark stays."""
    program = "echo 21 > /proc/self/oom_score_adj; env -i setsid -w sleep 60 & echo $!; wait"
    child = subprocess.Popen(["sh", "-c", program], stdout=subprocess.PIPE, text=True)
    try:
        assert child.stdout
        inner = int(child.stdout.readline())
        assert processes.oom_score_of(inner) == 21
        assert processes.oom_score_of(2**22 + 1) is None
        child.stdout.close()
    finally:
        for pid, start in processes.descendants(lambda _: False).items():
            processes.kill(pid, start)
        child.wait()


def _has_ancestor(pid: int, ancestor: int) -> bool:
    for _ in range(50):
        found = processes.stat_of(pid)
        if not found or found.parent == ancestor:
            return True
        pid = found.parent
        if pid == 0:
            return False
    return False


HYBRID = """31 23 0:28 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755
32 31 0:29 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu
41 31 0:38 / /sys/fs/cgroup/unified rw,relatime shared:9 - cgroup2 cgroup2 rw
"""
UNIFIED = "29 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"


def test_cgroup2_is_found_wherever_it_is_mounted() -> None:
    """Machines with both versions have it below `unified`, without controllers. That is enough."""
    assert procfs.find_cgroup_mount(HYBRID) == "/sys/fs/cgroup/unified"
    assert procfs.find_cgroup_mount(UNIFIED) == "/sys/fs/cgroup"
    assert procfs.find_cgroup_mount(HYBRID.splitlines()[0]) == ""
    assert procfs.find_cgroup_mount("1 2 3 - cgroup2 x") == ""
    assert procfs.find_cgroup_mount(UNIFIED.replace("/sys/fs/cgroup", "/a\\040b", 1)) == "/a b"


def test_the_own_cgroup_is_the_line_of_hierarchy_zero() -> None:
    """Groups are created below our own, so the limits of the service also hold for hooks."""
    text = "9:name=systemd:/x\n0::/system.slice/quorumdog.service\n"
    assert own_cgroup_path(text) == "system.slice/quorumdog.service"
    assert own_cgroup_path("0::/\n") == ""
    assert own_cgroup_path("") == ""
