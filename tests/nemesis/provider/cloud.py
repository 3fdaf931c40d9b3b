"""A cloud API for one address that is slow, applies requests out of order, and has outages.

It listens on a Unix socket, so a node that is cut off from its peers can still send a claim.
"""

import os
import random
import threading
import time
from collections import Counter
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingUnixStreamServer
from typing import Final, NamedTuple

from harness.processes import put_script
from watchdog.cli.demo.observer import now_ns

TIMEOUT_S: Final = 4
OUTAGES: Final = {
    "503": "unknown the service is unavailable",
    "429": "unknown retry-after=3 the rate limit is exceeded",
    "401": "misconfigured the token is rejected; replace it",
    "timeout": "",
}
"""The provider's answer in each kind of outage. A claim that times out still takes effect."""
_START_FIELD: Final = 22
"""The process's start time in /proc/PID/stat, counted from 1."""


class Request(NamedTuple):
    due_s: float
    serial: int
    node: str


class Cloud(ThreadingUnixStreamServer):
    daemon_threads = True

    def __init__(self, folder: Path, seed: int, prologue: str = "") -> None:
        """Write the program `folder`/provider, which begins with the shell code `prologue`."""
        super().__init__(str(folder / "api"), _Handler)
        self.holder = ""
        self.outage = ""
        self.stalled = ""
        """The claims of this node are accepted, but take no effect while it is named here."""
        self.queue: list[Request] = []
        self.rejected = Counter[str]()
        self.reordered = 0
        """How many requests took the address from a node that had asked later."""
        self.applied = 0
        """The serial number of the request that took effect last."""
        self._accepted = 0
        self._random = random.Random(seed)
        self._lock = threading.Lock()
        self._claims = folder / "claims"
        self._claims.touch()
        for file in (self._claims, folder / "api"):
            file.chmod(0o666)
        put_script(
            folder / "provider",
            prologue,
            "read -r stat </proc/$$/stat",
            f'[ "$1" = report ] || echo "$QUORUMDOG_NODE $stat" >>{self._claims}',
            f'exec curl -sS --unix-socket {folder}/api "http://localhost/$1/$QUORUMDOG_NODE"',
        )

    def claims(self) -> list[tuple[int, str]]:
        """Return when the kernel created the process of each claim, and on which node."""
        tick_ns = 10**9 // os.sysconf("SC_CLK_TCK")
        offset_ns = now_ns() - time.clock_gettime_ns(time.CLOCK_BOOTTIME)
        lines = map(str.split, self._claims.read_text(encoding="ascii").splitlines())
        return [(int(words[_START_FIELD]) * tick_ns + offset_ns, words[0]) for words in lines]

    def answer(self, action: str, node: str) -> tuple[str, float]:
        """Return the provider's output, and the delay by which it is out of date on arrival."""
        with self._lock:
            outage, latency_s = self.outage, self._random.uniform(0, 0.4)
            if action == "claim" and outage in ("", "timeout"):
                self._accepted += 1
                delay_s = self._random.uniform(0.2, self._random.choice((1, 1, 5)))
                self.queue.append(Request(time.monotonic() + delay_s, self._accepted, node))
            if outage:
                self.rejected[node] += 1
                return OUTAGES[outage], TIMEOUT_S + 1 if outage == "timeout" else latency_s
            if action == "claim":
                return "pending", latency_s
            return "here" if self.holder == node else "elsewhere", latency_s

    def service_actions(self) -> None:
        """Apply the requests that are due. `serve_forever` calls this in every iteration."""
        with self._lock:
            for request in sorted(self.queue):
                if request.due_s <= time.monotonic() and request.node != self.stalled:
                    self.reordered += request.serial < self.applied and request.node != self.holder
                    self.holder, self.applied = request.node, request.serial
                    self.queue.remove(request)


class _Handler(BaseHTTPRequestHandler):
    server: Cloud

    def do_GET(self) -> None:
        _, action, node = self.path.split("/")
        line, delay_s = self.server.answer(action, node)
        time.sleep(delay_s)
        with suppress(ConnectionError):  # the provider was killed
            self.wfile.write(f"HTTP/1.0 200 OK\r\n\r\n{line}\n".encode())
