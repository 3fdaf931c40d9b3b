"""Entry point of the HTTP server process, which the privileged (guardian) process starts.

Exit codes, each of which is logged: 0 after SIGTERM, 1 internal error, 2 unusable configuration.
"""

import argparse
import asyncio
import logging
import os
import resource
from typing import Final

if __name__ == "__main__":
    # Importing aiohttp would parse all CA certificates twice, for a client that is not used here.
    os.environ["SSL_CERT_FILE"] = os.devnull

from watchdog.child.startup import die_with_the_guardian, make_undumpable, read
from watchdog.log.events import ErrorEvent
from watchdog.log.tracebacks import traceback_text
from watchdog.plan.feed import PlanFeed, feed_of
from watchdog.plan.model import PLAN_SIZE_MAX, NodePlan, parse_plan
from watchdog.status import diagnosis  # noqa: F401 a later import could mix two versions
from watchdog.system import libc
from watchdog.web import hang_timer
from watchdog.web.log import WebLog
from watchdog.web.server import START_ERRORS, run

NAME: Final = "watchdog.web"
TRACEBACK_SIZE_MAX: Final = 1900
EXIT_CRASHED: Final = 1
EXIT_REFUSED: Final = 2
MEMORY_MAX: Final = 192 << 20
"""The RLIMIT_DATA of this process, so that many clients cannot exhaust the host's memory."""


def main() -> int:
    parser = argparse.ArgumentParser(prog=NAME, description=__doc__)
    parser.add_argument("--plan-fd", type=int, required=True)
    parser.add_argument("--reload-fd", type=int)
    options = parser.parse_args()
    libc.set_process_name("qd-web")
    die_with_the_guardian(NAME)
    make_undumpable()
    limit_memory()
    plan = parse_plan(read(options.plan_fd, PLAN_SIZE_MAX))
    node = plan.node
    return serve(node, WebLog(node.name, as_json=node.log_json), feed_of(options.reload_fd, plan))


def serve(node: NodePlan, log: WebLog, feed: PlanFeed | None) -> int:
    """Run the HTTP server and return the process's exit code, logging any fatal exception."""
    event: ErrorEvent
    try:
        asyncio.run(_run_watched(node, log, feed))
        return 0
    except START_ERRORS as fault:
        event, why, code = "web_cannot_start", str(fault), EXIT_REFUSED
    except Exception as error:  # noqa: BLE001 a crash is logged and ends the process
        why = traceback_text(error)[-TRACEBACK_SIZE_MAX:]
        event, code = "web_crashed", EXIT_CRASHED
    log.error(event, why=why)
    return code


async def _run_watched(node: NodePlan, log: WebLog, feed: PlanFeed | None) -> None:
    hang_timer.start(node.outage_ms, log)
    await run(node, log, feed)


def limit_memory() -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_DATA)
    limit = MEMORY_MAX if hard == resource.RLIM_INFINITY else min(MEMORY_MAX, hard)
    resource.setrlimit(resource.RLIMIT_DATA, (limit, limit))


if __name__ == "__main__":
    logging.raiseExceptions = False  # ignore a log that cannot be written
    # os._exit skips the interpreter's clean-up, which is not needed here.
    os._exit(main())
