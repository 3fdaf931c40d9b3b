"""A monitor that uses only pgpool's protocol: `pgpool_monitor.py SOCKET PORT`.

Like pgpool's own lifecheck, it fetches the node list once, connects for each request, reports only
changes by ID, and ignores the replies. Its timing is that of scripts/external_lifecheck.py.
"""

import json
import socket
import struct
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

EVERY_S, TIMEOUT_S = 1.0, 0.5
STATUS_AFTER = {-3: 1, 2: 2}
"""Maps consecutive failures (negative) or successes to pgpool's NodeStatus."""


def answers(host: str, port: int) -> bool:
    with suppress(OSError), socket.create_connection((host, port), TIMEOUT_S):
        return True
    return False


def request(path: str, kind: bytes, **fields: int) -> bytes:
    """Send a request, retrying while the daemon is down. Return the body of the reply."""
    data = json.dumps(fields).encode()
    while True:
        with suppress(OSError), socket.socket(socket.AF_UNIX) as sock:
            sock.connect(path)
            sock.sendall(kind + struct.pack("!i", len(data)) + data)
            if reply := sock.recv(1 << 16, socket.MSG_WAITALL):
                return reply[5:].rstrip(b"\0")
        time.sleep(EVERY_S)


def main(path: str, port: str) -> None:
    nodes = json.loads(request(path, b"3", NodeID=-1))["WatchdogNodes"][1:]
    streaks = {node["ID"]: 0 for node in nodes}
    with ThreadPoolExecutor(len(nodes)) as pool:
        while True:
            next_s = time.monotonic() + EVERY_S
            results = pool.map(lambda node: answers(node["HostName"], int(port)), nodes)
            for (number, streak), is_up in zip(streaks.items(), results, strict=True):
                streaks[number] = max(streak, 0) + 1 if is_up else min(streak, 0) - 1
                if status := STATUS_AFTER.get(streaks[number]):
                    request(path, b"2", NodeID=number, NodeStatus=status)
            time.sleep(max(0, next_s - time.monotonic()))


if __name__ == "__main__":
    main(*sys.argv[1:])
