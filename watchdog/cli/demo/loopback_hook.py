"""The escalation and de-escalation hook of the demo on loopback, where there is no VIP.

The escalation hook leaves a process running, which stands for the service. The de-escalation hook
stops it. Each run appends a line to the journal.

On a busy machine, the de-escalation hook can be killed before it has written its line. The daemon
then kills the service too. So the line of an escalation lists the nodes whose services are still
`running`. Each service reads from its node's FIFO, and a non-blocking open for writing fails if a
FIFO has no reader. The demo keeps the FIFOs open for writing, so no service outlives it.
"""

import os
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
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
    fifo = posix.open(f"{folder}/{node.decode()}.fifo", posix.O_RDONLY | posix.O_NONBLOCK)
    try:
        posix.read(fifo, 4096)  # the last service may have been killed before it read its request
    except BlockingIOError:
        pass
    if not posix.fork():
        posix.set_blocking(fifo, True)
        posix.read(fifo, 1)
        posix._exit(0)
seen = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
if event == b"escalation":
    running = ", ".join(f'"{name}"' for name in names if send(name, b""))
    more = f', "running": [{running}]'.encode()
else:
    send(node.decode(), b"x")
    more = b""
line = b'{"t": %d, "kind": "stamp", "node": "%b", "event": "%b", "epoch": "%b"%b}\n'
with open(journal, "ab", buffering=0) as file:
    file.write(line % (seen, node, event, epoch, more))
posix._exit(0)
"""


@contextmanager
def installed(hook: Path, journal: Path, names: Sequence[str]) -> Iterator[None]:
    """Write the hook, with the FIFOs beside it. All services exit at the end of the block."""
    folder = hook.parent
    command = shlex.join([sys.executable, "-IS", "-c", PROGRAM, str(journal), str(folder), *names])
    # It is a shell script, because a `#!` line cannot have a path with a space.
    hook.write_text(f"#!/bin/sh\nexec {command}\n", encoding="utf-8")
    hook.chmod(0o755)
    with ExitStack() as stack:
        for name in names:
            os.mkfifo(fifo := folder / f"{name}.fifo", 0o600)
            with fifo.open("r+b", buffering=0):  # without a reader, the next open would block
                stack.enter_context(fifo.open("wb", buffering=0))
        yield
