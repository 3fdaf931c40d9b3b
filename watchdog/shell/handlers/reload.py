"""Forwards reload requests to the privileged (guardian) process and keeps the last outcome.

A request is answered by the first reload that began after it, because an earlier one may have read
the configuration file before the operator saved it. This module also logs which peers run a
different configuration.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from ipc.messages import Client, Reload, Reply, bad, ok
from watchdog.core.status import CoreStatus
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import DRY_RUN, RELOAD, PlanFeed
from watchdog.plan.model import Plan
from watchdog.shell.monitors.hook_digests import HOOK
from watchdog.shell.monitors.restart_files import CONFIG_FILE_INVALID, KEY_FILE_OUTDATED
from watchdog.timing import clock

EARLIER: Final = (
    "the main process of the daemon is an earlier version that cannot reload; nothing was "
    "changed. Restart the daemons one at a time, standbys first"
)
POLL_S: Final = 5.0
STEP_S: Final = 0.01
"""Delay after a reload, so that the new configuration is in effect when peers are compared."""
SHOWN: Final = ("at", "by", "ok", "changes", "restart", "faults")
"""The fields of a reload outcome that `status` shows."""


class ReloadHandler:
    """Handles `reload` requests. `plan` returns the configuration, `core` the election state."""

    def __init__(
        self,
        feed: PlanFeed | None,
        plan: Callable[[], Plan],
        core: Callable[[], CoreStatus],
        log: LogWriter,
    ) -> None:
        self._feed = feed
        self._plan = plan
        self._core = core
        self._log = log
        self._waiting: dict[asyncio.Future[dict[str, Any]], tuple[bool, int]] = {}
        self._logged: dict[str, list[str]] = {}
        self.last: dict[str, Any] | None = None
        """The outcome of the last reload, or None if there has been none."""
        self.has_gate = False
        """Whether the nftables VIP filter was in use after the last reload; it needs a VIP."""
        if feed is not None:
            feed.on_outcome = self._on_outcome

    async def ask(self, client: Client, request: Reload) -> Reply:
        """Ask the privileged process to reload the configuration, and reply with the outcome."""
        node = self._plan().node
        if self._feed is None:
            return bad(EARLIER)
        if request.node not in (None, node.name):
            return bad(f"this daemon is {node.name}, not {request.node}")
        about: dict[str, object] = {"node": node.name, "file": node.file}
        if request.file not in (None, node.file):
            return ok(about)
        finished: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._waiting[finished] = request.dry_run, clock.boot_ns()
        self._feed.notify(DRY_RUN if request.dry_run else RELOAD, client.uid)
        try:
            outcome = await finished
        finally:
            del self._waiting[finished]
        await asyncio.sleep(STEP_S)
        self._log_differences()
        differing = {name: tables for name, tables in self._tables().items() if tables}
        members = self._differing_members(outcome)
        return ok(
            about
            | {key: outcome[key] for key in (*SHOWN, "code", "dry_run", "warnings")}
            | {"notices": list(self._notices(outcome)), "members_differ": members}
            | {"differing": {} if request.dry_run else differing}
        )

    async def run(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            self._log_differences()

    def warnings(self) -> Iterator[str]:
        if self.last is None:
            return
        if not self.last["ok"]:
            error = self.last["faults"][0].partition("\n")[0]
            yield f"the last reload has failed, so the daemon runs as before it: {error}"
        if self.last["restart"]:
            options = "; ".join(self.last["restart"])
            yield f"these changes of the file need a restart, standbys first: {options}"

    def _on_outcome(self, outcome: dict[str, Any]) -> None:
        self.has_gate = outcome.get("has_gate", False)
        if not outcome["dry_run"]:
            self.last = {key: outcome[key] for key in SHOWN} | {"faults": outcome["public_faults"]}
        for finished, (is_dry, asked_ns) in self._waiting.items():
            is_answer = is_dry == outcome["dry_run"] and asked_ns <= outcome["began_ns"]
            if is_answer and not finished.done():
                finished.set_result(outcome)

    def _notices(self, outcome: Mapping[str, Any]) -> Iterator[str]:
        if not outcome["ok"]:
            return
        for name, text in self._core()["alarms"]:
            if name in (CONFIG_FILE_INVALID, KEY_FILE_OUTDATED):
                yield text
        if names := self._differing_members(outcome):
            yield (
                f"[nodes] differs from the members in: {', '.join(names)}. A reload does not "
                "change the membership; only `quorumdog node add`, `remove` and `replace` do"
            )

    def _differing_members(self, outcome: Mapping[str, Any]) -> list[str]:
        """Return the nodes whose entries in the reloaded file differ from the membership."""
        if not outcome["ok"]:
            return []
        in_file = {tuple(row) for row in outcome["members"]}
        members = {(m.name, m.address, m.weight, m.is_witness) for m in self._plan().node.members}
        return sorted({row[0] for row in in_file ^ members})

    def _tables(self) -> dict[str, list[str]]:
        """Return the configuration tables in which each reachable peer differs from this node."""
        return {
            row["name"]: [name for name in row["config_differs"] if not name.startswith(HOOK)]
            for row in self._core()["nodes"]
            if row["reachable"] and "config_differs" in row
        }

    def _log_differences(self) -> None:
        for name, tables in self._tables().items():
            if tables == self._logged.get(name, []):
                continue
            self._logged[name] = tables
            if tables:
                self._log.info("config_differs", peer=name, tables=", ".join(tables))
            else:
                self._log.info("config_agrees", peer=name)
