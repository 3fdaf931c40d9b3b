"""Handovers and failovers while replicas lag.

A *lock* lets a replica receive writes, but not apply them. A *throttle* delays their receipt; the
daemons' own traffic is not affected. The lag lasts until the move is complete or refused, but only
for a limited time, because a correct cluster may wait for the replica indefinitely.
"""

from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final

from harness.deadlines import until
from harness.systemd import UNIT
from tests.nemesis.services.database import connect_locally
from tests.nemesis.services.machine import LINK, ServiceMachine
from tests.nemesis.services.scene import ACCEPTED_S, Fault, FaultScene
from tests.nemesis.victims import NotInjectedError

LAG_S: Final = 20.0
"""Outlasts a move that ignores the lag, also on a busy machine."""
HANDOVER_LAG_S: Final = 45.0
"""Outlasts the catch-up of a stopping daemon. A switchover or drain ends much earlier."""
LONG_LAG_S: Final = 110.0
"""Outlasts the 90 s that the MariaDB agent's `notify` action gets to apply the relay log."""
BEHIND_WRITES: Final = 4
RATE_KIB: Final = 100
BACKLOG_S: Final = 60
THROTTLE: Final = (
    "add table ip nemesis; add chain ip nemesis in {{ type filter hook input priority 0; }};"
    "add rule ip nemesis in iifname {link} tcp sport {port}"
    " limit rate over {rate} kbytes/second drop"
)

Cause = Callable[[FaultScene, ServiceMachine], AbstractContextManager[None]]


def _locked(scene: FaultScene, machine: ServiceMachine) -> AbstractContextManager[None]:
    return scene.cluster.database.locked(machine)


@contextmanager
def _throttled(scene: FaultScene, machine: ServiceMachine) -> Iterator[None]:
    database = scene.cluster.database
    machine.run("nft", THROTTLE.format(link=LINK, port=database.port, rate=RATE_KIB))
    try:
        with closing(connect_locally(database, scene.leader)) as session:
            for _ in range(BACKLOG_S):
                session.write_ballast(RATE_KIB << 10)
        yield
    finally:
        machine.run("nft", "delete table ip nemesis")


@dataclass(frozen=True, slots=True)
class Lag:
    causes: Mapping[str, Cause]
    """By role: `replica`, which is the target of a switchover, or `other`."""
    limit_s: float = LAG_S

    @contextmanager
    def applied(self, scene: FaultScene) -> Iterator[None]:
        """Enter the block once the replicas lack acknowledged writes."""
        acknowledged = scene.cluster.clients.acknowledged
        causes = {
            role: x for role, x in self.causes.items() if getattr(scene, role) in scene.replicas
        }
        with ExitStack() as stack:
            for role, cause in causes.items():
                stack.enter_context(cause(scene, getattr(scene, role)))
            count = len(acknowledged) + BEHIND_WRITES
            until("writes during the lag", lambda: len(acknowledged) > count, ACCEPTED_S)
            newest = set(sorted(acknowledged.copy())[-BEHIND_WRITES:])
            for name in (getattr(scene, role).name for role in causes):
                if newest & scene.cluster.numbers_on(name):
                    raise NotInjectedError(f"{name} does not lag")
            yield


def _hand_over(lag: Lag, scene: FaultScene, *command: str) -> None:
    scene.durability.is_planned = True
    with ThreadPoolExecutor() as pool, lag.applied(scene):
        running = pool.submit(scene.hand_over, *command)
        scene.allow_move(HANDOVER_LAG_S)  # `drain` returns before the promotion
    running.result()


def _switchover(lag: Lag, scene: FaultScene) -> None:
    _hand_over(lag, scene, "switchover", "--wait", "--to", scene.replica.name)


def _drain(lag: Lag, scene: FaultScene) -> None:
    _hand_over(lag, scene, "drain", scene.leader.name, "--for", "10m")
    scene.command(scene.leader, "drain", scene.leader.name, "--off")


def _stop_daemon(lag: Lag, scene: FaultScene) -> None:
    """A stop cannot be refused, so it counts as a failover if all replicas lag."""
    scene.durability.is_planned = "other" not in lag.causes
    with lag.applied(scene):
        scene.record_received()
        scene.leader.run("systemctl", "stop", "--no-block", UNIT)
        scene.allow_move(HANDOVER_LAG_S)
    scene.until_failover()
    scene.leader.run("systemctl", "start", UNIT)


def _power_loss(lag: Lag, scene: FaultScene) -> None:
    """No connection is closed, so the replicas also keep what they have only buffered."""
    database = scene.cluster.database
    with ExitStack() as later:
        with lag.applied(scene):
            for machine in scene.replicas:
                scene.durability.received |= database.received_from(scene.leader, machine)
            later.enter_context(scene.powered_off(scene.leader))
            scene.allow_move(lag.limit_s)
        scene.until_failover()


def _kill_server(lag: Lag, scene: FaultScene) -> None:
    with lag.applied(scene):
        scene.kill("server", scene.leader)
        scene.record_received()
        scene.allow_move(lag.limit_s)


def _switchover_as_lag_begins(scene: FaultScene) -> None:
    """The lag may be too new for a refusal, so that it is found after the writes have stopped."""
    scene.durability.is_planned = True
    with scene.switching("--to", scene.replica.name), _locked(scene, scene.replica):
        scene.allow_move(scene.dice.uniform(LAG_S / 4, LAG_S))


ALL_LOCKED: Final = {"replica": _locked, "other": _locked}
LAGS: Final = {
    "throttle@replica": Lag({"replica": _throttled}),
    "throttle@replica + lock@other": Lag({"replica": _throttled, "other": _locked}),
    "lock@replicas": Lag(ALL_LOCKED),
}
MOVES: Final = {
    "switchover": _switchover,
    "drain": _drain,
    "stop-daemon@leader": _stop_daemon,
    "power-loss@leader": _power_loss,
    "kill-server@leader": _kill_server,
}
LONG_LOCK: Final = "long-lock@replicas + power-loss@leader"
ALL_THROTTLED: Final = "throttle@replicas + drain"
LAG_FAULTS: Final[dict[str, Fault]] = {
    **{
        f"{cause} + {event}": partial(move, lag)
        for cause, lag in LAGS.items()
        for event, move in MOVES.items()
    },
    "switchover + lock@replica": _switchover_as_lag_begins,
    LONG_LOCK: partial(_power_loss, Lag(ALL_LOCKED, LONG_LAG_S)),
    ALL_THROTTLED: partial(_drain, Lag({"replica": _throttled, "other": _throttled})),
}
ONLY_FOR: Final = {LONG_LOCK: "mariadb", ALL_THROTTLED: "redis"}
"""Redis has no relay log, and MariaDB acknowledges no write that no replica has received."""
