"""The faults of the matrix. Each proves that it has taken effect, or raises an exception.

A fault is a context manager, and is undone only on exit. It yields a function that returns whether
it is still present: the cluster may replace a killed or stopped process by itself.
"""

import errno
import os
import signal
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from bench.matrix.rows import Row
from harness.guide import ADDRESSES
from harness.network_faults import both_ways
from harness.overload import overloaded
from harness.site import CLIENT, Machine, Site
from watchdog.cli.demo.lab import LabError

OVERLOAD_CPUS: Final = 0.5
EFFECT_S: Final = 15.0
TIMED_OUT: Final = 124
"""The exit code of timeout(1)."""
IsPresent = Callable[[], bool]


class Scene(NamedTuple):
    row: Row
    site: Site
    victim: Machine

    def expect(self, what: str, condition: Callable[[], bool]) -> None:
        self.site.interrupt.wait(what, condition, EFFECT_S)

    def pids(self, part: str) -> list[int]:
        if part == "service":
            return self.victim.pids(self.row.service)
        if part == "guardian":
            return [self.victim.systemd.guardian()]
        if part == "daemon" and self.row.peer:
            return self.victim.pids(self.row.peer)
        if part == "daemon":
            return [pid for helper in self.row.helpers for pid in _running(helper, self)]
        return self.victim.pids(f"qd-{part}")


class Fault(NamedTuple):
    inject: Callable[[Scene], AbstractContextManager[IsPresent]]
    disables: bool = False
    """While it is present, the victim could not take over."""
    helper: str = ""
    """It applies only to rows with this process."""
    is_random: bool = False
    """It can strike again after a move, so the cell does not end early."""
    may_move: bool = True
    is_reversible: bool = True


def _states(pids: Sequence[int]) -> set[str]:
    """Return the state letters of those processes that have not exited."""
    found = set()
    for pid in pids:
        with suppress(OSError):
            found.add(Path(f"/proc/{pid}/stat").read_text("utf-8").rpartition(")")[2].split()[0])
    return found - {"Z", "X"}


def _signal(pids: Sequence[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def _running(part: str, scene: Scene) -> list[int]:
    if not (pids := scene.pids(part)):
        raise LabError(f"the {part} does not run on {scene.victim.name}")
    return pids


@contextmanager
def killed(part: str, scene: Scene) -> Iterator[IsPresent]:
    pids = _running(part, scene)
    _signal(pids, signal.SIGKILL)
    scene.expect("the processes have exited", lambda: not _states(pids))
    sign_of_life = "node" if part == "daemon" and not scene.row.peer else part
    yield lambda: not scene.pids(sign_of_life)


@contextmanager
def stopped(part: str, scene: Scene) -> Iterator[IsPresent]:
    pids = _running(part, scene)
    try:
        _signal(pids, signal.SIGSTOP)
        scene.expect("the processes have stopped", lambda: _states(pids) <= {"T"})
        yield lambda: "T" in _states(pids)
    finally:
        _signal([pid for pid in scene.victim.pids() if pid in pids], signal.SIGCONT)


@contextmanager
def disk_full(scene: Scene) -> Iterator[IsPresent]:
    def refill() -> bool:
        """Whatever has filled the disk also takes the space that becomes free."""
        scene.victim.disk.fill()
        return True

    def is_full() -> bool:
        refill()
        try:
            scene.victim.write("/var/trial", "x" * 8192, "a")
        except OSError as error:
            return error.errno == errno.ENOSPC
        return False

    try:
        scene.expect("a write fails", is_full)
        yield refill
    finally:
        scene.victim.disk.empty()


@contextmanager
def disk_hung(scene: Scene) -> Iterator[IsPresent]:
    try:
        scene.victim.disk.sync()  # or the freeze would keep the device busy, unlike a hang
        scene.victim.disk.freeze()
        scene.victim.run("systemd-run -p DefaultDependencies=no touch /var/trial")
        scene.expect("a write hangs", lambda: _states(scene.victim.pids("touch")) == {"D"})
        yield lambda: True
    finally:
        scene.victim.disk.thaw()


@contextmanager
def disk_read_only(scene: Scene) -> Iterator[IsPresent]:
    scene.expect("a write fails", scene.victim.disk.fail)
    yield lambda: True


@contextmanager
def machine_paused(scene: Scene) -> Iterator[IsPresent]:
    with scene.victim.paused():
        scene.expect("the machine is frozen", scene.victim.is_paused)
        yield lambda: True


@contextmanager
def machine_lost(scene: Scene) -> Iterator[IsPresent]:
    carriers = list(scene.victim.systemd.root.glob("sys/class/net/eth*/carrier"))
    cables = scene.site.cables(scene.victim.name)
    with machine_paused(scene):
        for cable in cables:
            scene.site.network.carrier(cable, up=False)
        try:
            scene.expect(
                "all links are down", lambda: {int(x.read_text()) for x in carriers} == {0}
            )
            yield lambda: True
        finally:
            for cable in cables:
                scene.site.network.carrier(cable, up=True)


@contextmanager
def packet_loss(scene: Scene) -> Iterator[IsPresent]:
    others = {*scene.site.machines, CLIENT} - {scene.victim.name}
    pairs = both_ways(scene.site.cables(scene.victim.name), scene.site.cables(*others))
    before = scene.site.network.dropped()
    scene.site.network.lose(pairs)
    try:
        scene.expect("a frame is dropped", lambda: scene.site.network.dropped() > before)
        yield lambda: True
    finally:
        scene.site.network.lose_no_more(pairs)


@contextmanager
def dns_silent(scene: Scene) -> Iterator[IsPresent]:
    lookup = f"timeout 2 getent hosts {ADDRESSES['d']}"
    with scene.site.client_socket(socket.SOCK_DGRAM) as server:
        server.bind((scene.row.client_address, 53))
        scene.victim.write("/etc/resolv.conf", f"nameserver {scene.row.client_address}\n")
        try:
            scene.expect("a hang", lambda: scene.victim.attempt(lookup).returncode == TIMED_OUT)
            yield lambda: True
        finally:
            scene.victim.write("/etc/resolv.conf", "")


@contextmanager
def overload(scene: Scene) -> Iterator[IsPresent]:
    with overloaded(scene.victim, OVERLOAD_CPUS) as is_overloaded:
        scene.expect("the CPU quota is exhausted", is_overloaded)
        yield is_overloaded


@contextmanager
def switchover(scene: Scene) -> Iterator[IsPresent]:
    scene.victim.run("quorumdog switchover --wait")
    yield lambda: False


FAULTS: Final = {
    "switchover": Fault(switchover),
    "service-killed": Fault(partial(killed, "service"), disables=True),
    "service-frozen": Fault(partial(stopped, "service"), disables=True),
    "machine-lost": Fault(machine_lost, disables=True),
    "machine-paused": Fault(machine_paused, disables=True),
    "disk-full": Fault(disk_full),
    "disk-hung": Fault(disk_hung, disables=True),
    "daemon-killed": Fault(partial(killed, "daemon"), disables=True),
    "daemon-frozen": Fault(partial(stopped, "daemon"), disables=True),
    **{
        f"{name}-hung": Fault(partial(stopped, name), disables=True, helper=name)
        for name in ("guardian", "node", "keeper", "runner", "web")
    },
    **{
        f"{name}-hung": Fault(partial(stopped, name), helper=name)
        for name in ("sentinel", "lifecheck", "history", "scripts")
    },
    "packet-loss": Fault(packet_loss, is_random=True),
    "dns-silent": Fault(dns_silent),
    "overload": Fault(overload, is_random=True, may_move=False),
    "disk-read-only": Fault(disk_read_only, disables=True, is_reversible=False),
}


def applies(row: Row, fault: str, target: str) -> bool:
    if fault == "switchover":
        return bool(row.stored) and not row.peer and target == "coordinator"
    has_service = row.service and not (row.is_exclusive and target == "standby")
    if fault.startswith("service-") and not has_service:
        return False
    return FAULTS[fault].helper in {"", *row.helpers}
