"""Agent calls that run real programs."""

import asyncio
import os
import select
import signal
import subprocess
import sys

import pytest

from watchdog.resources.agents.calls import ENVIRONMENT, AgentCall
from watchdog.resources.agents.running import HEAD_MAX, TAIL_MAX, run
from watchdog.system import libc


def shell(line, timeout_ms=60_000, cgroup=""):
    """Run a line of sh."""
    call = AgentCall(("sh", "-c", line), ENVIRONMENT, timeout_ms, leaves_daemons=True)
    return asyncio.run(run(call, cgroup))


def test_of_100_mb_only_the_beginning_and_the_end_are_kept() -> None:
    """The reason of a failure is at the end."""
    exited = shell("head -c 100000000 /dev/zero; echo the end; exit 4")
    assert (exited.code, len(exited.output)) == (4, HEAD_MAX + TAIL_MAX)
    assert exited.output.endswith("the end\n")


def test_endless_output_does_not_delay_the_timeout() -> None:
    """The reader must give the timer its turn."""
    assert shell("yes", 100).error == "timed out after 100ms"


def test_a_cancelled_call_is_killed_with_its_children(tmp_path) -> None:
    """A start must not continue after the lease has expired."""
    os.mkfifo(fifo := tmp_path / "fifo")

    async def story():
        call = AgentCall(("sh", "-c", f"sleep 600 & echo $! >{fifo}; wait"), ENVIRONMENT, 60_000)
        async with asyncio.TaskGroup() as group:
            task = group.create_task(run(call))
            pidfd = libc.pidfd_open(int(await asyncio.to_thread(fifo.read_text)))
            task.cancel()
        return pidfd

    pidfd = asyncio.run(story())
    assert select.select([pidfd], [], [], 60)[0]
    os.close(pidfd)


def test_a_daemon_can_write_after_its_parent_has_exited(tmp_path) -> None:
    """Scripts often start a server with `&`, and without a redirection."""
    os.mkfifo(fifo := tmp_path / "fifo")
    assert shell(f"(exec 3>{fifo}; head -c 1000000 /dev/zero; echo $? >&3) &").code == 0
    assert fifo.read_text() == "0\n"


def test_a_command_is_not_run_if_it_cannot_enter_its_cgroup(tmp_path) -> None:
    """It could not be killed there."""
    assert "in the cgroup" in shell(f"touch {tmp_path}/ran", cgroup=f"{tmp_path}/none").error
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize("disposition", [signal.SIG_DFL, signal.SIG_IGN])
def test_a_monitor_does_not_inherit_an_ignored_signal(disposition) -> None:
    call = AgentCall(("sh", "-c", "kill -HUP $$"), ENVIRONMENT, 60_000)
    before = signal.signal(signal.SIGHUP, disposition)
    try:
        assert asyncio.run(run(call)).code == -signal.SIGHUP
    finally:
        signal.signal(signal.SIGHUP, before)


CLOSE = """
import os
from watchdog.resources.agents import running

def refuse(path):
    raise OSError(23, "Too many open files in system")

for number in (40, 41, 900):
    os.dup2(0, number)
listdir = os.listdir
os.listdir = {listdir}
running._close_all_but(41)
os._exit(0 if set(listdir("/proc/self/fd")) == {{"0", "41"}} else 1)  # 0 is the listing's
"""


@pytest.mark.parametrize("listdir", ["listdir", "refuse"])
def test_a_subreaper_closes_all_other_descriptors_even_if_it_cannot_list_them(listdir) -> None:
    """If it exited instead, nothing would kill the agent at its timeout."""
    argv = [sys.executable, "-c", CLOSE.format(listdir=listdir)]
    assert subprocess.call(argv, stdin=subprocess.DEVNULL, timeout=60) == 0
