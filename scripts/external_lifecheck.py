#!/usr/bin/env python3
"""Example of an external lifecheck: tests every other node, and reports the results to the cluster.

    external_lifecheck.py /run/quorumdog/.s.PGPOOLWD_CMD.9000 5432

Copy it and change `answers`. It needs only Python 3.8. Set [lifecheck] method = "external", and run
it as root, as the daemon's user, or as one of [ipc] report_uids. docs/reference/ipc.md describes
the format.
"""

import json
import select
import socket
import struct
import sys
import time

EVERY_S, TIMEOUT_S = 1.0, 0.5
FAILS, RISES = 3, 2  # number of equal results in a row before a node is reported
DEAD, ALIVE = 1, 2  # NodeStatus
KEY = {}  # {"IPCAuthKey": "..."} if [ipc] authkey_file is set


def answers(host: str, port: int) -> bool:
    """Return True if the node works: here, if it accepts a connection. Put your own test here."""
    try:
        socket.create_connection((host, port), TIMEOUT_S).close()
    except OSError:
        return False
    return True


def receive(sock: socket.socket) -> tuple:
    """Read a frame: type (one letter), length, and a JSON text that ends with a zero byte."""
    kind, length = struct.unpack("!ci", sock.recv(5, socket.MSG_WAITALL))
    data = sock.recv(length, socket.MSG_WAITALL) if length else b"{}"
    return kind, json.loads(data.rstrip(b"\0"))


def request(sock: socket.socket, kind: bytes, fields: dict) -> dict:
    """Send a request and return its reply; pushes ('4') that come first are ignored."""
    data = json.dumps({**fields, **KEY}).encode()
    sock.sendall(kind + struct.pack("!i", len(data)) + data)
    reply, body = receive(sock)
    while reply == b"4":
        reply, body = receive(sock)
    if reply != b"7":
        raise ValueError(body.get("MESSAGE", "refused"))
    return body


def watch(sock: socket.socket, port: int) -> None:
    """Register, then test all other nodes periodically and report changes."""
    # Reports remain valid while this connection is open. The first node in the list is the local
    # one.
    nodes = request(sock, b"0", {"Name": "external_lifecheck"})["WatchdogNodes"][1:]
    streak = [0] * len(nodes)  # successes in a row, or failures as a negative number
    while True:
        for index, node in enumerate(nodes):
            host = node["HostName"]
            is_up = answers(host, port)
            streak[index] = max(streak[index], 0) + 1 if is_up else min(streak[index], 0) - 1
            if streak[index] in (RISES, -FAILS):
                text = f"port {port} of {host} {'answers' if is_up else 'does not answer'}"
                status = ALIVE if is_up else DEAD
                request(sock, b"2", {"NodeID": node["ID"], "NodeStatus": status, "Message": text})
                print(text, flush=True)
        # Wait, and read pushed messages meanwhile: the daemon disconnects clients that do not read.
        next_s = time.monotonic() + EVERY_S
        while select.select([sock], [], [], max(0, next_s - time.monotonic()))[0]:
            receive(sock)


def main(path: str, port: str) -> None:
    """Run `watch` forever, reconnecting and reporting again after each daemon restart."""
    while True:
        try:
            with socket.socket(socket.AF_UNIX) as sock:
                sock.connect(path)
                watch(sock, int(port))
        except (OSError, ValueError, struct.error) as error:
            print(f"{path}: {error}; trying again", file=sys.stderr, flush=True)
        time.sleep(EVERY_S)


if __name__ == "__main__":
    if len(sys.argv) != 3 or not sys.argv[2].isdigit():
        sys.exit("usage: external_lifecheck.py SOCKET PORT")
    main(*sys.argv[1:])
