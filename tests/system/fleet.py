"""Real programs behind a VIP: one on each node, with faults and repairs, and a client.

Each program answers with the name of its node, so an answer over the VIP shows where it leads. The
test starts the programs, not the daemon, and ends all of them. A missing program is a failure.
"""

import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

from harness.cluster import SystemCluster
from harness.fleet import PATIENCE_S, Fleet, Mend
from tests.system.observers import QUIET_S, Scenario
from watchdog.cli.demo.lab import VIP
from watchdog.cli.demo.observer import inside

ANSWER_S: Final = 1.0
ANSWER_MAX: Final = 4096
CALM_S: Final = 0.6
"""How long a repaired node is watched: three beacons, in which it could be offered the lead."""


@contextmanager
def started(cluster: SystemCluster, *fleets: Fleet) -> Iterator[None]:
    """Run the programs, then the nodes. At the end all programs are killed."""
    try:
        for fleet in fleets:
            fleet.start_all()
        cluster.cluster.start_all()
        cluster.wait_healthy()
        yield
    finally:
        for fleet in fleets:
            fleet.end()


def say(cluster: SystemCluster, address: str, port: int, text: str, until: bytes = b"") -> str:
    """Ask over TCP from the client's machine. Returns the answer, or "" if there is none.

    Reads until the end, or until `until` was seen.
    """
    heard = b""
    made = inside(cluster.lab.network, lambda: socket.socket(socket.AF_INET, socket.SOCK_STREAM))
    with made as line, suppress(OSError):
        line.settimeout(ANSWER_S)
        line.connect((address, port))
        line.sendall(text.encode())
        while len(heard) < ANSWER_MAX and not (until and until in heard):
            more = line.recv(ANSWER_MAX)
            if not more:
                break
            heard += more
    return heard.decode(errors="replace")


def row(cluster: SystemCluster, at: str, name: str) -> dict[str, Any]:
    """The row of a node in the status of node `at`."""
    rows: list[dict[str, Any]] = cluster.status(at)["nodes"]
    return next(row for row in rows if row["name"] == name)


def check(cluster: SystemCluster, name: str, which: str) -> dict[str, Any]:
    """The state of one check in a node's status."""
    found: dict[str, Any] = {}

    def is_reported() -> bool:
        found.update(row(cluster, name, name)["checks"].get(which, {}))
        return bool(found)

    cluster.cluster.interrupt.wait(f"{name} tells of {which}", is_reported, PATIENCE_S)
    return found


def served_by(run: Scenario, fleet: Fleet, name: str) -> None:
    """Wait until the service of this node answers on the VIP."""
    run.wait(f"{name} serves on the VIP", lambda: fleet.ask(VIP) == name, PATIENCE_S)


def moves(run: Scenario, fleet: Fleet, hurt: Callable[[str], Mend], says: str) -> None:
    """Check that the VIP moves once to a working service, and stays after the repair.

    `says` is the expected beginning of the reason.
    """
    cluster, sick = run.cluster, run.leader
    assert fleet.ask(VIP) == sick
    mend = hurt(sick)
    try:
        following = cluster.wait_coordinator(other_than=sick)
        served_by(run, fleet, following)
        assert cluster.status(following)["last_move"]["reason"].startswith(f"unhealthy: {says}")
        run.wait(
            "the node says why it is unfit",
            lambda: cluster.status(sick)["unfit"].startswith(says),
        )
    finally:
        mend()
    comes_back(run, sick, following)
    assert fleet.ask(VIP) == following
    moved_once(run, sick, following)


def comes_back(run: Scenario, sick: str, following: str) -> None:
    """Check that the repaired node is eligible again, and nothing else changes."""
    assert run.cluster.wait_healthy(PATIENCE_S) == following
    run.wait(f"{sick} is eligible", lambda: bool(row(run.cluster, following, sick)["eligible"]))
    run.stays_calm(following, CALM_S)


def moved_once(run: Scenario, giver: str, taker: str) -> None:
    """Check that one node released the VIPs, and then one node took them."""
    changes = run.changes()
    assert {change.node for change in changes if not change.is_up} == {giver}
    assert {change.node for change in changes if change.is_up} == {taker}
    is_up = [change.is_up for change in changes]
    assert is_up == sorted(is_up), "on before the other was off"
    assert len(changes) == 2 * len({change.what for change in changes})


def nothing_moves(run: Scenario, seconds: float = QUIET_S) -> None:
    """Check that the coordinator and the VIPs have not changed during the scenario."""
    run.stays_calm(run.leader, seconds)
    assert run.changes() == []
