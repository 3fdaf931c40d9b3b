"""Calls that may hang run in threads. The loop and the process do not hang with them."""

import asyncio
import subprocess
import sys
import threading

import pytest

from lifecheck.probes.limits import THREAD_NAME, HangingError, ThreadRunner
from tests.integration.probing import until
from tests.support import REPOSITORY


def _threads(but: set[threading.Thread]) -> int:
    return sum(thread.name == THREAD_NAME and thread not in but for thread in threading.enumerate())


def test_results_and_errors_of_the_call_are_passed_on() -> None:

    def missing() -> int:
        raise FileNotFoundError(2, "x")

    async def story() -> None:
        offload: ThreadRunner[int] = ThreadRunner("looking")
        assert await offload.call(lambda: 7) == 7
        with pytest.raises(FileNotFoundError):
            await offload.call(missing)
        with pytest.raises(ValueError, match="invalid literal"):
            await offload.call(lambda: int("x"))
        assert await offload.call(lambda: 8) == 8

    asyncio.run(story())


def test_while_a_call_hangs_no_other_is_begun() -> None:
    """Otherwise a dead mount would collect one thread per run."""
    release = threading.Event()

    async def story() -> None:
        before = set(threading.enumerate())  # threads of other tests, which are about to end
        offload: ThreadRunner[bool] = ThreadRunner("checking /mount")
        for _ in range(3):
            with pytest.raises((TimeoutError, HangingError)):
                async with asyncio.timeout(0.02):
                    await offload.call(release.wait)
            assert _threads(before) == 1
        with pytest.raises(HangingError, match=r"checking /mount .* 0 s"):
            await offload.call(release.wait)
        release.set()
        await until(lambda: _threads(before) == 0)
        assert await offload.call(release.wait), "it works again"
        await until(lambda: _threads(before) == 0)

    asyncio.run(story())


def test_the_clean_up_waits_for_the_thread_without_blocking_the_loop() -> None:
    """A descriptor must not be closed while the thread uses it."""
    release, closed = threading.Event(), threading.Event()

    async def story() -> None:
        offload: ThreadRunner[bool] = ThreadRunner("looking")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.02):
                await offload.call(release.wait)
        offload.afterwards(closed.set)
        assert not closed.wait(0.05)
        release.set()
        assert closed.wait(5)

    asyncio.run(story())


def test_a_call_that_returns_after_the_loop_has_closed_is_harmless() -> None:
    """Its result is dropped."""
    release = threading.Event()

    async def story() -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.02):
                await ThreadRunner[bool]("looking").call(release.wait)

    asyncio.run(story())
    release.set()
    for thread in threading.enumerate():
        if thread.name == THREAD_NAME:
            thread.join(5)


PROGRAM = """
import asyncio, time
from lifecheck.probes.limits import ThreadRunner

async def story():
    try:
        async with asyncio.timeout(0.05):
            await ThreadRunner("looking").call(lambda: time.sleep(60))
    except TimeoutError:
        print("left")

asyncio.run(story())
"""


def test_a_hung_call_does_not_delay_process_exit() -> None:
    """An executor would wait for its threads at the exit. A daemon thread does not."""
    words = [sys.executable, "-c", PROGRAM]
    ran = subprocess.run(words, cwd=REPOSITORY, capture_output=True, timeout=30, check=True)
    assert ran.stdout == b"left\n"
