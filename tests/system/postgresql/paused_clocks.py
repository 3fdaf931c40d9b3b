"""`paused_clocks.py FILE run ...`: `quorumdog run` with clocks that omit a pause.

The guardian, the sentinel and the node process subtract the nanoseconds in FILE from their clocks.
A test writes that file while they are stopped, so they resume like a paused virtual machine.
"""

import json
import os
import sys
import time
from pathlib import Path

from watchdog.system import libc

NODE = "watchdog.shell"
THIS = str(Path(__file__).resolve())


def omit_pause(file):
    read_clock, set_timer = time.clock_gettime_ns, libc.timerfd_settime

    def paused_ns():
        return int(Path(file).read_bytes())

    def read(clock):
        before, now_ns = paused_ns(), read_clock(clock)
        return now_ns - before if paused_ns() == before else read(clock)

    time.clock_gettime_ns = read
    libc.timerfd_settime = lambda fd, at_ns: set_timer(fd, at_ns and at_ns + paused_ns())


def main():
    file = sys.argv.pop(1)
    omit_pause(file)
    if sys.argv[1] == NODE:
        del sys.argv[1]
        from watchdog.shell.__main__ import main as node_process

        os._exit(node_process())
    from watchdog.cli import main as quorumdog
    from watchdog.cli.daemon import run as command
    from watchdog.guardian.main import run

    def become_guardian(plan):
        descriptor = libc.memfd_create("plan", 0)
        os.write(descriptor, json.dumps(plan).encode())
        os.lseek(descriptor, 0, os.SEEK_SET)
        sys.exit(run(descriptor, [sys.executable, "-I", THIS, file, NODE]))

    command.become_guardian = become_guardian
    quorumdog()


if __name__ == "__main__":
    main()
