"""`python -I -m watchdog.shell`: the node process. Only the guardian starts it.

It gets a socketpair to the guardian, the plan and the authkey as descriptors. Before it exits it
logs why. Exit codes: 0 stopped as asked; 2 it cannot start as configured, so the guardian ends too;
1 anything else, so the guardian goes off and starts another one.
"""

import argparse
import asyncio
import os
import socket
import sys
import traceback
from typing import Final

from watchdog.child import packets
from watchdog.child.startup import die_with_the_guardian, lock_memory, make_undumpable, read, refuse
from watchdog.history.sink import HistorySink
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import feed_of
from watchdog.plan.model import PLAN_SIZE_MAX, parse_plan
from watchdog.shell.daemon import START_FAULTS, NodeDaemon, NodeInputs
from watchdog.shell.transport.secret import Secret

NAME: Final = "watchdog.shell"
KEY_SIZE_MAX: Final = 4096
TRACEBACK_SIZE_MAX: Final = 1900
EXIT_FAULT: Final = 1
EXIT_REFUSED: Final = 2


def main() -> int:
    """Run the node process. Returns its exit code."""
    if sys.flags.optimize:
        why = "python -O removes the checks that keep two nodes from being on: start without it"
        refuse(NAME, why)
    parser = argparse.ArgumentParser(prog=NAME, description=__doc__)
    for name in ("guard", "plan", "key"):
        parser.add_argument(f"--{name}-fd", type=int, required=True)
    for name in ("questions", "history", "reload"):
        # A guardian from before an upgrade does not pass them.
        parser.add_argument(f"--{name}-fd", type=int)
    options = parser.parse_args()
    die_with_the_guardian(NAME)
    make_undumpable()
    plan = parse_plan(read(options.plan_fd, PLAN_SIZE_MAX))
    history = _socket(options.history_fd)
    log = LogWriter(
        plan.node.name,
        "node",
        as_json=plan.node.log_json,
        also=None if history is None else HistorySink(history, "node").put,
    )
    if plan.node.packets != packets.VERSION:
        # The guardian ends when this process refuses, and the service manager starts a new one.
        log.error("cannot_start", why="the guardian is of another version: restart the service")
        log.close()
        return EXIT_REFUSED
    if not lock_memory():
        log.info(
            "memory_not_locked", why="grant CAP_IPC_LOCK; beacons may be late when it is short"
        )
    guard = socket.socket(fileno=options.guard_fd)
    try:
        key = Secret(read(options.key_fd, KEY_SIZE_MAX))
        feed = feed_of(options.reload_fd, plan)
        return serve(NodeInputs(plan, key, guard, _socket(options.questions_fd), feed), log)
    finally:
        log.close()
        # Do not close the socket: at its end of file the guardian kills this process.
        guard.detach()


def _socket(descriptor: int | None) -> socket.socket | None:
    return None if descriptor is None else socket.socket(fileno=descriptor)


def serve(inputs: NodeInputs, log: LogWriter) -> int:
    """Run the daemon. Exceptions are logged here, because no other process would report them."""
    try:
        return asyncio.run(NodeDaemon(inputs, log).run())
    except START_FAULTS as fault:
        event, why, code = "cannot_start", str(fault), EXIT_REFUSED
    except Exception as error:  # noqa: BLE001 the edge: a crash is said, and ends the process
        why = "".join(traceback.format_exception(error))[-TRACEBACK_SIZE_MAX:]
        event, code = "crashed", EXIT_FAULT
    log.error(event, why=why)
    return code


if __name__ == "__main__":
    # Skip the interpreter's clean-up, because the guardian acts only when this process has ended.
    os._exit(main())
