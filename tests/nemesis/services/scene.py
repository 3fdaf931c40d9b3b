"""The actions that the faults for a replicated service are made of."""

import random
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

from harness.deadlines import until
from harness.server_sessions import StatementError
from harness.systemd import UNIT
from tests.nemesis.services.cluster import ServiceCluster
from tests.nemesis.services.machine import ServiceMachine
from tests.nemesis.services.verdict import Durability, MachineFreeze
from tests.nemesis.victims import NotInjectedError

FAILOVER_S: Final = 60.0
ACCEPTED_S: Final = 20.0
"""How long a healthy cluster may refuse a command."""
MODULES: Final = {"runner": "watchdog.resources.services", "node": "watchdog.shell"}


class FaultScene:
    """The roles of the machines when a fault begins, and the actions that faults are made of."""

    def __init__(self, cluster: ServiceCluster, leader: str, seed: int) -> None:
        self.cluster, self.dice = cluster, random.Random(seed)
        self.leader = cluster.machines[leader]
        standbys = [machine for machine in cluster.machines.values() if machine is not self.leader]
        shuffled = self.dice.sample(standbys, 2)
        self.replicas = [machine for machine in shuffled if machine.name in cluster.servers]
        self.replica = self.replicas[0]
        self.other = next(machine for machine in standbys if machine is not self.replica)
        """The second replica, or the witness."""
        self.all = (self.leader, self.replica, self.other)
        self.durability = Durability(is_synchronous=cluster.database.has_fallback)
        self.refusal = ""
        self.has_waited = False

    def briefly(self) -> None:
        """Wait for about as long as the lease lasts, so that it may or may not expire."""
        time.sleep(self.dice.uniform(0.4, 1.8))

    def long(self) -> None:
        time.sleep(self.dice.uniform(2.5, 4.0))

    def until_failover(self, limit_s: float = FAILOVER_S) -> None:
        """Wait until another node accepts writes. Raises TooLateError."""
        since, old = time.monotonic(), [self.leader.name]
        self.record_received()
        until("a failover", lambda: self.cluster.writer_since(since, old), limit_s)
        time.sleep(self.dice.uniform(0.0, 0.5))

    def allow_move(self, limit_s: float) -> None:
        """Wait until another node accepts writes or the move is refused, at most for `limit_s`."""
        since = time.monotonic()
        while time.monotonic() < since + limit_s:
            if self.refusal or self.cluster.writer_since(since, [self.leader.name]):
                return
            time.sleep(0.1)
        self.has_waited = True

    def record_received(self) -> None:
        """Require that the writes which either replica has received so far survive the fault."""
        for machine in self.replicas:
            self.durability.received |= self.cluster.database.relayed(machine)
            # It is loading a full copy, or its agent has just closed all connections.
            with suppress(StatementError, ConnectionError):
                self.durability.received |= self.cluster.numbers_on(machine.name)

    def hand_over(self, *command: str) -> None:
        """Run a switchover or a drain. It may be refused or fail, but must return."""
        answer = self.leader.quorumdog(*command)
        if answer.returncode not in (0, 1):
            raise NotInjectedError(f"quorumdog {' '.join(command)}: {answer.stdout}")
        self.refusal = answer.stdout.strip() if answer.returncode else ""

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
        if machine is self.leader:
            self.record_received()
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
        """Run a switchover during the block."""
        with ThreadPoolExecutor() as pool:
            command = pool.submit(self.hand_over, "switchover", "--wait", *words)
            yield
            command.result()

    def kill(self, what: str, machine: ServiceMachine) -> None:
        """Send SIGKILL to the `server`, the `guardian`, the `runner` or the `node` process."""
        if what == "guardian":
            machine.kill([machine.systemd.guardian()])
        elif what == "server":
            machine.kill(machine.pids(self.cluster.database.server))
        else:
            machine.kill(machine.pids("-m", MODULES[what]))

    def command(self, machine: ServiceMachine, *words: str) -> None:
        """Repeat a command until it succeeds. Raises NotInjectedError."""
        deadline = time.monotonic() + ACCEPTED_S
        while (answer := machine.quorumdog(*words)).returncode:
            if time.monotonic() > deadline:
                raise NotInjectedError(f"quorumdog {' '.join(words)}: {answer.stdout}")
            time.sleep(0.5)


Fault = Callable[[FaultScene], None]
