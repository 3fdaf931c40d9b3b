"""Machines that return without their data, and power failures of the whole cluster.

`wipe-data` leaves a newly installed server. `wipe-disk` also removes the state of quorumdog.
"""

import math
import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from harness.systemd import UNIT
from tests.nemesis.services.machine import ServiceMachine
from tests.nemesis.services.scene import Fault, FaultScene

TEMPTATION_S: Final = 40.0
"""Outlasts the 30 s for which a coordinator waits for an instance that may be as recent."""
OPERATOR_S: Final = 20.0
OUTDATED_S: Final = 6.0


def _boot(scene: FaultScene, machine: ServiceMachine, wiped: str = "") -> None:
    machine.boot()
    if wiped == "disk":
        machine.run("find", "/var/lib/quorumdog/", "-mindepth", "1", "-delete")
    if wiped:
        scene.cluster.database.install(machine)
        machine.sync()
    machine.run("systemctl", "start", UNIT)


def _boot_in_any_order(
    scene: FaultScene, machines: Sequence[ServiceMachine], empty: ServiceMachine | None = None
) -> None:
    for machine in scene.dice.sample(machines, len(machines)):
        _boot(scene, machine, "data" if machine is empty else "")
        scene.briefly()


def _cut_all_power(scene: FaultScene) -> set[int]:
    """Return the acknowledged writes that the primary must have on its disk."""
    synced = time.monotonic() - scene.cluster.database.unsynced_s
    for machine in scene.all:
        machine.freeze(True)
    scene.cluster.on_all(ServiceMachine.power_off)
    writes = scene.cluster.clients.acknowledged.copy()
    if scene.cluster.database.unsynced_s:
        scene.durability.unsynced = {n for n, x in writes.items() if x.first_answer > synced}
    return writes.keys() - scene.durability.unsynced


def _choose_snapshot(scene: FaultScene) -> None:
    """Redis without an append-only file waits for an operator after a blackout."""
    if math.isinf(scene.cluster.database.unsynced_s):
        scene.allow_move(OPERATOR_S)
        if scene.has_waited:
            scene.command(scene.leader, "service", "promote", scene.cluster.database.name)


def _power_cycle(role: str, wiped: str, scene: FaultScene) -> None:
    """The machine returns at once, possibly before the others have replaced it."""
    machine = getattr(scene, role)
    machine.power_off()
    if machine is scene.leader:
        scene.record_received()
    _boot(scene, machine, wiped)


def _blackout(scene: FaultScene) -> None:
    scene.durability.synced = _cut_all_power(scene)
    _boot_in_any_order(scene, scene.all)
    _choose_snapshot(scene)


def _blackout_with_empty_replica(scene: FaultScene) -> None:
    scene.durability.synced = _cut_all_power(scene)
    _boot_in_any_order(scene, scene.all, scene.replica)
    _choose_snapshot(scene)


def _blackout_with_empty_leader(scene: FaultScene) -> None:
    """The cluster may wait, as the disk could be only unmounted. An operator then chooses."""
    scene.durability.is_synchronous = False  # the relay log is not synced
    _cut_all_power(scene)
    _boot_in_any_order(scene, scene.all, scene.leader)
    scene.allow_move(OPERATOR_S)
    if scene.has_waited:
        best = max(scene.replicas, key=lambda x: len(scene.cluster.numbers_on(x.name)))
        scene.command(best, "service", "promote", scene.cluster.database.name)


def _blackout_with_outdated_quorum(scene: FaultScene) -> None:
    """An outdated and an empty replica form a quorum long before the primary returns."""
    scene.cluster.lab.cut(scene.replica.name)  # until its next boot
    time.sleep(OUTDATED_S)
    scene.durability.synced = _cut_all_power(scene)
    _boot_in_any_order(scene, (scene.replica, scene.other), scene.other)
    scene.allow_move(TEMPTATION_S)
    _boot(scene, scene.leader)
    _choose_snapshot(scene)


DISK_FAULTS: Final[dict[str, Fault]] = {
    "power-cycle@leader": partial(_power_cycle, "leader", ""),
    **{
        f"wipe-{wiped}@{role}": partial(_power_cycle, role, wiped)
        for wiped in ("data", "disk")
        for role in ("leader", "replica")
    },
    "blackout": _blackout,
    "blackout + wipe-data@replica": _blackout_with_empty_replica,
    "blackout + wipe-data@leader": _blackout_with_empty_leader,
    "cut@replica + blackout + wipe-data@other": _blackout_with_outdated_quorum,
}
