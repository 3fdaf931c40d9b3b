"""Gives up the second link of a coordinator that can neither serve nor hand over.

The second link renews the lease of a coordinator that has lost the clients' network. A handover is
then impossible if the only successor has no second link, or if replication used the lost network,
so that no standby has all data. In that case the node stops using the second link until the first
is back. To the cluster this is an ordinary partition, and the rules for a failover apply.

The coordinator of a pair is a quorum alone, so it first resigns and passes on the deciding vote.
"""

import asyncio
from collections.abc import Callable, Collection
from typing import Final

from watchdog.core.election.leadership import LeadershipPhase
from watchdog.core.events import Stranded
from watchdog.core.maintenance import PAUSE
from watchdog.core.status import TWO_NODE_OFF, CoreNodeStatus, CoreStatus
from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.shell.inbox import Inbox
from watchdog.shell.transport.redundancy import RedundantLinks
from watchdog.timing.instant import SECOND

POLL_S: Final = 0.5
RESIGN_POLL_S: Final = 0.05
PATIENCE_NS: Final = 5 * SECOND
"""How long, beyond one lease, a planned handover may take to begin."""


def has_replication(plan: Plan) -> bool:
    server = plan.node.postgresql
    is_promoted = any(service.where == "promoted" for service in plan.node.services)
    return is_promoted or (server is not None and server.takes_over)


def is_stranded(
    core: CoreStatus, node: str, cut_off: Collection[str], *, is_replicated: bool
) -> bool:
    """Return whether `node` leads but cannot serve, and a handover to a better node may not work.

    `cut_off` are the peers that it reaches over the second link alone.
    """
    rows = {row["name"]: row for row in core["nodes"]}
    is_paused = any(entry.kind == PAUSE for entry in core["planned_work"])
    if core["coordinator"] != node or _can_serve(rows[node]) or is_paused:
        return False
    if not _can_fail_over(core, node):
        return False
    linked = [rows[name] for name in cut_off if name in rows and rows[name]["reachable"]]
    others = [row for row in rows.values() if row["role"] != "witness" and not row["drained"]]
    if is_replicated and any(row in linked and _can_serve(row) for row in others):
        return True
    unheard = [row["name"] for row in others if not row["reachable"]]
    views = [row["unreachable"] for row in linked if row["unreachable"] is not None]
    return any(name not in unreachable for name in unheard for unreachable in views)


def _is_pair(core: CoreStatus) -> bool:
    return core["two_node"] is not None and core["two_node"]["mode"] != TWO_NODE_OFF


def _can_fail_over(core: CoreStatus, node: str) -> bool:
    """Return whether the other nodes could elect a coordinator without `node`."""
    weight = sum(row["weight"] for row in core["nodes"] if row["name"] != node)
    return _is_pair(core) or weight >= core["quorum"]["need"]


def _can_serve(row: CoreNodeStatus) -> bool:
    return not row["vetoed"] and row["healthy"] is not False


class StrandedMonitor:
    """Suspends and resumes the second links. It polls only while a link is faulty."""

    def __init__(
        self,
        links: RedundantLinks,
        inbox: Inbox,
        log: LogWriter,
        now_ns: Callable[[], int],
        *,
        plan: Callable[[], Plan],
        core: Callable[[], CoreStatus],
        is_handing_over: Callable[[], bool],
        links_changed: Callable[[], None],
    ) -> None:
        self._links = links
        self._inbox = inbox
        self._log = log
        self._now_ns = now_ns
        self._plan = plan
        self._core = core
        self._is_handing_over = is_handing_over
        self._links_changed = links_changed

    async def run(self) -> None:
        while True:
            await self._links.has_fault.wait()
            if await self._stays_stranded() and await self._pass_vote():
                await self._suspend()
            await asyncio.sleep(POLL_S)

    async def _stays_stranded(self) -> bool:
        end_ns = self._now_ns() + self._plan().timing.soft_ns + PATIENCE_NS
        while self._is_stranded():
            if self._now_ns() >= end_ns and not self._is_handing_over():
                return True
            await asyncio.sleep(POLL_S)
        return False

    def _is_stranded(self) -> bool:
        plan, cut_off = self._plan(), self._links.only_over_second()
        is_replicated = has_replication(plan)
        return is_stranded(self._core(), plan.node.name, cut_off, is_replicated=is_replicated)

    async def _pass_vote(self) -> bool:
        """Resign if this is a pair. Return whether this node can now be cut off from its peers."""
        if not _is_pair(self._core()):
            return True
        self._inbox.put_local(Stranded())
        await asyncio.sleep(RESIGN_POLL_S)
        while self._core()["phase"] == LeadershipPhase.RESIGNING.value:  # noqa: ASYNC110 rare
            await asyncio.sleep(RESIGN_POLL_S)
        await asyncio.sleep(RESIGN_POLL_S)  # for the repetitions of the RELEASE
        return self._core()["coordinator"] != self._plan().node.name

    async def _suspend(self) -> None:
        peers = self._links.only_over_second()
        if not peers:
            return
        self._log.warning("second_link_suspended", peers=",".join(peers))
        self._links.is_suspended = True
        self._links_changed()
        while self._links.lacks_all(peers):  # noqa: ASYNC110 only during a network fault
            await asyncio.sleep(POLL_S)
        self._log.info("second_link_resumed")
        self._links.is_suspended = False
        self._links_changed()
