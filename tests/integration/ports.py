"""Ports on loopback that stay free until a test binds them.

A port from `bind(0)` does not: the kernel may hand it out again, also to another worker. So each
process claims a block below the ephemeral range, by holding an abstract socket until it exits.
"""

import itertools
import socket
from contextlib import suppress

BLOCK = 200


def _claim_block() -> range:
    for first in range(20_000, 32_000, BLOCK):
        with suppress(OSError), socket.socket(socket.AF_UNIX) as claim:
            claim.bind(f"\0test-ports-{first}")
            claim.detach()
            return range(first, first + BLOCK)
    raise AssertionError("other test runs have claimed all ports")


_PORTS = itertools.cycle(_claim_block())


def free_port() -> int:
    """A port that is free for TCP and UDP."""
    for port in itertools.islice(_PORTS, BLOCK):
        with suppress(OSError):
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with socket.socket(type=kind) as probe:
                    probe.bind(("127.0.0.1", port))
            return port
    raise AssertionError("all ports of this process are in use")
