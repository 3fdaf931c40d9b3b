"""The faults for a replicated service, and the sequence of them that a seed selects.

Each fault begins in a healthy cluster, and returns when its cause has been removed. None destroys
every copy of the data that is in memory, because Redis with snapshots cannot survive that.
"""

import random
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Final

from harness.deadlines import until
from tests.nemesis.plan import PlanError
from tests.nemesis.services.cluster import ServiceCluster
from tests.nemesis.services.machine import ServiceMachine
from tests.nemesis.services.verdict import MachineFreeze
from tests.nemesis.victims import NotInjectedError
from tests.system.manager import UNIT

FAILOVER_S: Final = 60.0
ACCEPTED_S: Final = 20.0
"""How long a healthy cluster may refuse a command."""
LAGGING_S: Final = 2.5
SECOND_SERVICE: Final = '[service.second]\nagent = "ocf:heartbeat:Dummy"\n'
MODULES: Final = {"runner": "watchdog.resources.services", "node": "watchdog.shell"}


class FaultScene:
    """The roles of the machines when a fault begins, and the actions that faults are made of."""

    def __init__(self, cluster: ServiceCluster, leader: str, seed: int) -> None:
        self.cluster, self.dice = cluster, random.Random(seed)
        self.leader = cluster.machines[leader]
        standbys = [machine for machine in cluster.machines.values() if machine is not self.leader]
        self.replica, self.other = self.dice.sample(standbys, 2)
        self.all = (self.leader, self.replica, self.other)

    def briefly(self) -> None:
        """Wait for about as long as the lease lasts, so that it may or may not expire."""
        time.sleep(self.dice.uniform(0.4, 1.8))

    def long(self) -> None:
        time.sleep(self.dice.uniform(2.5, 4.0))

    def until_failover(self) -> None:
        """Wait until another node accepts writes. Raises TooLateError."""
        since, old = time.monotonic(), [self.leader.name]
        until("a failover", lambda: self.cluster.writer_since(since, old), FAILOVER_S)
        time.sleep(self.dice.uniform(0.0, 0.5))

    @contextmanager
    def cut(self, *machines: ServiceMachine) -> Iterator[None]:
        """Drop all frames from and to these machines."""
        with ExitStack() as stack:
            for machine in machines:
                self.cluster.lab.cut(machine.name)
                stack.callback(self.cluster.lab.heal, machine.name)
            yield

    @contextmanager
    def separated(self, machine: ServiceMachine, *peers: ServiceMachine) -> Iterator[None]:
        """Drop the frames between a machine and these peers. The client still reaches them all."""
        with ExitStack() as stack:
            for peer in peers:
                for pair in ((machine.name, peer.name), (peer.name, machine.name)):
                    self.cluster.lab.block(*pair)
                    stack.callback(self.cluster.lab.unblock, *pair)
            yield

    @contextmanager
    def powered_off(self, machine: ServiceMachine) -> Iterator[None]:
        machine.power_off()
        yield
        machine.boot()
        machine.run("systemctl", "start", UNIT)

    @contextmanager
    def frozen(self, machine: ServiceMachine) -> Iterator[None]:
        begin = time.monotonic()
        machine.freeze(True)
        try:
            yield
        finally:
            machine.freeze(False)
            self.cluster.freezes.append(MachineFreeze(machine.name, begin, time.monotonic()))

    @contextmanager
    def lagging(self) -> Iterator[None]:
        """Let `replica` lack data during the block."""
        with self.cluster.database.lagging(self.leader, self.replica):
            yield

    @contextmanager
    def switching(self, *words: str) -> Iterator[None]:
        """Run a switchover during the block. It may be refused or fail, but must return."""
        with ThreadPoolExecutor() as pool:
            command = pool.submit(self.leader.quorumdog, "switchover", "--wait", *words)
            yield
            command.result()

    def kill(self, what: str, machine: ServiceMachine) -> None:
        """Send SIGKILL to the `server`, the `guardian`, the `runner` or the `node` process."""
        if what == "guardian":
            machine.kill([machine.systemd.guardian()])
        elif what == "server":
            machine.kill(machine.pids(self.cluster.database.server))
        else:
            machine.kill(machine.pids("-I", "-m", MODULES[what]))

    def command(self, machine: ServiceMachine, *words: str) -> None:
        """Repeat a command until it succeeds. Raises NotInjectedError."""
        deadline = time.monotonic() + ACCEPTED_S
        while (answer := machine.quorumdog(*words)).returncode:
            if time.monotonic() > deadline:
                raise NotInjectedError(f"quorumdog {' '.join(words)}: {answer.stdout}")
            time.sleep(0.5)


Fault = Callable[[FaultScene], None]


def _during(cause: str, role: str, wait: Callable[[FaultScene], None]) -> Fault:
    def fault(scene: FaultScene) -> None:
        victims = scene.all if role == "all" else [getattr(scene, role)]
        with getattr(scene, cause)(*victims):
            wait(scene)

    return fault


def _kill(what: str, role: str) -> Fault:
    def fault(scene: FaultScene) -> None:
        scene.kill(what, getattr(scene, role))
        if what != "server":
            scene.briefly()  # the client may notice nothing until the lease has expired

    return fault


def _restart_daemon(role: str) -> Fault:
    return lambda scene: getattr(scene, role).run("systemctl", "restart", UNIT)


def _isolate_leader(scene: FaultScene) -> None:
    with scene.separated(scene.leader, scene.replica, scene.other):
        scene.until_failover()


def _stop_all(scene: FaultScene) -> None:
    scene.cluster.on_all(lambda machine: machine.run("systemctl", "stop", UNIT))
    scene.cluster.on_all(lambda machine: machine.run("systemctl", "start", UNIT))


def _reload(scene: FaultScene) -> None:
    """Add or remove a second service on all nodes."""
    cluster = scene.cluster
    cluster.has_second_service = not cluster.has_second_service
    for machine in scene.dice.sample(scene.all, len(scene.all)):
        cluster.configure(machine, SECOND_SERVICE if cluster.has_second_service else "")
        scene.command(machine, "reload")


def _switchover(scene: FaultScene) -> None:
    scene.command(scene.leader, "switchover", "--wait", "--to", scene.replica.name)


def _restart_service(scene: FaultScene) -> None:
    scene.command(scene.replica, "service", "restart", scene.cluster.database.name)


def _switchover_to_lagging(scene: FaultScene) -> None:
    with ExitStack() as later, scene.lagging():
        later.enter_context(scene.switching("--to", scene.replica.name))
        time.sleep(LAGGING_S)


def _power_loss_while_lagging(scene: FaultScene) -> None:
    with ExitStack() as later:
        with scene.lagging():
            later.enter_context(scene.powered_off(scene.leader))
            time.sleep(LAGGING_S)
        scene.until_failover()


def _kill_two_servers(scene: FaultScene) -> None:
    scene.kill("server", scene.replica)
    time.sleep(scene.dice.uniform(0.0, 0.5))
    scene.kill("server", scene.leader)


def _kill_runner_and_server(scene: FaultScene) -> None:
    scene.kill("runner", scene.leader)
    scene.kill("server", scene.leader)


def _kill_server_while_cut(scene: FaultScene) -> None:
    """The replica that is cut off misses writes, and returns when the promoted server dies."""
    with scene.cut(scene.replica):
        scene.briefly()
        scene.kill("server", scene.leader)


def _power_loss_while_cut(scene: FaultScene) -> None:
    with ExitStack() as later:
        with scene.cut(scene.replica):
            scene.briefly()
            later.enter_context(scene.powered_off(scene.leader))
            scene.briefly()
        scene.until_failover()


def _cut_during_switchover(scene: FaultScene) -> None:
    with scene.switching("--to", scene.replica.name):
        scene.briefly()
        with scene.cut(scene.replica):
            scene.briefly()


def _kill_during_switchover(scene: FaultScene) -> None:
    with scene.switching("--to", scene.replica.name):
        scene.briefly()
        scene.kill("server", scene.replica)


FAULTS: Final[dict[str, Fault]] = {
    "short-cut@leader": _during("cut", "leader", FaultScene.briefly),
    "short-cut@replica": _during("cut", "replica", FaultScene.briefly),
    "short-cut@all": _during("cut", "all", FaultScene.briefly),
    "long-cut@leader": _during("cut", "leader", FaultScene.until_failover),
    "long-cut@replica": _during("cut", "replica", FaultScene.long),
    "long-cut@all": _during("cut", "all", FaultScene.long),
    "cut-from-peers@leader": _isolate_leader,
    "power-loss@leader": _during("powered_off", "leader", FaultScene.until_failover),
    "power-loss@replica": _during("powered_off", "replica", FaultScene.briefly),
    "short-freeze@leader": _during("frozen", "leader", FaultScene.briefly),
    "long-freeze@leader": _during("frozen", "leader", FaultScene.until_failover),
    "freeze@replica": _during("frozen", "replica", FaultScene.long),
    "kill-server@leader": _kill("server", "leader"),
    "kill-server@replica": _kill("server", "replica"),
    "kill-runner@leader": _kill("runner", "leader"),
    "kill-runner@replica": _kill("runner", "replica"),
    "kill-node@leader": _kill("node", "leader"),
    "kill-guardian@leader": _kill("guardian", "leader"),
    "kill-guardian@replica": _kill("guardian", "replica"),
    "restart-daemon@leader": _restart_daemon("leader"),
    "restart-daemon@replica": _restart_daemon("replica"),
    "stop-daemon@all": _stop_all,
    "reload@all": _reload,
    "switchover": _switchover,
    "restart-service": _restart_service,
    "lag@replica + switchover": _switchover_to_lagging,
    "lag@replica + power-loss@leader": _power_loss_while_lagging,
    "kill-server@replica + kill-server@leader": _kill_two_servers,
    "kill-runner@leader + kill-server@leader": _kill_runner_and_server,
    "cut@replica + kill-server@leader": _kill_server_while_cut,
    "cut@replica + power-loss@leader": _power_loss_while_cut,
    "switchover + cut@replica": _cut_during_switchover,
    "switchover + kill-server@replica": _kill_during_switchover,
}


@dataclass(frozen=True, slots=True)
class FaultStep:
    name: str
    seed: int
    """Selects the replica and the durations."""


def steps(seed: int, count: int | None, only: Sequence[str]) -> list[FaultStep]:
    """Return the faults of a run. Each kind occurs once before any is repeated.

    Raises PlanError.
    """
    if unknown := [name for name in only if name not in FAULTS]:
        raise PlanError(f"unknown fault {unknown[0]!r}; there are {', '.join(FAULTS)}")
    names, dice = list(only or FAULTS), random.Random(seed)
    found, deck = [], []
    for _ in range(len(names) if count is None else count):
        deck = deck or (names[::-1] if only else dice.sample(names, len(names)))
        found.append(FaultStep(deck.pop(), dice.getrandbits(31)))
    return found
