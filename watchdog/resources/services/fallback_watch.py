"""Runs the commands of `rules/fallback` on the local MariaDB, one at a time."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from lifecheck.probes import outcomes
from watchdog.log.phase_name import phase_name
from watchdog.log.writer import LogWriter
from watchdog.resources.services.rules import fallback, transitions
from watchdog.resources.services.rules.fallback import Command, Facts, Fallback
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import PeerDisks
from watchdog.resources.services.semi_sync import SemiSync

STEADY_POLL_S: Final = 1.0
CHANGING_POLL_S: Final = 0.25
COMMAND_TIMEOUT_S: Final = 10


class FallbackWatch:
    """It calls `wake` when the planner must decide again."""

    def __init__(
        self,
        name: str,
        server: SemiSync,
        planner: ServicePlanner,
        log: LogWriter,
        wake: Callable[[], None],
    ) -> None:
        self._name, self._server, self._planner = name, server, planner
        self._log, self._wake = log, wake
        self._state = Fallback()
        self._turn = asyncio.Lock()
        self._due = asyncio.Event()
        self._inputs: object = None
        self._problem = ""

    def step(self) -> None:
        """Call this after the planner has decided."""
        self._enter(fallback.observed(self._state, self._facts))
        if (inputs := (self._command, len(self._facts.running))) != self._inputs:
            self._inputs = inputs
            self._due.set()

    async def prepare_promotion(self) -> str:
        """Make commits wait, as the claim may list a replica. Return why that has failed, or ""."""
        try:
            async with asyncio.timeout(COMMAND_TIMEOUT_S), self._turn:
                await self._server.execute(Command.READ)  # for the lock
                reading = await self._server.execute(Command.START_WAITING)
        except OSError as error:
            return f"cannot enable semi-synchronous replication: {_text_of(error)}"
        if not reading.is_synchronous:
            return "semi-synchronous replication stays off; see the server's log"
        self._enter(fallback.prepared(self._state))
        return ""

    async def run(self) -> None:
        while True:
            self._due.clear()
            try:
                async with asyncio.timeout(COMMAND_TIMEOUT_S), self._turn:
                    await self._poll()
                self._problem = ""
            except OSError as error:
                if self._problem != (why := _text_of(error)) and not self._is_steady:
                    self._problem = why
                    self._log.warning("service_fallback_failed", service=self._name, why=why)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(STEADY_POLL_S if self._is_steady else CHANGING_POLL_S):
                    await self._due.wait()

    async def _poll(self) -> None:
        phase, command = self._state.phase, self._command
        if command:
            reading = await self._server.execute(command)
            if self._state.phase is phase and self._command:
                self._enter(fallback.after_reading(self._state, reading, self._facts))

    def _enter(self, state: Fallback) -> None:
        old, new, self._state = self._state.phase, state.phase, state
        if type(old) is type(new):
            return
        transitions.check(transitions.FALLBACK, old, new)
        name, before = self._name, self._facts.service.peer_disks
        self._planner.apply(name, fallback.peer_disks(new, before))
        was, phase = phase_name(type(old)), phase_name(type(new))
        self._log.info("service_fallback_phase", service=name, phase=phase, was=was)
        if isinstance(new, fallback.Alone):
            self._log.warning("service_fallback_began", service=name)
        elif isinstance(new, fallback.Synchronous) and before is PeerDisks.OUTDATED:
            self._log.info("service_fallback_ended", service=name)
        self._wake()

    @property
    def _facts(self) -> Facts:
        planner = self._planner
        return Facts(planner.services[self._name], planner.election, planner.now)

    @property
    def _command(self) -> Command | None:
        planner = self._planner
        if self._name not in planner.services:  # removed, and this task is being cancelled
            return None
        is_obeyed = fallback.is_obeyed(self._state, planner.election)
        is_binding = planner.may_write_alone(self._name, is_obeyed=is_obeyed)
        return fallback.command(self._state, self._facts, is_binding=is_binding)

    @property
    def _is_steady(self) -> bool:
        phase, stall, _ = self._state
        is_healthy = isinstance(phase, fallback.Synchronous) and not stall
        return is_healthy or isinstance(phase, fallback.Inactive | fallback.Alone)


def _text_of(error: OSError) -> str:
    return outcomes.clean(str(error)) or f"no answer within {COMMAND_TIMEOUT_S} s"
