"""A test bench with a real guardian in two namespaces. The test acts as its node process.

The `guardian` namespace has v0 with 10.77.0.1. `outside` has v1 with 10.77.0.2; it receives exit
releases and can hold a conflicting VIP. Both namespaces are always deleted afterwards.
"""

import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, TypeVar

from harness import leftovers
from harness.deadlines import expect_no_timeout
from tests.integration.plans import TIMING_MS, plan_json
from watchdog.child.packets import (
    ArmExitRelease,
    Escalate,
    Escalated,
    Extend,
    ExtendRefused,
    NodeUp,
    Off,
    OpenRound,
    RoundOpened,
    ToGuardian,
    ToNode,
    Welcome,
    pack,
    unpack_to_node,
)
from watchdog.cli.demo.lab import TooLateError
from watchdog.guardian.directories import RunRecord, run_record_path
from watchdog.timing.clock import now
from watchdog.timing.instant import Instant

HERE: Final = Path(__file__).resolve().parent
VIP: Final = "10.77.0.100"
VIP6: Final = "fd77::100"
WILL_PORT: Final = 9777
PATIENCE_S: Final = 5.0
START_S: Final = 30.0
"""For the start of a Python process, which is slow on a busy machine."""
TRIES_MAX: Final = 3
SOFT_MS: Final = 800
HARD_MS: Final = 1400
TIMES: Final = {
    "soft": SOFT_MS, "hard": HARD_MS, "deesc": 0, "drop": 50, "slack": 100,
    "escalation_timeout": 2000, "ticket": 0, "beacon": 0, "repeat": 0,
}  # fmt: skip
Packet = TypeVar("Packet")


def ip(*words: str, check: bool = True) -> str:
    """Run ip, and return its output."""
    done = subprocess.run(["ip", *words], capture_output=True, text=True, check=False)
    assert not check or done.returncode == 0, f"ip {' '.join(words)}: {done.stderr}"
    return done.stdout


def wait_for(what: str, fact: Any, patience_s: float = PATIENCE_S) -> None:
    """Wait until fact() is true."""
    end = time.monotonic() + patience_s
    while not fact():
        expect_no_timeout(time.monotonic() < end, f"not within {patience_s} s: {what}")
        time.sleep(0.005)


def is_alive(pid: int) -> bool:
    """True if the process is running. A zombie is not."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


@dataclass
class Node:
    """A scripted node process, which exchanges packets with the guardian through a relay."""

    link: socket.socket
    pid: int
    uid: int
    key_size: int
    n: int = 0
    round: int = 0
    other: list[ToNode] = field(default_factory=list)

    def say(self, packet: ToGuardian) -> None:
        """Send a packet to the guardian."""
        self.link.send(pack(packet))

    def hear(self, kind: type[Packet], patience_s: float = PATIENCE_S) -> Packet:
        """Return the next packet of this kind; others are kept in `other`."""
        end = time.monotonic() + patience_s
        while True:
            packet = self._next(end, kind.__name__)
            if isinstance(packet, kind):
                return packet
            self.other.append(packet)

    def _next(self, end: float, wanted: str) -> ToNode:
        ready = select.select([self.link], [], [], max(0, end - time.monotonic()))[0]
        expect_no_timeout(ready, f"no {wanted} in time; heard {self.other}")
        data = self.link.recv(65536)
        assert data, f"the guardian hung up instead of {wanted}; heard {self.other}"
        return unpack_to_node(data)

    def greet(self) -> Welcome:
        """Send NodeUp."""
        self.say(NodeUp(os.urandom(16)))
        return self.hear(Welcome)

    def open_round(self, no: int = 1) -> Instant:
        """Open the next round. Returns the time just after it was opened."""
        self.round += 1
        self.say(OpenRound(no, self.round))
        self.hear(RoundOpened)
        return now()

    def escalate(self, epoch: int, no: int = 1) -> Instant:
        """Escalate. Returns the time from which the lease counts.

        On a busy machine the lease may be over too early. Then it tries the next round, as a node
        does.
        """
        for _ in range(TRIES_MAX):
            s = self.open_round(no)
            self.n += 1
            self.say(Escalate(self.n, no, epoch, self.round, s))
            if self._is_escalated():
                return s
        raise TooLateError(f"refused {TRIES_MAX} times; the guardian's log says why")

    def _is_escalated(self) -> bool:
        end = time.monotonic() + PATIENCE_S
        while True:
            packet = self._next(end, "Escalated or Off")
            if isinstance(packet, Escalated | Off) and packet.n == self.n:
                return isinstance(packet, Escalated)
            self.other.append(packet)

    def extend(self, epoch: int, no: int = 1) -> bool:
        """Open a round and extend the lease.

        Only a refusal is answered, so another round follows.
        """
        s = self.open_round(no)
        self.n += 1
        self.say(Extend(self.n, no, epoch, self.round, s))
        self.round += 1
        self.say(OpenRound(no, self.round))
        self.hear(RoundOpened)
        return ExtendRefused(self.n) not in self.other

    def keep_on(self, epoch: int, seconds: float, no: int = 1) -> None:
        """Keep extending the lease."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            assert self.extend(epoch, no)
            time.sleep(0.05)

    def keep_on_until(self, epoch: int, what: str, fact: Callable[[], object]) -> None:
        """Keep extending the lease during a wait that may take longer than the lease."""
        end = time.monotonic() + START_S
        while not fact():
            expect_no_timeout(time.monotonic() < end, f"not within {START_S} s: {what}")
            self.keep_on(epoch, 0.05)

    def arm_will(self, datagram: bytes) -> None:
        """Arm the guardian with an exit release addressed to the outside namespace."""
        self.say(ArmExitRelease(datagram, (("10.77.0.2", WILL_PORT),)))


class Bench:
    """A real guardian with its namespaces and files."""

    def __init__(self, folder: Path) -> None:
        tag = f"gd{os.getpid()}x{id(self) % 1000}"
        self.inside, self.outside = f"{tag}i", f"{tag}o"
        self.folder = folder
        self.log = folder / "log"
        self.hides_cgroups = False
        self.unprivileged = False
        self.helpers: dict[str, list[str]] = {}
        """The command of each scripted helper. The plan decides whether it is started."""
        self.stderr: int | None = None
        self.process: subprocess.Popen[bytes] | None = None
        self.key = folder / "authkey"
        self.key.write_bytes(b"k" * 32)
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._listener.bind(str(folder / "relay"))
        self._listener.listen(16)
        self._nodes: list[Node] = []
        self._sockets = [self._listener]

    def make(self) -> None:
        """Make the namespaces."""
        for name in (self.inside, self.outside):
            ip("netns", "add", name)
            ip("-n", name, "link", "set", "lo", "up")
        ip("-n", self.inside, "link", "add", "v0", "type", "veth", "peer", "name", "v1")
        ip("-n", self.inside, "link", "set", "v1", "netns", self.outside)
        for name, device, last in ((self.inside, "v0", 1), (self.outside, "v1", 2)):
            ip("-n", name, "addr", "add", f"10.77.0.{last}/24", "dev", device)
            ip("-n", name, "addr", "add", f"fd77::{last}/64", "dev", device, "nodad")
            ip("-n", name, "link", "set", device, "up")

    def remove(self) -> None:
        """Stop all processes, and delete the namespaces."""
        if self.process and self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        sentinel = self.sentinel_pid
        if sentinel:
            os.kill(sentinel, signal.SIGCONT)
            wait_for("the sentinel's end", lambda: not is_alive(sentinel))
        for used in (*self._sockets, *(node.link for node in self._nodes)):
            used.close()
        for name in (self.inside, self.outside):
            ip("netns", "del", name, check=False)
        leftovers.remove_cgroups(leftovers.tags_below(self.folder))

    def plan(self, **changes: Any) -> dict[str, Any]:
        """Return a plan of one node; `changes` replace keys, also within tables."""
        vips = [(VIP, 24, 4), (VIP6, 64, 6)]
        plan = plan_json("alpha", ["alpha"], 9000) | {
            "cluster": "bench",
            "data_dir": str(self.folder / "data"),
            "run_dir": str(self.folder / "run"),
            "user": "",
            "authkey_file": str(self.key),
            "vips": [
                {"name": f"v{f}", "address": a, "prefix": p, "family": f, "interface": "v0"}
                for a, p, f in vips
            ],
            "timing_ms": TIMING_MS | TIMES,
        }
        if changes.get("lifecheck"):
            changes["lifecheck"] = {"accelerators": []} | changes["lifecheck"]
            plan["node_process"]["lifecheck"]["expected"] = True
        if changes.get("http"):
            changes["http"] = {"address": "127.0.0.1"} | changes["http"]
        for key, value in changes.items():
            plan[key] = plan[key] | value if isinstance(plan[key], dict) else value
        return plan

    def write_plan(self, **changes: Any) -> Path:
        """Write the plan to a file."""
        file = self.folder / "plan.json"
        file.write_text(json.dumps(self.plan(**changes)))
        return file

    def start(self, *wrapper: str, **changes: Any) -> None:
        """Start the guardian, through the command `wrapper` if one is given."""
        file = self.write_plan(**changes)
        # `ip netns exec` mounts a /sys without cgroups; nsenter keeps that of the machine.
        into = ["nsenter", f"--net=/run/netns/{self.inside}"]
        into = ["ip", "netns", "exec", self.inside] if self.hides_cgroups else into
        into += ["setpriv", "--bounding-set=-all"] if self.unprivileged else []
        words = [
            *into, *wrapper, sys.executable, "-I", str(HERE / "launcher.py"),
            str(file), str(HERE / "relay.py"), str(self.folder / "relay"),
            json.dumps(self.helpers),
        ]  # fmt: skip
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(words, stderr=self.stderr or log, stdout=log)

    def node(self, patience_s: float = START_S) -> Node:
        """Wait for the next node process that the guardian starts."""
        self._listener.settimeout(patience_s)
        try:
            link, _ = self._listener.accept()
        except TimeoutError:
            raise TooLateError(f"no node process; log:\n{self.log.read_text()}") from None
        pid, uid, plan_size, key_size = map(int, link.recv(100).split())
        assert plan_size > 100
        self._nodes.append(Node(link, pid, uid, key_size))
        return self._nodes[-1]

    def addresses(self) -> str:
        """The addresses on v0 of the guardian."""
        return ip("-n", self.inside, "addr", "show", "dev", "v0")

    def has_vip(self) -> bool:
        """True if any VIP is there."""
        shown = self.addresses()
        return f" {VIP}/" in shown or f" {VIP6}/" in shown

    def has_all_vips(self) -> bool:
        """True if every VIP is there."""
        shown = self.addresses()
        return f" {VIP}/" in shown and f" {VIP6}/" in shown

    def wait_off(self, patience_s: float = PATIENCE_S) -> None:
        """Wait until no VIP is there."""
        wait_for("VIPs off", lambda: not self.has_vip(), patience_s)

    def logged(self, text: str) -> bool:
        """True if a text is in the guardian's log."""
        return text in self.log.read_text()

    def wait_logged(self, text: str) -> None:
        """Wait for a text in the guardian's log, which may follow the effect that a test saw."""
        wait_for(f"{text!r} in the log", lambda: self.logged(text))

    def will_listener(self) -> socket.socket:
        """Open a socket in the outside namespace that receives exit releases."""
        with in_namespace(self.outside):
            listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            self._sockets.append(listener)
            listener.bind(("10.77.0.2", WILL_PORT))
        listener.settimeout(PATIENCE_S)
        return listener

    def group_of(self, pid_file: Path) -> str:
        """The text "cgroup" if that process is in a cgroup of the guardian's hooks."""
        text = Path(f"/proc/{pid_file.read_text().strip()}/cgroup").read_text()
        return "cgroup" if "quorumdog-hooks" in text else "no group"

    def escalate_packet(self, node: Node, s: Instant) -> Escalate:
        """An Escalate, for tests that do not wait for the answer."""
        return Escalate(node.n, 1, 1, node.round, s)

    @property
    def sentinel_pid(self) -> int:
        """The sentinel of this guardian, or of the last one; 0 if there is none."""
        try:
            note = run_record_path(str(self.folder / "run"), str(self.folder / "data"))
            pid = RunRecord(*map(int, Path(note).read_text().split())).sentinel
            name = Path(f"/proc/{pid}/comm").read_text()
        except OSError:
            return 0
        return pid if name == "qd-sentinel\n" and is_alive(pid) else 0

    def stop(self) -> int:
        """SIGTERM the guardian. Returns its exit code."""
        assert self.process
        self.process.terminate()
        return self.process.wait(PATIENCE_S)


@contextmanager
def in_namespace(name: str) -> Iterator[None]:
    """Let this thread create sockets in another namespace."""
    with Path("/proc/self/ns/net").open() as home, Path(f"/run/netns/{name}").open() as there:
        _setns(there.fileno())
        try:
            yield
        finally:
            _setns(home.fileno())


def _setns(fd: int) -> None:
    import ctypes

    result = ctypes.CDLL(None, use_errno=True).setns(fd, 0)
    assert result == 0, os.strerror(ctypes.get_errno())
