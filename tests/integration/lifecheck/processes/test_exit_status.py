"""The exit status of a monitored process is logged if the kernel provides it, and never guessed."""

import asyncio
import os
import signal
import subprocess

import pytest

from harness.process_lab import ACCELERATED, prefix, sleeper, state, title, until, watching
from lifecheck.processes import counter
from lifecheck.processes.accelerators import PROCESS_CONNECTOR
from lifecheck.processes.counter import describe_exit, reaped_status, zombie_status
from watchdog.system import libc


@pytest.mark.parametrize(
    ("command", "how"), [("kill -9 $$", "signal 9"), ("exit 3", "exit code 3"), ("exit 0", None)]
)
def test_proc_has_a_non_zero_status_until_the_process_is_reaped(command, how):
    child = subprocess.Popen(["/bin/sh", "-c", f"read go; {command}"], stdin=subprocess.PIPE)
    fd = libc.pidfd_open(child.pid)
    assert (reaped_status(fd), zombie_status(child.pid, fd)) == (None, None)
    child.stdin.close()
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    status = zombie_status(child.pid, fd)
    assert (status and describe_exit(status)) == how
    child.wait()
    assert zombie_status(child.pid, fd) is None
    status = reaped_status(fd)
    assert status is None or describe_exit(status) == (how or "exit code 0"), (
        "None before Linux 6.15"
    )
    os.close(fd)


@ACCELERATED
def test_the_signal_is_logged_after_the_exit_is_reported(names):
    async def story():
        name = title()
        with sleeper(name) as child:
            async with watching(prefix(name), names=names) as watched:
                await watched.until_alive(1)
                at_report = []
                watched.on_change = lambda: at_report.append(
                    "process_ended" in watched.log.fields_of
                )
                os.kill(child.pid, signal.SIGTERM)
                await until(lambda: "process_ended" in watched.log.fields_of)
                assert watched.log.fields_of["process_ended"] == {
                    "pid": child.pid,
                    "how": "signal 15",
                    "code": -15,
                }
                assert at_report[0] is False
                assert state(child.pid) == "Z"

    asyncio.run(story())


@pytest.mark.needs("process_connector")
def test_the_process_connector_has_the_status_on_a_kernel_without_pidfd_info(monkeypatch):
    monkeypatch.setattr(counter, "_GET_INFO", 0)

    async def story():
        name = title()
        with sleeper(name) as child:
            async with watching(prefix(name), names=[PROCESS_CONNECTOR]) as watched:
                await watched.until_alive(1)
                child.kill()
                child.wait()
                await until(lambda: "process_ended" in watched.log.fields_of)
                assert watched.log.fields_of["process_ended"] == {
                    "pid": child.pid,
                    "how": "signal 9",
                    "code": -9,
                }

    asyncio.run(story())
