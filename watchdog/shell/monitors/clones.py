"""Raises an alarm while a node and its clone both run; restarts this one if the clone is gone."""

import asyncio
from collections.abc import Callable
from typing import Final

from watchdog.core.events import AlarmReported
from watchdog.shell.inbox import Inbox
from watchdog.shell.transport import link
from watchdog.shell.transport.peers import Peers

DUPLICATE_NODE: Final = "DUPLICATE_NODE"
POLL_S: Final = 0.5


class CloneMonitor:
    """Raises an alarm when the peer connections show two running instances of the same node."""

    def __init__(
        self,
        node: str,
        peers: Peers,
        inbox: Inbox,
        now_ns: Callable[[], int],
        restart: Callable[[], None],
    ) -> None:
        """`restart` is called repeatedly while this process should be replaced by a new one."""
        self._node = node
        self._peers = peers
        self._inbox = inbox
        self._now_ns = now_ns
        self._restart = restart
        self._text = ""

    async def run(self) -> None:
        while True:
            if not self._text:
                await self._peers.duplicate_seen.wait()
            self._peers.duplicate_seen.clear()
            self._update(self._now_ns())
            await asyncio.sleep(POLL_S)

    def _update(self, now_ns: int) -> None:
        links = self._peers.links()
        opinions = {
            link.name: link.duplicates.opinion(now_ns, is_connected=link.has_lasted(now_ns))
            for link in links
        }
        cloned = (link.name for link in links if link.duplicates.has_duplicate(now_ns))
        text = link.own_problem(self._node, opinions)
        text = text or next(map(link.peer_problem, cloned), "")
        if text != self._text:
            self._text = text
            self._inbox.put_local(AlarmReported(DUPLICATE_NODE, text))
        if link.may_restart(opinions):
            self._restart()
