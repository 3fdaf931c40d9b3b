"""The environment of one cluster: namespaces, responders, the observer and fault injection.

It is independent of the cluster manager. Every process in a node's namespace except the responder
counts as a daemon, so killing or freezing `daemons` includes all helper processes.
"""

import json
import os
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from bench.peers.analysis import State
from bench.peers.observer import Spec
from harness.hosts import NODES, Hosts, create_hosts
from harness.processes import HelperProcess
from watchdog.cli.demo.lab import NETNS_FOLDER, VIP, Interrupt, LabError
from watchdog.cli.demo.observer import Journal, now_ns, read_journal
from watchdog.cli.demo.scenario import RunningNode

END_S: Final = 5.0
PIDFILE: Final = "service.pid"


class PeerTestbed(Hosts):
    """The hosts and the observer."""

    def __init__(self, hosts: Hosts) -> None:
        super().__init__(**vars(hosts))
        self.journal = Journal(self.folder / "observations")
        self._reading = self.journal.path.open("rb")
        self._rest = b""
        self._state = State(VIP, set(), set())
        self._last: dict[str, Any] = {}
        self._services: dict[str, RunningNode] = {}
        nodes = {self.lab.places[name].nsid: (name, f"p-{name}") for name in self.names}
        spec = Spec(str(self.journal.path), self.lab.network, nodes, VIP)
        self._watching = HelperProcess("bench.peers.observer", spec.to_json())
        self._watching.receive()

    def close(self) -> None:
        """Stop the observer and the services."""
        self._watching.close()
        for service in self._services.values():
            service.kill()
        self._reading.close()
        self.journal.close()

    # --- what is seen

    def ask(self, every_ms: float) -> None:
        """Set the client's request interval; 0 stops the requests."""
        self._watching.send(f"ask {every_ms}")

    def mark(self, title: str) -> int:
        """Write a marker to the journal, and return its time."""
        at = now_ns()
        self.journal.write("mark", at, title=title)
        return at

    def observations(self) -> list[dict[str, Any]]:
        """Everything seen so far."""
        return read_journal(self.journal.path)

    def holders(self) -> frozenset[str]:
        """Return the current VIP holders, by the rule of `analysis`."""
        self._follow()
        return self._state.holders

    def answered_by(self) -> str:
        """Return the node that answers the client, or ""."""
        self._follow()
        return str(self._last.get("node", "")) if self._last.get("unanswered", 1) < 50 else ""

    def say(self) -> str:
        """Describe the current state for an error message."""
        held = ", ".join(sorted(self.holders())) or "nobody"
        return f"{held} holds, {self.answered_by() or 'nobody'} answers"

    def _follow(self) -> None:
        lines = (self._rest + self._reading.read()).split(b"\n")
        self._rest = lines.pop()
        for line in lines:
            one = json.loads(line)
            self._state.take(one)
            if one["kind"] == "alive":
                self._last = one

    # --- processes

    def make_homes(self) -> None:
        """A directory for each node."""
        for node in self.names:
            self.home(node).mkdir(mode=0o755)

    def pidfile(self, node: str) -> Path:
        """Return the path of a responder's pid file."""
        return self.home(node) / PIDFILE

    def service_command(self, node: str) -> list[str]:
        """What runs the answering process, inside the node's namespace."""
        program = Path(__file__).with_name("answering.py")
        return [sys.executable, "-I", "-S", str(program), node, str(self.pidfile(node))]

    def start_service(self, node: str) -> None:
        """Start the answering process of a node."""
        log = self.home(node) / "service.log"
        command = self.lab.command(node, self.service_command(node))
        self._services[node] = RunningNode(command, log, {})

    def wait_service(self, node: str) -> None:
        """Wait until the answering process of a node runs."""
        what = f"the answering process of {node}"
        self.interrupt.wait(what, lambda: self.service_pid(node) > 0, END_S)

    def service_pid(self, node: str) -> int:
        """The answering process of a node; 0 when there is none."""
        with suppress(OSError, ValueError):
            pid = int(self.pidfile(node).read_text(encoding="ascii"))
            if Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").split()[2] not in "ZX":
                return pid
        return 0

    def kill_service(self, node: str) -> None:
        """SIGKILL the answering process of a node."""
        pid = self.service_pid(node)
        if not pid:
            raise LabError(f"{node} has no answering process")
        os.kill(pid, signal.SIGKILL)
        if node in self._services:
            self._services.pop(node).kill()

    def daemons(self, node: str) -> list[int]:
        """Every process of a node but the answering one."""
        there = (NETNS_FOLDER / self.lab.places[node].namespace).stat().st_ino
        service = self.service_pid(node)
        return [pid for pid in _pids_in(there) if pid != service]

    def signal(self, node: str, number: int) -> None:
        """Signal all daemons of a node, twice, so that no child made meanwhile escapes."""
        for _ in range(2):
            for pid in self.daemons(node):
                with suppress(ProcessLookupError):
                    os.kill(pid, number)

    # --- the network between the nodes; the client is not cut from

    def part(self, node: str, *, outgoing: bool, incoming: bool, mend: bool = False) -> None:
        """Drop frames between a node and its peers, by direction; `mend` undoes it."""
        change = self.lab.unblock if mend else self.lab.block
        for other in (name for name in self.names if name != node):
            if outgoing:
                change(node, other)
            if incoming:
                change(other, node)


def _pids_in(inode: int) -> Iterator[int]:
    for folder in Path("/proc").iterdir():
        if folder.name.isdigit():
            with suppress(OSError):
                if (folder / "ns" / "net").stat().st_ino == inode:
                    yield int(folder.name)


@contextmanager
def open_testbed(
    interrupt: Interrupt, nodes: Sequence[str] = NODES, outsiders: Sequence[str] = ()
) -> Iterator[PeerTestbed]:
    """Create a testbed, and remove it on exit."""
    with (
        create_hosts(nodes, outsiders=outsiders, interrupt=interrupt, cgroups=True) as hosts,
        closing(PeerTestbed(hosts)) as made,
    ):
        yield made
