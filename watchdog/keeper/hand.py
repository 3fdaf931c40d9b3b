"""Acts on the PostgreSQL server of this node: stops its receiver, points it at a node, promotes it.

Everything goes through SQL, so the server itself writes its settings.  `ALTER SYSTEM` cannot run
beside another statement.
"""

import asyncio
from pathlib import Path
from typing import Final

from watchdog.keeper import postmaster
from watchdog.keeper.errands import Errands
from watchdog.keeper.informant import Informant
from watchdog.keeper.look import Looker, identify
from watchdog.keeper.postmaster import Postmaster
from watchdog.keeper.replication import Replication
from watchdog.keeper.rules import synchronous
from watchdog.keeper.rules.orders import (
    Detach,
    Follow,
    Leave,
    Order,
    Promote,
    Rejoin,
    Resume,
    ShutDown,
    Start,
    Stopped,
)
from watchdog.keeper.rules.server import Server
from watchdog.keeper.session import Session
from watchdog.keeper.shutdown import shut_down

ORDER_S: Final = 10.0
"""Time limit of Detach and Follow."""
PROMOTE_S: Final = 25
"""Time limit of a promotion: below the time for which the election waits."""
POLL_S: Final = 0.005
RECEIVES: Final = "SELECT count(*) FROM pg_stat_wal_receiver"
NAMES: Final = "SELECT current_setting('synchronous_standby_names')"


class Hand:
    """Runs orders against the local server."""

    def __init__(
        self,
        data: str,
        user: str,
        replication: Replication,
        informant: Informant | None = None,
        errands: Errands | None = None,
    ) -> None:
        self._informant = informant
        self._errands = errands
        self._progress = ""
        self._names: str | None = None
        """`synchronous_standby_names` of the server that was shut down."""
        self._data = data
        self._user = user
        self._replication = replication

    async def look(self) -> Server:
        """Look at the server after an order, without waiting for the next regular look."""
        looker = Looker(self._data, self._user, self._informant)
        found = await looker.look()
        looker.close()
        return found

    async def carry_out(self, order: Order) -> Stopped | None:
        """Do it. Raises OSError, RefusedError, ProtocolError, ValueError."""
        match order:
            case ShutDown(_, drain_ms):
                return await self._shut_down(drain_ms / 1000)
            case Resume() | Start() | Rejoin():
                if self._errands is None:
                    raise ValueError("this keeper cannot start a server")
                node = "" if isinstance(order, Resume) else order.node
                await self._errands.run(type(order).__name__.lower(), node)
                return None
        running = postmaster.find(Path(self._data))
        if running is None:
            raise ConnectionRefusedError("it does not run")
        limit_s = PROMOTE_S + 1 if isinstance(order, Promote) else ORDER_S
        async with asyncio.timeout(limit_s):
            session = await Session.log_in(running, self._user)
            try:
                return await self._perform(session, running, order)
            finally:
                session.close()

    async def _perform(self, session: Session, server: Postmaster, order: Order) -> Stopped | None:
        match order:
            case Detach():
                await self._replication.disconnect(session, server)
                await _until_silent(session)
                (names,) = await session.ask(NAMES)
                place = await identify(self._data, self._user)
                return Stopped(*place, synchronous.read(names or ""))
            case Follow(node):
                await self._replication.follow(session, server, node)
            case Leave():
                if self._informant is not None:
                    await self._informant.leave(server.pid)
            case Promote():
                await self._replication.prepare_promotion(session)
                if self._informant is not None:  # from now on it must end with the lease
                    await self._informant.tell(server.pid, is_primary=True)
                (done,) = await session.ask(f"SELECT pg_promote(true, {PROMOTE_S})")
                if done != "t":
                    raise TimeoutError(f"it was not promoted within {PROMOTE_S} s")
                # Until there is a checkpoint, `pg_rewind` does not see the new timeline here.
                await session.begin("CHECKPOINT")
        return None

    @property
    def progress(self) -> str:
        """What the present order does, for operators; "" if there is nothing to say."""
        return self._progress or (self._errands.progress if self._errands else "")

    async def _shut_down(self, drain_s: float) -> Stopped:
        """The setting is read first, because the server cannot be asked later."""
        names = self._names
        running = postmaster.find(Path(self._data))
        if running is not None and not running.is_stopping:
            async with asyncio.timeout(ORDER_S):
                session = await Session.log_in(running, self._user)
                try:
                    (names,) = await session.ask(NAMES)
                finally:
                    session.close()
        self._names = names
        try:
            found = await shut_down(Path(self._data), self._user, drain_s, self._tell)
        finally:
            self._progress = ""
        return Stopped(found.system, found.timeline, found.end, synchronous.read(names or ""))

    def _tell(self, text: str) -> None:
        self._progress = text


async def _until_silent(session: Session) -> None:
    """Wait until the WAL receiver has ended. No event of PostgreSQL reports that."""
    while True:
        if await session.ask(RECEIVES) == ("0",):
            return
        await asyncio.sleep(POLL_S)
