"""`python -I -m watchdog.resources.postgresql`: the keeper; only the guardian starts it.

It gets the plan and the file of its memory as descriptors, and runs as the owner of the data
directory.  Exit codes: 0 ended by SIGTERM, 1 internal error.
"""

import argparse
import asyncio
import os
import pwd
import socket
import traceback
from pathlib import Path
from typing import Final

from watchdog.child.guardian_client import GuardianClient
from watchdog.child.startup import die_with_the_guardian, make_undumpable, read
from watchdog.history.sink import HistorySink
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import PlanFeed, feed_of
from watchdog.plan.model import PLAN_SIZE_MAX, Plan, parse_plan
from watchdog.resources.postgresql.admin_requests import AdminRequests
from watchdog.resources.postgresql.controller import ServerController
from watchdog.resources.postgresql.diverged_wal import DivergedWalLog
from watchdog.resources.postgresql.keeper import NAME, Keeper
from watchdog.resources.postgresql.members import ServerMembers
from watchdog.resources.postgresql.monitor import ServerMonitor
from watchdog.resources.postgresql.registration import PostmasterRegistration
from watchdog.resources.postgresql.replication import Replication
from watchdog.resources.postgresql.rules.record import words
from watchdog.resources.postgresql.rules.stats import LeaseTimes
from watchdog.resources.postgresql.rules.takeover import Takeover
from watchdog.resources.postgresql.rules.validator import PrimaryValidator
from watchdog.resources.postgresql.state_file import KeeperStateFile
from watchdog.resources.postgresql.tasks.archive_probe import ArchiveProbe
from watchdog.resources.postgresql.tasks.cluster_state import ClusterState
from watchdog.resources.postgresql.tasks.login_probe import LoginProbe
from watchdog.resources.postgresql.tasks.replication_stats import ReplicationStats
from watchdog.resources.postgresql.tasks.route_finder import RouteFinder
from watchdog.resources.postgresql.tasks.settings_reconciler import SettingsReconciler
from watchdog.timing.instant import MS

TRACEBACK_SIZE_MAX: Final = 1900
EXIT_FAULT: Final = 1
DEFAULT_USER: Final = "postgres"


def main() -> int:
    """Run the keeper and return its exit code."""
    parser = argparse.ArgumentParser(prog=NAME, description=__doc__)
    parser.add_argument("--plan-fd", type=int, required=True)
    parser.add_argument("--guard-fd", type=int, required=True)
    parser.add_argument("--memory-fd", type=int, required=True)
    parser.add_argument("--history-fd", type=int, required=True)
    parser.add_argument("--reload-fd", type=int)
    parser.add_argument("--binds-promotions", action="store_true", help="not passed by 0.2.0")
    options = parser.parse_args()
    die_with_the_guardian(NAME)
    make_undumpable()
    plan = parse_plan(read(options.plan_fd, PLAN_SIZE_MAX))
    node = plan.node
    for descriptor in (options.history_fd, options.guard_fd):
        os.set_inheritable(descriptor, False)
    guard = GuardianClient(socket.socket(fileno=options.guard_fd))
    history = HistorySink(socket.socket(fileno=options.history_fd), NAME)
    log = LogWriter(node.name, NAME, as_json=node.log_json, also=history.put)
    try:
        return serve(plan, options, log, guard, feed_of(options.reload_fd, plan))
    finally:
        log.close()


def serve(
    plan: Plan,
    options: argparse.Namespace,
    log: LogWriter,
    guard: GuardianClient,
    feed: PlanFeed | None,
) -> int:
    """Run the keeper, and log the exception that ends it."""
    try:
        asyncio.run(_run(plan, options, log, guard, feed))
        return 0
    except Exception as error:  # noqa: BLE001 a crash is logged and ends the process
        why = "".join(traceback.format_exception(error))[-TRACEBACK_SIZE_MAX:]
    log.error("crashed", why=why)
    return EXIT_FAULT


async def _run(
    plan: Plan,
    options: argparse.Namespace,
    log: LogWriter,
    guard: GuardianClient,
    feed: PlanFeed | None,
) -> None:
    node = plan.node
    assert node.postgresql is not None, "started without [postgresql]"
    file = KeeperStateFile(options.memory_fd, node.cluster_id, node.name)
    memory, fault = file.load()
    if fault:
        log.warning("line_damaged", why=fault)
    data = node.postgresql.data
    user = _owner_of(data)
    informant = PostmasterRegistration(guard, may_be_promoting=memory.promoted_in > 0)
    eyes = (
        ServerMonitor(data, user, informant if node.postgresql.takes_over else None)
        if data
        else None
    )
    servers = ServerMembers(node.members)
    state = ClusterState()
    hand = takeover = None
    background: list[SettingsReconciler | LoginProbe | ArchiveProbe] = []
    if node.postgresql.takes_over:
        saved_wal = DivergedWalLog(Path(data), log)
        errands = AdminRequests(guard, node.run_dir, servers.for_guardian, saved_wal.update)
        replication = Replication(node.name, servers.addresses, state)
        vips = [vip.address for vip in plan.vips]
        finder = RouteFinder(replication, node.postgresql.hosts or {}, vips)
        background = [
            SettingsReconciler(data, user, replication, node.postgresql.wal_keep_mib, errands, log),
            LoginProbe(data, user, replication, finder, node.postgresql.rejoin),
            ArchiveProbe(data, user, replication),
        ]
        hand = ServerController(data, user, replication, informant, errands)
        lag_mib = node.postgresql.lag_max_mib
        lag_max = None if lag_mib is None else lag_mib << 20
        takeover = Takeover(
            node.name,
            servers.addresses,
            node.postgresql.drain_ms,
            lag_max,
            has_guardian_support=options.binds_promotions,
        )
    judge = PrimaryValidator(node.name, memory, has_server=bool(data), takeover=takeover)
    log.info("keeper_started", data=data, line=words(memory.line))
    async with asyncio.TaskGroup() as group:
        beside = [group.create_task(work.run()) for work in background]
        surveyor = _surveyor(plan, user, servers, state, log) if data else None
        await Keeper(judge, file, eyes, log, hand, surveyor, servers, state).run(node.ipc, feed)
        for task in beside:
            task.cancel()


def _surveyor(
    plan: Plan, user: str, servers: ServerMembers, state: ClusterState, log: LogWriter
) -> ReplicationStats:
    timing, server = plan.timing, plan.node.postgresql
    assert server is not None, "a server without [postgresql]"
    limits = LeaseTimes(timing.soft_ns // MS, timing.slack_ns // MS, timing.hard_ms)
    return ReplicationStats(server, user, plan.node.name, servers.addresses, limits, state, log)


def _owner_of(data: str) -> str:
    """The name of the database user, which is that of the owner, as for `psql` without options."""
    try:
        return pwd.getpwuid(Path(data).stat().st_uid).pw_name
    except (OSError, KeyError):
        return DEFAULT_USER


if __name__ == "__main__":
    # os._exit skips the interpreter's clean-up, which would wait for a thread that hangs.
    os._exit(main())
