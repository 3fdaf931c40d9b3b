"""Entry point of the node process, which the guardian starts as `python -I -m watchdog.shell`.

The socketpair to the guardian, the plan and the authkey are passed as file descriptors. The process
logs why it exits. Exit code 0 is a requested stop. Code 2 means that it cannot start as configured,
and the guardian exits too. After code 1 (any other failure), the guardian releases the VIPs and
starts a new node process.
"""

import asyncio
import os
import socket
import sys
from typing import Final

from watchdog.child import packets
from watchdog.child.startup import (
    die_with_the_guardian,
    lock_memory,
    make_undumpable,
    read,
    read_options,
    refuse,
)
from watchdog.log.events import ErrorEvent
from watchdog.log.history_sink import HistorySink
from watchdog.log.tracebacks import traceback_text
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import feed_of
from watchdog.plan.model import PLAN_SIZE_MAX, parse_plan
from watchdog.shell.daemon import START_ERRORS, NodeDaemon, NodeInputs
from watchdog.shell.transport.identity import Secret
from watchdog.system import libc

NAME: Final = "watchdog.shell"
NEEDED: Final = ("guard-fd", "plan-fd", "key-fd")
OPTIONAL: Final = ("questions-fd", "history-fd", "reload-fd", "inotify-fd")
"""The file descriptor options that may be missing from the command line.

After a package upgrade, the parent process (the guardian) may still run an older version.
"""
KEY_SIZE_MAX: Final = 4096
TRACEBACK_SIZE_MAX: Final = 1900
EXIT_FAILED: Final = 1
EXIT_REFUSED: Final = 2


def main() -> int:
    if sys.flags.optimize:
        why = "python -O disables the assertions that guard against split brain: run without it"
        refuse(NAME, why)
    found = read_options(NAME, sys.argv[1:], NEEDED, OPTIONAL)
    options = {name: numbers[0] for name, numbers in found.items() if numbers}
    libc.set_process_name("qd-node")
    die_with_the_guardian(NAME)
    make_undumpable()
    plan = parse_plan(read(options["plan-fd"], PLAN_SIZE_MAX))
    history = _socket(options.get("history-fd"))
    log = LogWriter(
        plan.node.name,
        "node",
        as_json=plan.node.log_json,
        also=None if history is None else HistorySink(history, "node").put,
    )
    if plan.node.packets != packets.VERSION:
        # This exit code stops the guardian too, and the service manager starts a new one.
        log.error("cannot_start", why="the guardian is of another version: restart the service")
        log.close()
        return EXIT_REFUSED
    if not lock_memory():
        log.info(
            "memory_not_locked", why="grant CAP_IPC_LOCK; otherwise paging may delay heartbeats"
        )
    guard = socket.socket(fileno=options["guard-fd"])
    try:
        key = Secret(read(options["key-fd"], KEY_SIZE_MAX))
        feed = feed_of(options.get("reload-fd"), plan)
        questions, inotify = _socket(options.get("questions-fd")), options.get("inotify-fd")
        return serve(NodeInputs(plan, key, guard, questions, feed, inotify), log)
    finally:
        log.close()
        # Keep the socket open: the guardian kills this process when it reads EOF.
        guard.detach()


def _socket(descriptor: int | None) -> socket.socket | None:
    return None if descriptor is None else socket.socket(fileno=descriptor)


def serve(inputs: NodeInputs, log: LogWriter) -> int:
    """Run the node process and return its exit code, logging any exception that ends it."""
    event: ErrorEvent
    try:
        return asyncio.run(NodeDaemon(inputs, log).run())
    except START_ERRORS as error:
        event, why, code = "cannot_start", str(error), EXIT_REFUSED
    except Exception as error:  # noqa: BLE001 top level: log the crash and exit
        why = traceback_text(error)[-TRACEBACK_SIZE_MAX:]
        event, code = "crashed", EXIT_FAILED
    log.error(event, why=why)
    return code


if __name__ == "__main__":
    # Skip interpreter shutdown: the guardian reacts only once this process has exited.
    os._exit(main())
