"""A daemon that answers the command `history` from histories in memory, page by page."""

import base64
from collections.abc import Sequence
from typing import Any

from watchdog.history.moves import NodeHistory
from watchdog.log.history_format import MOVES, HistoryPage, compress_page, line, pack


class FakeDaemon:
    """Has `size` entries in each page. `asked`: the requests so far."""

    def __init__(self, histories: Sequence[NodeHistory], size: int = 1000) -> None:
        self.histories = {history.name: history for history in histories}
        self.size = size
        self.asked: list[dict[str, Any]] = []

    def history(self, fields: dict[str, Any]) -> dict[str, Any]:
        """As `local.Daemon.history`."""
        self.asked.append(fields)
        names = [fields["node"]] if fields.get("node") else list(self.histories)
        nodes = {name: self._answer(self.histories[name], fields) for name in names}
        return {"schema": 1, "local": next(iter(self.histories)), "nodes": nodes}

    def _answer(self, history: NodeHistory, fields: dict[str, Any]) -> dict[str, Any]:
        if history.error:
            return {"fault": history.error}
        before, until_ms = fields.get("before", 0), fields.get("until_ms", 0)
        wanted = [
            entry
            for entry in history.entries
            if (not before or entry.no < before)
            and (not until_ms or entry.at_ms <= until_ms)
            and (not fields.get("moves") or entry.event in MOVES)
        ]
        page = wanted[-self.size :]
        lines = b"".join(
            line(e.no, pack(e.part, e.level, e.event, e.fields, e.at_ms, e.boot_ms)) for e in page
        )
        data = base64.b64encode(compress_page(HistoryPage(lines, 0)).lines).decode()
        older = page[0].no if len(wanted) > len(page) else 0
        return {"ahead_ms": history.ahead_ms, "before": older, "page": data}
