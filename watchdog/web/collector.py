"""Collects the data for the web page on demand, at most once a second for all browsers.

All nodes' histories are costly to read, so they are reread only every 30 s or after an election.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from watchdog.history.causes import Explanation, explain
from watchdog.history.moves import NodeHistory, find
from watchdog.status.reply import StatusReply
from watchdog.timing import clock
from watchdog.web.history import HistoryClient
from watchdog.web.node_client import NodeClient
from watchdog.web.other_nodes import OtherNodes
from watchdog.web.overview import NodeReport, overview
from watchdog.web.page import render

FRESH_S: Final = 1.0
HISTORY_S: Final = 30.0
OUTAGE_S: Final = 3.0
"""The interval between readings of the histories while no node has the VIPs."""
MOVES_MAX: Final = 8


class PageCollector:
    def __init__(
        self,
        names: tuple[str, ...],
        local: str,
        node: NodeClient,
        others: OtherNodes,
        history: HistoryClient,
        now_s: Callable[[], float] = clock.boot_s,
    ) -> None:
        """`names` is the member list to use until the node process has returned a status."""
        self._names = names
        self._local = local
        self._node = node
        self._others = others
        self._history = history
        self._now_s = now_s
        self._lock = asyncio.Lock()
        self._page = b""
        self._until_s = 0.0
        self._moves: dict[int, Explanation] = {}
        """The explanations of the most recent coordinator changes by term, the newest first."""
        self._silent = ""
        self._moves_of: object = None
        self._moves_until_s = 0.0

    async def latest(self) -> bytes:
        async with self._lock:
            if self._now_s() >= self._until_s:
                until_s = self._now_s() + FRESH_S
                self._page, self._until_s = await self._render(), until_s
            return self._page

    async def _render(self) -> bytes:
        latest = await self._node.latest()
        if latest.status is not None and latest.status["local"] == self._local:
            self._names = self._others.follow(latest.status)
        async with asyncio.TaskGroup() as tasks:
            asked = tasks.create_task(self._others.latest())
            if latest.status is not None:
                tasks.create_task(self._read_history(latest.status))
        views = {view.name: view for view in asked.result()}
        views[self._local] = NodeReport(self._local, latest.status, latest.why)
        members = [views[name] for name in self._names]
        seen = overview(
            self._local, members, [*self._moves.values()], self._silent, clock.wall_ms()
        )
        return render(seen)

    async def _read_history(self, status: StatusReply) -> None:
        present = status["term"], status["coordinator"], status["coordinator_ready"]
        if present == self._moves_of and self._now_s() < self._moves_until_s:
            return
        self._moves_of, self._moves_until_s = present, self._now_s() + HISTORY_S
        histories = await self._history.latest()
        if isinstance(histories, str):
            self._silent = f"The histories cannot be read: {histories}"
            return
        await self._explain(histories)
        # The newest pages alone may not reach back to the start of the last move.
        last = await self._history.last_move()
        if not isinstance(last, str) and (move := last.move) is not None:
            self._keep([explain(move, last.histories)])
        if any(one.move.delay_ms is None for one in self._moves.values()):
            self._moves_until_s = self._now_s() + OUTAGE_S
        silent = [f"{one.name}: {one.error}" for one in histories if one.error]
        self._silent = f"History unavailable from {'; '.join(silent)}" if silent else ""

    async def _explain(self, histories: list[NodeHistory]) -> None:
        found = []
        for move in find(histories)[-MOVES_MAX:]:
            found.append(explain(move, histories))
            await asyncio.sleep(0)  # health checks are answered between two explanations
        self._keep(found)

    def _keep(self, explanations: list[Explanation]) -> None:
        """Cache the explanations of VIP moves, keeping the more complete one for each move."""
        # An outage or a pending move is part of whichever move completes it.
        found = {term: one for term, one in self._moves.items() if one.move.delay_ms is not None}
        for new in explanations:
            old = found.get(new.move.term)
            if old is None or len(new.unknown) <= len(old.unknown):
                found[new.move.term] = new
        self._moves = dict(sorted(found.items(), reverse=True)[:MOVES_MAX])
