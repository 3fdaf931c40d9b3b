"""The faults for a replicated service, and the sequence of them that a seed selects.

Each fault begins in a healthy cluster, and returns when its cause has been removed.
"""

import fnmatch
import random
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Final

from harness.systemd import UNIT
from tests.nemesis.plan import PlanError
from tests.nemesis.services.disk_faults import DISK_FAULTS
from tests.nemesis.services.fallback_faults import FALLBACK_FAULTS, NEED_TWO_REPLICAS
from tests.nemesis.services.lag_faults import LAG_FAULTS, ONLY_FOR
from tests.nemesis.services.scene import Fault, FaultScene

LAGGING_S: Final = 2.5
HUNG_S: Final = 150.0
"""Covers the interval and the timeout of a monitor, and the stop."""
SECOND_SERVICE: Final = '[service.second]\nagent = "ocf:heartbeat:Dummy"\n'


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
    def fault(scene: FaultScene) -> None:
        scene.durability.is_planned = True
        getattr(scene, role).run("systemctl", "restart", UNIT)

    return fault


def _isolate_leader(scene: FaultScene) -> None:
    with scene.separated(scene.leader, scene.replica, scene.other):
        scene.until_failover()


def _freeze_server(scene: FaultScene) -> None:
    scene.leader.kill(scene.leader.pids(scene.cluster.database.server), signal.SIGSTOP)
    scene.until_failover(HUNG_S)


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
    scene.durability.is_planned = True
    scene.command(scene.leader, "switchover", "--wait", "--to", scene.replica.name)


def _restart_service(scene: FaultScene) -> None:
    scene.command(scene.replica, "service", "restart", scene.cluster.database.name)


def _switchover_to_lagging(scene: FaultScene) -> None:
    scene.durability.is_planned = True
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
    "freeze-server@leader": _freeze_server,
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
    **LAG_FAULTS,
    **DISK_FAULTS,
    **FALLBACK_FAULTS,
}


@dataclass(frozen=True, slots=True)
class FaultStep:
    name: str
    seed: int
    """Selects the replica and the durations."""


def steps(
    seed: int, count: int | None, only: Sequence[str], database: str, *, has_fallback: bool = False
) -> list[FaultStep]:
    """Return the faults of a run. Each kind occurs once before any is repeated.

    `only` has shell patterns. Raises PlanError.
    """
    known = [name for name in FAULTS if ONLY_FOR.get(name, database) == database]
    unsuited = NEED_TWO_REPLICAS if has_fallback else tuple(FALLBACK_FAULTS)
    known = [name for name in known if not name.startswith(unsuited)]
    if unknown := [pattern for pattern in only if not fnmatch.filter(known, pattern)]:
        raise PlanError(f"unknown fault {unknown[0]!r}; there are {', '.join(known)}")
    names = [name for pattern in only for name in fnmatch.filter(known, pattern)] or known
    dice = random.Random(seed)
    found, deck = [], []
    for _ in range(len(names) if count is None else count):
        deck = deck or (names[::-1] if only else dice.sample(names, len(names)))
        found.append(FaultStep(deck.pop(), dice.getrandbits(31)))
    return found
