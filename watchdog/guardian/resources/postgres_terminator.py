"""Knows which database server must end with the tenure, and ends it.

The keeper names the server while it runs. It may be dead or hang when the tenure ends.
"""

from collections.abc import Callable
from typing import Final

from watchdog.child.packets import ServerFound
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.resources import database
from watchdog.guardian.resources.database import ProcessKiller
from watchdog.guardian.rules.actions import Input, ServerKilled, ServerRegistered
from watchdog.timing.instant import MS

LOOK_NS: Final = 2 * MS
"""Pause between two looks at what was killed. The kernel reports no end of all."""


class PostgresTerminator:
    """`feed` takes the inputs for the deadline."""

    def __init__(self, loop: EventLoop, log: GuardianLog, feed: Callable[[Input], None]) -> None:
        self.owner = 0
        """The user whose servers the keeper may name; 0: any."""
        self.store: Callable[[str], None] = lambda _: None
        """Informs the sentinel."""
        self._loop = loop
        self._log = log
        self._feed = feed
        self._enders: dict[str, ProcessKiller | None] = {}
        self._ending = ""
        self._is_waiting = False

    @property
    def is_ending(self) -> bool:
        """True while a server was killed, and a process of it is left."""
        return bool(self._ending)

    def name(self, found: ServerFound) -> str:
        """Take what the keeper has found. Returns why a primary cannot be ended; empty: it can."""
        text = ""
        if found.is_primary:
            try:
                server = database.identify(found.pid, self.owner, is_alone=found.is_alone)
            except OSError as error:
                return error.strerror or str(error)
            text = server.text
            if not text:
                return f"its paths are too long, or have odd characters: {server.folder!r}"
            self._enders[text] = ProcessKiller(server)
        for other in self._enders.keys() - {text, self._ending}:
            self._forget(other)
        self.store(text)
        self._feed(ServerRegistered(text))
        return ""

    def end(self, text: str) -> None:
        """Kill the server, also one that an earlier guardian has stored. ServerEnded follows."""
        if text != self._ending:
            self._ending = text
            self._enders.setdefault(text, ProcessKiller.of(text))
        self._look()

    def _look(self) -> None:
        ender = self._enders.get(self._ending)
        is_first = ender is not None and not ender.has_killed
        left = ender.end() if ender else ""
        if left and is_first:
            self._log.warning("server_killed", left=left)
        if left:
            self._wait()
            return
        ended, self._ending = self._ending, ""
        self._forget(ended)
        self._feed(ServerKilled(ended))

    def _wait(self) -> None:
        if not self._is_waiting:
            self._is_waiting = True
            self._loop.call_in(LOOK_NS, self._look_again)

    def _look_again(self) -> None:
        self._is_waiting = False
        if self._ending:
            self._look()

    def _forget(self, text: str) -> None:
        ender = self._enders.pop(text, None)
        if ender:
            ender.close()
