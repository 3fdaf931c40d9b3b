"""Cancels an operation as soon as it is no longer needed."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

POLL_S: Final = 0.02
Result = TypeVar("Result")


async def while_wanted(work: Awaitable[Result], is_wanted: Callable[[], bool]) -> Result:
    """Await `work`, or cancel it and raise InterruptedError once `is_wanted` is false.

    What the server was already asked to do may still complete.
    """
    loop = asyncio.get_running_loop()
    timer: asyncio.Handle

    def check() -> None:
        nonlocal timer
        if is_wanted():
            timer = loop.call_later(POLL_S, check)
        else:
            limit.reschedule(0)

    limit, timer = asyncio.timeout(None), loop.call_soon(check)
    try:
        async with limit:
            return await work
    except TimeoutError:
        if limit.expired():
            raise InterruptedError("the switchover or failover was cancelled") from None
        raise
    finally:
        timer.cancel()
