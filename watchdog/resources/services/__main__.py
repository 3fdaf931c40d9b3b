"""`python -I -m watchdog.resources.services`: the service runner; only the guardian starts it.

Exit codes: 0 it was asked to end, 1 internal error.
"""

import argparse
import asyncio
import contextlib
import os
import signal
import socket
import sys
import traceback
from typing import Final

from watchdog.child.guardian_client import GuardianClient
from watchdog.child.startup import die_with_the_guardian, make_undumpable, read
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.history.sink import HistorySink
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import PlanUpdate, feed_of
from watchdog.plan.model import PLAN_SIZE_MAX, Plan, parse_plan
from watchdog.resources.services import launcher
from watchdog.resources.services.runner import ServiceRunner
from watchdog.system.child_process import reap_orphans
from watchdog.system.libc import become_subreaper
from watchdog.system.slot_file import SlotFile

NAME: Final = "runner"
DESCRIPTORS: Final = ("plan", "guard", "memory", "history", "reload")
TRACEBACK_SIZE_MAX: Final = 1900


def main() -> int:
    """Run the runner and return its exit code."""
    parser = argparse.ArgumentParser(prog=NAME, description=__doc__)
    for name in DESCRIPTORS:
        parser.add_argument(f"--{name}-fd", dest=name, type=int, required=name != "reload")
    parser.add_argument("--tag", required=True)
    parser.add_argument("--socket")
    parser.add_argument("--peer", type=int)
    options = parser.parse_args()
    given = {name: fd for name in DESCRIPTORS if (fd := getattr(options, name)) is not None}
    link = None
    if options.socket:
        link, ours = launcher.receive(options.socket, options.peer)
        os.dup2(ours[sys.stderr.fileno()], sys.stderr.fileno())
        given = {name: ours[fd] for name, fd in given.items()}
    else:
        die_with_the_guardian(NAME)
    make_undumpable()
    os.umask(0o022)
    plan = parse_plan(read(given["plan"], PLAN_SIZE_MAX))
    history = HistorySink(socket.socket(fileno=given["history"]), NAME)
    log = LogWriter(plan.node.name, NAME, as_json=plan.node.log_json, also=history.put)
    try:
        asyncio.run(_run(plan, options.tag, given, link, log))
    except Exception as error:  # noqa: BLE001 a crash is logged and ends the process
        why = "".join(traceback.format_exception(error))[-TRACEBACK_SIZE_MAX:]
        log.error("crashed", why=why)  # noqa: TRY400 not the logging module
        return 1
    finally:
        log.close()
    return 0


async def _run(
    plan: Plan, tag: str, given: dict[str, int], link: socket.socket | None, log: LogWriter
) -> None:
    loop = asyncio.get_running_loop()
    file = SlotFile(given["memory"], plan.node.cluster_id, plan.node.name)
    guard = GuardianClient(socket.socket(fileno=given["guard"]))
    runner = ServiceRunner(plan, ServiceGroups(PREFIX + tag), file, guard, log)
    task = asyncio.current_task()
    assert task is not None, "not in a task"

    def end() -> None:
        if link is not None:
            loop.remove_reader(link)
        task.cancel()

    def take(delivery: PlanUpdate) -> None:
        log.use_json(is_json=delivery.plan.node.log_json)
        runner.take_plan(delivery.plan)

    loop.add_signal_handler(signal.SIGTERM, end)
    loop.add_signal_handler(signal.SIGCHLD, reap_orphans)
    become_subreaper()
    if link is not None:
        loop.add_reader(link, end)
    if feed := feed_of(given.get("reload"), plan):
        feed.listen(loop, take)
    with contextlib.suppress(asyncio.CancelledError):
        await runner.run()
    log.info("stopped")


if __name__ == "__main__":
    # os._exit skips the interpreter's clean-up, which would wait for a thread that hangs.
    os._exit(main())
