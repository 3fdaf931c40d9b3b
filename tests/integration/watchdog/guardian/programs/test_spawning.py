"""A started process: its descriptors, its session, its scheduling class.

Exited children and orphans are reaped once, with their exit code.
"""

import os
import subprocess
import sys

import pytest

from watchdog.guardian.programs import spawning

ENVIRONMENT = {"PATH": "/usr/bin:/bin"}
OURS = os.SCHED_RR | os.SCHED_RESET_ON_FORK


def _run(argv: list[str]) -> str:
    readable, writable = os.pipe2(os.O_CLOEXEC)
    pid = spawning.spawn(argv, ENVIRONMENT, [(writable, 1)])
    os.close(writable)
    with os.fdopen(readable) as output:
        text = output.read()
    assert os.waitpid(pid, 0)[1] == 0
    assert text.split()[0] == str(pid), "it leads a session of its own"
    return text


SHOW = "import os; print(os.getsid(0), os.sched_getscheduler(0), os.environ.get('PATH'))"


def test_a_child_gets_the_given_environment_and_descriptors() -> None:
    words = _run([sys.executable, "-I", "-c", SHOW]).split()
    assert words[1:] == [str(os.SCHED_OTHER), "/usr/bin:/bin"]


def test_a_process_may_stay_in_our_session_but_not_in_our_group() -> None:
    """Niceness counts within a session. Ctrl-C in a terminal reaches the foreground group."""
    show = "import os; print(os.getsid(0), os.getpgid(0), os.getpid())"
    readable, writable = os.pipe2(os.O_CLOEXEC)
    argv = [sys.executable, "-I", "-c", show]
    pid = spawning.spawn(argv, ENVIRONMENT, [(writable, 1)], is_leader=False)
    os.close(writable)
    with os.fdopen(readable) as output:
        words = [int(word) for word in output.read().split()]
    assert os.waitpid(pid, 0)[1] == 0
    assert words == [os.getsid(0), pid, pid]


def test_a_program_that_cannot_be_started_is_an_error() -> None:
    """Also with the real-time class, which the caller has again afterwards."""
    before = os.sched_getscheduler(0)
    with pytest.raises(FileNotFoundError):
        spawning.spawn(["/no/such/file"], ENVIRONMENT, [])
    assert os.sched_getscheduler(0) == before


@pytest.mark.needs("real_time")
def test_a_child_of_a_real_time_process_is_demoted_after_exec() -> None:
    """The parent gets reset-on-fork back, so later children do not inherit the class."""
    pid = os.fork()
    if pid == 0:
        code = 1
        try:
            os.sched_setscheduler(0, OURS, os.sched_param(10))
            words = _run(["/bin/sh", "-c", f'exec "{sys.executable}" -I -c "{SHOW}"']).split()
            kept = (os.sched_getscheduler(0), os.sched_getparam(0).sched_priority)
            code = 0 if words[1] == str(os.SCHED_OTHER) and kept == (OURS, 10) else 2
        finally:
            os._exit(code)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0


@pytest.mark.needs("real_time", "other_users")
def test_a_child_is_started_even_if_reset_on_fork_cannot_be_cleared() -> None:
    """Clearing it needs CAP_SYS_NICE; LimitRTPRIO only permits the class."""
    pid = os.fork()
    if pid == 0:
        code = 1
        try:
            os.sched_setscheduler(0, OURS, os.sched_param(10))
            os.setuid(65534)
            words = _run(["/bin/sh", "-c", "echo $$ started"]).split()
            code = 0 if words[1] == "started" and os.sched_getscheduler(0) == OURS else 2
        finally:
            os._exit(code)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0


MAIN = """
import os, sys, time
from watchdog.guardian.programs.spawning import Reaper
reaper, codes = Reaper(), []
true = os.posix_spawn("/bin/sh", ["sh", "-c", "exit 3"], {})
hung = os.posix_spawn("/bin/sleep", ["sleep", "60"], {})
other = os.posix_spawn("/bin/true", ["true"], {})
reaper.expect(true, codes.append)
reaper.expect(hung, codes.append)
assert reaper.knows(hung)
os.kill(hung, 9)
for _ in range(1000):
    reaper.reap()
    if len(codes) == 2:
        break
    time.sleep(0.005)
assert not reaper.knows(hung)
reaper.reap()
print(sorted(codes))
"""


def test_each_child_is_waited_for_once() -> None:
    """In a process of its own, because it would also wait for pytest's children."""
    done = subprocess.run([sys.executable, "-c", MAIN], capture_output=True, text=True, check=False)
    assert done.stdout == "[-9, 3]\n", done.stderr
