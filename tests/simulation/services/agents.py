"""What the OCF agents `redis`, `mysql` and `mariadb` do to their server and their attributes."""

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from tests.simulation.services.mariadb import gtid_of
from watchdog.resources.agents.calls import ROLES, CloneEvent

SERVICE: Final = "db"
LAST_PRIMARY: Final = f"forever::{SERVICE}_REPL_INFO"
SCORE: Final = f"master-{SERVICE}"
GTID: Final = f"{SERVICE}-gtid"
FIRST_START: Final = f"{SERVICE}-waiting-for-first-master"


class AttributeFiles:
    """Replaces `ToolFiles`, and the Pacemaker tools that use those files."""

    def __init__(self) -> None:
        self.pending: dict[str, str] = {}
        self.cluster = self._sent = ""
        self._visible: Mapping[str, str] = {}

    def get(self, key: str) -> str:
        return self.pending.get(key, self._visible.get(key, ""))

    def last_sent(self) -> str:
        return self._sent

    def collect(self) -> dict[str, str]:
        found, self.pending = self.pending, {}
        return found

    def show(self, attributes: Mapping[str, str], cluster: str, sent: str) -> None:
        self._visible, self.cluster, self._sent = attributes, cluster, sent


class Agent:
    """Except for `start` and `stop`, an action begins only while the server runs."""

    unit = ""

    def __init__(self, machine: Any) -> None:
        self.states: Mapping[str, str] = {}
        self._server, self._files, self._me = machine.server, machine.attributes, machine.name

    def monitor(self) -> str:
        return "promoted" if self._server.is_primary else "running"

    async def stop(self) -> None:
        self._set(SCORE, "")
        self._server.shut_down()

    async def promote(self) -> None:
        self._server.promote()
        self._files.pending[LAST_PRIMARY] = self._me

    @property
    def _last_primary(self) -> Any:
        name = self._files.get(LAST_PRIMARY).partition("|")[0]
        return None if name == self._me else self._server.peer(name)

    def _get(self, name: str, node: str = "") -> str:
        return self._files.get(f"reboot:{node or self._me}:{name}")

    def _set(self, name: str, value: str, node: str = "") -> None:
        self._files.pending[f"reboot:{node or self._me}:{name}"] = value


class RedisAgent(Agent):
    def monitor(self) -> str:
        if not self._get(SCORE):
            self._set(SCORE, "101")
        return super().monitor()

    async def start(self) -> None:
        self._server.start()
        await self.demote()

    async def demote(self, *, is_master_hidden: bool = False) -> None:
        """Follow the last master if any is active, and wait for the link without a limit."""
        run, source = self._server.process, self._last_primary
        if not (run.link and run.source is source):
            is_active = " Promoted" in self._files.cluster and not is_master_hidden
            self._server.follow(source if is_active else None)
        while run.source and not run.link:  # noqa: ASYNC110
            await asyncio.sleep(1)

    async def notify(self, event: CloneEvent) -> None:
        if event[:2] in (("post", "demote"), ("post", "promote")) and not self._server.is_primary:
            # Our crm_mon lists no promoted Redis during a post-demote notification.
            await self.demote(is_master_hidden=event.operation == "demote")


class MysqlAgent(Agent):
    def monitor(self) -> str:
        self._set(SCORE, "2" if self._server.is_primary else "1")
        return super().monitor()

    async def start(self) -> None:
        self._server.start()
        if any(ROLES.get(x) == "Promoted" for node, x in self.states.items() if node != self._me):
            self._server.change_source(self._last_primary)

    async def promote(self) -> None:
        await super().promote()
        data = self._server.data
        self._files.pending[LAST_PRIMARY] += f"|binlog.{data.log_number}|{len(data.written)}"

    async def demote(self) -> None:
        """The notification before it does the work."""

    async def notify(self, event: CloneEvent) -> None:
        server = self._server
        if event == ("pre", "demote", self._me):
            server.make_read_only()
            server.end_session()
        elif event[:2] in (("post", "demote"), ("post", "promote")) and event.node != self._me:
            await self._end_replication()
            if event.operation == "promote" and server.process:
                server.change_source(self._last_primary)

    async def _end_replication(self) -> None:
        server = self._server
        if server.is_applying:
            server.follow(None)
            while server.process and server.is_applying and server.has_backlog:  # noqa: ASYNC110
                await asyncio.sleep(1)
            if server.process:
                server.reset_replica()


class MariadbAgent(MysqlAgent):
    def monitor(self) -> str:
        server = self._server
        if server.is_applying and server.io_error:
            return "failed"
        nodes = [x.name for x in server.machine.file.members if not x.witness]
        if not server.is_primary and not any(self._get(SCORE, node) for node in nodes):
            self._elect(nodes)
        return Agent.monitor(self)

    def _elect(self, nodes: list[str]) -> None:
        if gtid := gtid_of(self._server.data.written):
            self._set(GTID, gtid)
        ends = {node: int(x.split("-")[2]) for node in nodes if (x := self._get(GTID, node))}
        if len(ends) >= len(nodes) - (not self._get(FIRST_START)) and any(ends.values()):
            self._set(SCORE, "100", max(ends, key=ends.get))

    async def start(self) -> None:
        await super().start()
        self._set(SCORE, "")
        if not self._server.is_configured:
            self._set(FIRST_START, "true")

    async def demote(self) -> None:
        self._set(SCORE, "")

    async def notify(self, event: CloneEvent) -> None:
        if event[:2] == ("pre", "promote"):
            self._set(FIRST_START, "")
        await super().notify(event)
