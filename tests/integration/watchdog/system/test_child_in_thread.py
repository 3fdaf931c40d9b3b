"""The service runner reaps orphans in one thread while another may start a command."""

import subprocess
import sys

RUNNER = """
import asyncio, os, signal, time
from watchdog.system.child_process import ChildProcess, popen, reap_orphans

def start_and_stall(output):
    pid = popen(["sh", "-c", "exit 7"], output)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    time.sleep(0.1)
    return pid

async def command():
    return await ChildProcess(start_and_stall, 1).wait()

async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGCHLD, reap_orphans)
    print(await asyncio.to_thread(asyncio.run, command()))

asyncio.run(main())
"""
ABANDONED = """
import asyncio, os, signal
from watchdog.system.child_process import ChildProcess, popen, reap_orphans

async def command():
    return ChildProcess(lambda output: popen(["sleep", "60"], output), 1).pid

async def main():
    pid = await asyncio.to_thread(asyncio.run, command())
    os.kill(pid, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    reap_orphans()
    print(os.path.exists(f"/proc/{pid}"))

asyncio.run(main())
"""


def test_a_command_that_exits_at_once_is_not_taken_for_an_orphan():
    assert subprocess.check_output((sys.executable, "-c", RUNNER), timeout=60) == b"7\n"


def test_a_command_that_exits_after_its_event_loop_has_closed_is_reaped():
    assert subprocess.check_output((sys.executable, "-c", ABANDONED), timeout=60) == b"False\n"
