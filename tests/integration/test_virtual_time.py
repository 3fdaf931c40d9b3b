"""The virtual clock of the integration tests."""

import asyncio
import os
import subprocess
import time

import pytest

from ipc.client import call
from ipc.framing import pack_reply
from ipc.words import OK
from watchdog.system import libc
from watchdog.timing import clock
from watchdog.timing.instant import MS


def test_a_stall_takes_no_time_and_all_clocks_agree_on_a_sleep():
    async def elapsed():
        clocks = (asyncio.get_running_loop().time, time.monotonic, clock.boot_s)
        before = [read() for read in clocks]
        clock.pause(0.05)
        await asyncio.sleep(1)
        return [read() - start for read, start in zip(clocks, before, strict=True)]

    assert asyncio.run(elapsed()) == pytest.approx([1, 1, 1], abs=0.001)


@pytest.mark.parametrize("stall_s", [0, 0.2])
def test_a_timerfd_expires_at_the_virtual_time_that_was_set_last(stall_s):
    async def elapsed_s(fd):
        expired, began_s = asyncio.Event(), clock.boot_s()
        asyncio.get_running_loop().add_reader(fd, expired.set)
        clock.pause(stall_s)
        for delay_ms in (50, 100):
            libc.timerfd_settime(fd, clock.boot_ns() + delay_ms * MS)
        await expired.wait()
        return clock.boot_s() - began_s

    with os.fdopen(libc.timerfd_create(), "rb", buffering=0) as timer:
        assert asyncio.run(elapsed_s(timer.fileno())) == pytest.approx(0.1, abs=0.001)


def test_the_clock_continues_after_the_loop_has_closed():
    before = clock.boot_s()
    asyncio.run(asyncio.sleep(1))
    time.sleep(0.02)
    assert clock.boot_s() - before > 1.01


def test_a_loop_that_never_waits_reaches_its_timeout():
    async def spin():
        async with asyncio.timeout(0.01):
            while True:  # noqa: ASYNC110
                await asyncio.sleep(0)

    with pytest.raises(TimeoutError):
        asyncio.run(spin())


@pytest.mark.parametrize(("script", "real_s"), [("read line", 0.015), ("while :; do :; done", 0.2)])
def test_a_child_process_slows_the_clock_down_but_does_not_stop_it(script, real_s):
    with subprocess.Popen(["sh", "-c", script], stdin=subprocess.PIPE) as child:
        began = time.perf_counter()
        asyncio.run(asyncio.sleep(0.02))
        child.kill()
    assert time.perf_counter() - began > real_s


def test_a_stall_of_the_server_does_not_use_up_the_timeout_of_a_client(tmp_path):
    async def answer(reader, writer):
        await reader.read(1024)
        clock.pause(0.4)
        writer.write(pack_reply(OK, {"late": True}))
        writer.close()

    async def ask():
        async with await asyncio.start_unix_server(answer, tmp_path / "s"):
            return await asyncio.to_thread(call, tmp_path / "s", "status", timeout_s=0.3)

    assert asyncio.run(ask()) == {"late": True}
