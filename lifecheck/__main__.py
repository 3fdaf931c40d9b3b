"""Entry point of the health-check process, which the privileged (guardian) process starts.

The process inherits descriptors for the validated configuration and for a socketpair to the
guardian. It also inherits ICMP sockets and process event sources, which need privileges to open.
Every exit is logged. Exit codes: 0 stopped on request, 2 unusable configuration, 1 any other error.
"""

import asyncio
import gc
import os
import socket
import sys
from collections.abc import Sequence
from typing import Final

from lifecheck.probers import InheritedSockets
from lifecheck.probes import PingSockets
from lifecheck.processes.accelerators import Accelerators
from lifecheck.runner import CheckRunner, GuardianGoneError
from watchdog.child.startup import die_with_the_guardian, make_undumpable, read, read_options
from watchdog.log.events import ErrorEvent
from watchdog.log.history_sink import HistorySink
from watchdog.log.tracebacks import traceback_text
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import feed_of
from watchdog.plan.model import PLAN_SIZE_MAX, Plan, parse_plan
from watchdog.system import libc

NAME: Final = "lifecheck"
TRACEBACK_SIZE_MAX: Final = 1900
EXIT_ERROR: Final = 1
EXIT_REFUSED: Final = 2
NEEDED: Final = ("plan-fd", "guard-fd")
OPTIONAL: Final = (
    "icmp-fd",
    "icmp6-fd",
    "connector-fd",
    "perf-fds",
    "history-fd",
    "reload-fd",
    "activity-fd",
)


class LifecheckPlanError(Exception):
    """The configuration is invalid or from another version, so a restart would not help."""


def main(arguments: Sequence[str]) -> int:
    options = read_options(NAME, arguments, NEEDED, OPTIONAL)
    libc.set_process_name("qd-lifecheck")
    die_with_the_guardian(NAME)
    make_undumpable()
    for descriptor in (number for numbers in options.values() for number in numbers):
        # Probe commands must not inherit these privileged descriptors.
        os.set_inheritable(descriptor, False)
    document = read(options["plan-fd"][0], PLAN_SIZE_MAX)
    try:
        plan = parse_plan(document)
    except (ValueError, KeyError, TypeError) as error:
        sys.stderr.write(f"lifecheck: the plan is invalid: {error!r}\n")
        return EXIT_REFUSED
    history = _socket(options["history-fd"])
    also = None if history is None else HistorySink(history, "lifecheck").put
    log = LogWriter(plan.node.name, "lifecheck", as_json=plan.node.log_json, also=also)
    try:
        return serve(plan, options, log)
    finally:
        log.close()


def serve(plan: Plan, options: dict[str, list[int]], log: LogWriter) -> int:
    """Run the checks until they stop; log any exception and return the exit code."""
    event: ErrorEvent
    try:
        asyncio.run(_run(plan, options, log))
        return 0
    except* LifecheckPlanError as refused:
        event, why, code = "cannot_start", str(refused.exceptions[0]), EXIT_REFUSED
    except* GuardianGoneError as gone:
        event, why, code = "guardian_gone", str(gone.exceptions[0]), EXIT_ERROR
    except* Exception as error:  # noqa: BLE001 a crash is logged before exiting
        trace = traceback_text(error)
        event, why, code = "crashed", trace[-TRACEBACK_SIZE_MAX:], EXIT_ERROR
    log.error(event, why=why)
    return code


async def _run(plan: Plan, options: dict[str, list[int]], log: LogWriter) -> None:
    icmp, icmp6 = (_socket(options[name]) for name in ("icmp-fd", "icmp6-fd"))
    connector = options["connector-fd"]
    inherited = InheritedSockets(
        socket.socket(fileno=options["guard-fd"][0]),
        PingSockets(icmp=icmp, icmp6=icmp6),
        Accelerators(
            plan.node.lifecheck.accelerators,
            connector[0] if connector else None,
            options["perf-fds"],
        ),
        next(iter(options["activity-fd"]), None),
    )
    try:
        runner = CheckRunner(plan, inherited, log)
    except (ValueError, KeyError) as error:
        raise LifecheckPlanError(f"the plan is invalid: {error!r}") from error
    log.info("lifecheck_started", checks=len(plan.node.lifecheck.checks))
    # Everything allocated so far is permanent, so the garbage collector can skip it.
    gc.collect()
    gc.freeze()
    await runner.run(feed_of(next(iter(options["reload-fd"]), None), plan))


def _socket(descriptors: list[int]) -> socket.socket | None:
    return socket.socket(fileno=descriptors[0]) if descriptors else None


if __name__ == "__main__":
    code = main(sys.argv[1:])
    # os._exit skips interpreter shutdown, which would wait for a hung thread.
    os._exit(code)
