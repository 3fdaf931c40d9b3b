"""The escalation and de-escalation hook of the demo on loopback, where there is no VIP.

The escalation hook leaves a process running, which stands for the service. The de-escalation hook
stops it. Each run appends a line to the journal.

On a busy machine, the de-escalation hook can be killed before it has written its line. The daemon
then kills the service too. So the line of an escalation lists the nodes whose services are still
`running`. The kernel tells: each service holds its node's FIFO open, and a FIFO without a reader
cannot be opened for writing.
"""

import os
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

# The hook must end within `de_escalation_timeout`, and `import json` is slow.
PROGRAM: Final = r"""
import posix, sys, time
journal, folder, *names = sys.argv[1:]
node, event, epoch = (posix.environ[b"QUORUMDOG_" + x] for x in (b"NODE", b"EVENT", b"EPOCH"))

def send(name, data):
    try:
        posix.write(posix.open(f"{folder}/{name}.fifo", posix.O_WRONLY | posix.O_NONBLOCK), data)
    except OSError as error:
        if error.errno not in (6, 32):  # ENXIO and EPIPE: there is no reader
            raise
        return False
    return True

if event == b"escalation":
    fifo = posix.open(f"{folder}/{node.decode()}.fifo", posix.O_RDWR)
    if not posix.fork():
        posix.read(fifo, 1)
        posix._exit(0)
    running = ", ".join(f'"{name}"' for name in names if send(name, b""))
    more = f', "running": [{running}]'.encode()
else:
    send(node.decode(), b"x")
    more = b""
seen = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
line = b'{"t": %d, "kind": "stamp", "node": "%b", "event": "%b", "epoch": "%b"%b}\n'
with open(journal, "ab", buffering=0) as file:
    file.write(line % (seen, node, event, epoch, more))
posix._exit(0)
"""


def write(folder: Path, journal: Path, names: Sequence[str]) -> Path:
    """Write the hook as a shell script, because a `#!` line cannot have a path with a space."""
    for name in names:
        os.mkfifo(folder / f"{name}.fifo", 0o600)
    hook = folder / "stamp"
    command = shlex.join([sys.executable, "-IS", "-c", PROGRAM, str(journal), str(folder), *names])
    hook.write_text(f"#!/bin/sh\nexec {command}\n", encoding="utf-8")
    hook.chmod(0o755)
    return hook
