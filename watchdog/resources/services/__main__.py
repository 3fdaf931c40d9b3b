"""Entry point of the process that manages services. Only the privileged guardian starts it."""

import asyncio
import logging
import os
import signal
import socket
import sys

from watchdog.child.resource_api import RUNNER
from watchdog.child.startup import die_with_the_guardian
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.resources.process import DESCRIPTORS, ManagerContext, argument_parser, run_manager
from watchdog.resources.services import launcher
from watchdog.resources.services.runner import ServiceRunner
from watchdog.system.child_process import reap_orphans
from watchdog.system.libc import become_subreaper


def main() -> int:
    parser = argument_parser(RUNNER)
    parser.add_argument("--tag", required=True)
    parser.add_argument("--socket")
    parser.add_argument("--peer", type=int)
    options = parser.parse_args()
    link = None
    if options.socket:
        link, received = launcher.receive(options.socket, options.peer)
        os.dup2(received[sys.stderr.fileno()], sys.stderr.fileno())
        for kind in DESCRIPTORS:
            setattr(options, kind, received.get(getattr(options, kind)))
    else:
        die_with_the_guardian(RUNNER)
    os.umask(0o022)

    def create(context: ManagerContext) -> ServiceRunner:
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGCHLD, reap_orphans)
        # asyncio warns if that reaps MariaDB's client first, whose exit code is not needed.
        logging.getLogger("asyncio").setLevel(logging.ERROR)
        become_subreaper()
        if link is not None:
            loop.add_reader(link, _launcher_exited, link)
        return ServiceRunner(context, ServiceGroups(PREFIX + options.tag))

    return run_manager(RUNNER, options, create)


def _launcher_exited(link: socket.socket) -> None:
    asyncio.get_running_loop().remove_reader(link)
    signal.raise_signal(signal.SIGTERM)


if __name__ == "__main__":
    # os._exit skips the interpreter's clean-up, which would wait for a thread that hangs.
    os._exit(main())
