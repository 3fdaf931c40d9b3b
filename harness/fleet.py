"""One instance of a program on each host. The fixture starts and stops them, not quorumdog."""

import os
import signal
import subprocess
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from harness.hosts import Hosts

PATIENCE_S: Final = 30.0
Argv = Callable[[str], Sequence[str]]
Ask = Callable[[str], str]
Mend = Callable[[], None]


class Fleet:
    """Runs a program on each node. `ask(address)` returns the node that answers there, or ""."""

    def __init__(
        self, hosts: Hosts, argv: Argv, ask: Ask, end_signal: int = signal.SIGTERM
    ) -> None:
        self._end_signal = end_signal
        self._hosts = hosts
        self._argv = argv
        self.ask = ask
        self._running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str) -> None:
        """Start the program on a node, in its own session.

        A thread reaps it, because PostgreSQL mistakes a zombie for a running server.
        """
        self.kill(name)
        with (self._hosts.home(name) / "service.log").open("ab") as log:
            self._running[name] = subprocess.Popen(
                self._hosts.lab.command(name, self._argv(name)),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd="/",
                start_new_session=True,
            )
        threading.Thread(target=self._running[name].wait, daemon=True).start()

    def wait(self, name: str) -> None:
        """Wait until the node's program answers."""
        address = self._hosts.address(name)
        self._hosts.wait(f"the service of {name}", lambda: self.ask(address) == name, PATIENCE_S)

    def start_all(self) -> None:
        """Start it on every node, and wait until each answers."""
        for name in self._hosts.names:
            self.start(name)
        for name in self._hosts.names:
            self.wait(name)

    def pid(self, name: str) -> int:
        """The pid of its first process."""
        return self._running[name].pid

    def tell(self, name: str, number: int) -> None:
        """Signal only its first process."""
        self._running[name].send_signal(number)

    def tell_all(self, name: str, number: int) -> None:
        """Signal every process of its group."""
        with suppress(ProcessLookupError):
            os.killpg(self._running[name].pid, number)

    def kill(self, name: str) -> None:
        """SIGKILL its group, if it runs."""
        if name in self._running:
            self.tell_all(name, signal.SIGKILL)
            self._running.pop(name).wait()

    def stop(self, name: str, number: int = signal.SIGTERM) -> None:
        """Stop it gracefully, or kill it if it does not stop."""
        self.tell_all(name, signal.SIGCONT)
        self.tell(name, number)
        with suppress(subprocess.TimeoutExpired):
            self._running[name].wait(PATIENCE_S)
        self.kill(name)

    def end(self) -> None:
        """Kill everything that is left."""
        for name in list(self._running):
            self.stop(name, self._end_signal)

    # --- faults: each returns the function that undoes it

    def killed(self, name: str) -> Mend:
        """SIGKILL of all its processes."""
        self.kill(name)
        return lambda: self.start(name)

    def stopped(self, name: str) -> Mend:
        """SIGSTOP of all its processes: its sockets still accept connections."""
        self.tell_all(name, signal.SIGSTOP)
        return lambda: self.tell_all(name, signal.SIGCONT)
