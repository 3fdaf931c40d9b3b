"""The sequence of faults that the demo injects into its cluster.

Each fault is written to the journal before it is injected. The cluster must be healthy again before
the next one, so each outage has a single cause. Every wait has a timeout; if it expires, the demo
stops and reports a problem.
"""

import os
import signal
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from watchdog.cli.demo.cluster import DemoCluster, DemoServices, RunningNode
from watchdog.cli.demo.journal import Journal, now_ns
from watchdog.cli.demo.lab import LabError, run

CALM_S: Final = 0.7
CUT_S: Final = 1.0
PLANT_S: Final = 0.5
TRIES: Final = 20
AGAIN_S: Final = 0.3


@dataclass(frozen=True, slots=True)
class DemoContext:
    cluster: DemoCluster
    journal: Journal
    cut: Callable[[str], None] | None
    heal: Callable[[str], None]
    plant: Callable[[str, bool], None]
    say: Callable[[str], None]
    services: DemoServices


def begin(scene: DemoContext) -> str:
    scene.say("starting three nodes, each with a monitored service")
    scene.services.start_all()
    scene.cluster.start_all()
    coordinator = scene.cluster.wait_healthy()
    scene.say(f"{coordinator} was elected")
    scene.cluster.interrupt.pause(CALM_S)
    return coordinator


def play(scene: DemoContext, coordinator: str) -> None:
    coordinator = kill_service(scene, coordinator)
    coordinator = kill_node_process(scene, coordinator)
    if scene.cut is not None:
        coordinator = cut_off(scene, coordinator)
    successor = switch_over(scene, coordinator, None, "planned switchover")
    switch_over(scene, successor, coordinator, "planned switchover, back")


def kill_service(scene: DemoContext, coordinator: str) -> str:
    _record_fault(scene, f"{coordinator}: the watched service killed (SIGKILL)")
    scene.services.kill(coordinator)
    successor = scene.cluster.wait_coordinator(other_than=coordinator)
    scene.services.start(coordinator)
    _wait_until_healthy(scene)
    return successor


def kill_node_process(scene: DemoContext, coordinator: str) -> str:
    node: RunningNode = scene.cluster.running[coordinator]
    pid = node.node_pid()
    assert pid is not None, "a healthy node has a node process"
    _record_fault(scene, f"{coordinator}: node process killed (SIGKILL)")
    os.kill(pid, signal.SIGKILL)
    return _recover(scene, coordinator)


def cut_off(scene: DemoContext, coordinator: str) -> str:
    assert scene.cut is not None
    _record_fault(scene, f"{coordinator}: network partition (packets dropped)")
    scene.cut(coordinator)
    try:
        successor = scene.cluster.wait_coordinator(other_than=coordinator)
        scene.cluster.interrupt.pause(CUT_S)
    finally:
        scene.heal(coordinator)
    scene.journal.write("note", text=f"{coordinator}: reconnected")
    _wait_until_healthy(scene)
    return successor


def switch_over(scene: DemoContext, giver: str, taker: str | None, title: str) -> str:
    """Switch over from `giver` to `taker` (None: any node), with retries; return the successor."""
    arguments = ["--to", taker] if taker else []
    config = ["--config", str(scene.cluster.config(giver)), "--reason", "demo"]
    command = scene.cluster.command(giver, "switchover", *config, *arguments)
    scene.say(f"{giver}: {title}")
    for left in reversed(range(TRIES)):
        asked = now_ns()
        try:
            run(command)
        except LabError:
            if left == 0:
                raise
            scene.cluster.interrupt.pause(AGAIN_S)
        else:
            scene.journal.write("fault", asked, title=f"{giver}: {title}")
            break
    return _recover(scene, giver)


def plant_two_holders(scene: DemoContext, coordinator: str) -> None:
    """Give a second node the VIP, bypassing the daemons, to show that the demo detects this."""
    second = next(name for name in scene.cluster.names if name != coordinator)
    _record_fault(scene, f"{second}: made a second holder on purpose")
    scene.plant(second, True)
    scene.cluster.interrupt.pause(PLANT_S)
    scene.plant(second, False)
    scene.cluster.interrupt.pause(PLANT_S)


def _record_fault(scene: DemoContext, title: str) -> None:
    scene.say(title)
    scene.journal.write("fault", title=title)


def _recover(scene: DemoContext, other_than: str) -> str:
    successor = scene.cluster.wait_coordinator(other_than=other_than)
    _wait_until_healthy(scene)
    return successor


def _wait_until_healthy(scene: DemoContext) -> None:
    scene.cluster.wait_healthy()
    scene.cluster.interrupt.pause(CALM_S)
