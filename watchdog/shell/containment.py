"""Keeps a bug in the code that only reports on the cluster from ending the node process.

Any other unexpected exception ends the process, which releases the VIPs. Probes and predictions
have the same inputs on all nodes, so a bug in them would end each successor as well.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, ParamSpec

from watchdog.log.tracebacks import traceback_text
from watchdog.log.writer import LogWriter

RESTART_S: Final = 5.0

Parameters = ParamSpec("Parameters")


class Containment:
    """Runs callbacks and tasks so that their exceptions are logged instead of raised."""

    def __init__(self, log: LogWriter) -> None:
        self._log = log
        self._errors = 0
        self.failed_tasks = 0
        """The number of crashed tasks that await a restart, and whose results may be stale."""

    def log_error(self, error: Exception) -> None:
        """Log `error` if it is the 1st, 2nd, 4th, 8th and so on."""
        self._errors += 1
        if self._errors.bit_count() == 1:
            why = traceback_text(error, last=5)
            self._log.error("status_crashed", why=why, count=self._errors)

    def wrap(self, callback: Callable[Parameters, None]) -> Callable[Parameters, None]:
        def contained(*args: Parameters.args, **kwargs: Parameters.kwargs) -> None:
            try:
                callback(*args, **kwargs)
            except Exception as error:  # noqa: BLE001 see the module's docstring
                self.log_error(error)

        return contained

    async def run(self, task: Callable[[], Awaitable[None]]) -> None:
        """Run the endless `task`, and restart it after an exception."""
        while True:
            # In a task of its own, so that an exception cannot swallow the cancellation.
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._attempt(task))
            self.failed_tasks += 1
            await asyncio.sleep(RESTART_S)
            self.failed_tasks -= 1

    async def _attempt(self, task: Callable[[], Awaitable[None]]) -> None:
        try:
            await task()
        except Exception as error:  # noqa: BLE001 see the module's docstring
            self.log_error(error)
