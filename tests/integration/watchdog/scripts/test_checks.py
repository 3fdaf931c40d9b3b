"""A check command whose script runner is killed."""

import os
import subprocess
import sys

from watchdog.guardian.programs import processes
from watchdog.system import libc

RUNNER = """
import asyncio, sys, types
from watchdog.scripts.checks import CheckCommand, OrphanTerminator

async def main():
    options = {"argv": ["sh", "-c", sys.argv[1]], "user": "", "style": "exit"}
    command = CheckCommand(types.SimpleNamespace(options=options), OrphanTerminator())
    task = asyncio.create_task(command.run())
    await asyncio.to_thread(input)
    print(flush=True)
    await task

asyncio.run(main())
"""


def test_a_hung_command_does_not_outlive_a_killed_runner_even_if_it_ignores_sigterm(tmp_path):
    os.mkfifo(fifo := tmp_path / "pid")
    argv = [sys.executable, "-c", RUNNER, f"trap '' TERM; sleep 60 & echo $! >'{fifo}'; wait"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as runner:
        hung = libc.pidfd_open(int(fifo.read_text()))
        runner.stdin.write(b"\n")
        runner.stdout.readline()  # the runner is back in its event loop
        runner.kill()
    assert processes.has_exited(hung, 30_000)
    os.close(hung)
