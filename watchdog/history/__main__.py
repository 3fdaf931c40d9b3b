"""Entry point of the process that stores the event history, used only for restarting it.

At the daemon's start, the main process (the guardian) creates that process with a plain fork.
"""

import os
import signal
import socket
import sys

from watchdog.child.startup import read
from watchdog.log.history_writer import PROCESS_NAME, serve
from watchdog.plan.model import PLAN_SIZE_MAX, parse_plan
from watchdog.system import libc

if __name__ == "__main__":
    if len(sys.argv) != 5:
        sys.exit("watchdog.history: only the guardian starts this process")
    plan_fd, entries, requests, error_fd = map(int, sys.argv[1:])
    libc.set_process_name(PROCESS_NAME)
    # Like the fork, it must outlive the others to write their last entries.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    plan = parse_plan(read(plan_fd, PLAN_SIZE_MAX))
    os._exit(serve(plan, socket.socket(fileno=entries), socket.socket(fileno=requests), error_fd))
