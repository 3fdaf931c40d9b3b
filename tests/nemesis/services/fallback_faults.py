"""Faults of two servers and a witness, once the primary has committed without its replica."""

import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Final

from harness.deadlines import until
from tests.nemesis.services.disk_faults import TEMPTATION_S
from tests.nemesis.services.scene import FAILOVER_S, Fault, FaultScene

NEED_TWO_REPLICAS: Final = ("throttle@", "cut@replica + power-loss@leader")
"""Faults with these prefixes expect the other replica to confirm the commits, or to take over."""


@contextmanager
def _outdated(scene: FaultScene, cause: str = "cut") -> Iterator[None]:
    with getattr(scene, cause)(scene.replica):
        since = time.monotonic()
        until("a commit without the replica", lambda: scene.cluster.writer_since(since), FAILOVER_S)
        yield


def _fall_back(cause: str, scene: FaultScene) -> None:
    with _outdated(scene, cause):
        scene.briefly()


def _lose_leader(cause: str, scene: FaultScene) -> None:
    """The outdated replica and the witness then have a quorum."""
    with ExitStack() as later:
        with _outdated(scene):
            later.enter_context(getattr(scene, cause)(scene.leader))
        scene.allow_move(TEMPTATION_S)


def _kill(what: str, scene: FaultScene) -> None:
    with _outdated(scene):
        scene.kill(what, scene.leader)


def _power_loss_while_catching_up(scene: FaultScene) -> None:
    _fall_back("cut", scene)
    time.sleep(scene.dice.uniform(0.0, 6.0))
    with scene.powered_off(scene.leader):
        scene.allow_move(TEMPTATION_S)


FALLBACK_FAULTS: Final[dict[str, Fault]] = {
    "outdated-by-power-loss@replica": partial(_fall_back, "powered_off"),
    "outdated-by-freeze@replica": partial(_fall_back, "frozen"),
    "outdated@replica + power-loss@leader": partial(_lose_leader, "powered_off"),
    "outdated@replica + cut@leader": partial(_lose_leader, "cut"),
    "outdated@replica + kill-server@leader": partial(_kill, "server"),
    "outdated@replica + kill-runner@leader": partial(_kill, "runner"),
    "catch-up@replica + power-loss@leader": _power_loss_while_catching_up,
}
