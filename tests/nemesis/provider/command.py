"""`python -m tests.nemesis --provider`: faults of a cluster whose address a cloud API moves.

After each fault, the cloud must route the address to the node whose kernel has it. An API outage
must raise an alarm and move nothing, and no claim may start without a lease.
"""

import argparse
import json
import os
import random
import signal
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from fnmatch import fnmatch
from functools import partial
from typing import Any, Final

from harness.cluster import SystemCluster, run_cluster
from harness.safety import expect_safe
from tests.nemesis.plan import PlanError
from tests.nemesis.provider.cloud import OUTAGES, TIMEOUT_S, Cloud
from tests.nemesis.provider.verdict import unleased_claims
from watchdog.cli.demo.lab import VIP, TooLateError, run

FAULTS_DEFAULT: Final = 50
WAIT_S: Final = 45.0
LINGER_S: Final = 2.0
TABLE: Final = f"""
[external.web]
provider = "{{shared}}/provider"
address = "{VIP}"
interface = "eth0"
every = "3s"
timeout = "{TIMEOUT_S}s"
"""
API_CHECK: Final = """
[check.api]
command = ["{shared}/provider", "report"]
output = "here|elsewhere"
every = "1s"
"""
PLANTS: Final = {
    "never-verifies": ('[ "$1" = claim ] || exec echo here', ""),
    "standby-claims": ('[ "$QUORUMDOG_EPOCH" != 0 ] || set -- claim', ""),
    "outage-releases": ("", API_CHECK),
}
"""Defects that must fail a run: the first line of the provider, and an addition to the file."""
MOVES: Final = (
    *("switchover", "stop", "cut", "no-quorum"),
    *("kill-node", "kill-all", "freeze-node", "freeze-all"),
)
ROW: Final = "{:<28} {:>6} {:>7} {:>10} {:>11}  {}"


class FailedError(Exception):
    """The cluster has broken a requirement."""


class Scene:
    """A settled cluster with its cloud, and the faults that can strike them."""

    def __init__(self, cluster: SystemCluster, cloud: Cloud, seed: int) -> None:
        self.cluster = cluster
        self.cloud = cloud
        self.leader = ""
        self._random = random.Random(seed)

    def settle(self) -> None:
        """Wait until no request is under way, and the address is on a healthy coordinator."""
        cluster, cloud = self.cluster, self.cloud

        def has_arrived() -> bool:
            return not cloud.queue and cluster.holding() == {cloud.holder}

        try:
            cluster.wait("the address is on the coordinator", has_arrived, WAIT_S)
            cluster.wait("health", lambda: cluster.cluster.is_healthy() and has_arrived(), WAIT_S)
        finally:
            changes = [(one.t, one.node, one.is_up) for one in cluster.changes()]
            unleased = list(unleased_claims(cloud.claims(), changes))
            expect_safe(not unleased, f"claims started without a lease: {unleased}")
        self.leader = cloud.holder

    def moves(self) -> int:
        """Count the removals of the address. The kernel reports each renewal like an addition."""
        return sum(not one.is_up for one in self.cluster.changes())

    def api_outage(self, kind: str) -> None:
        with self._unmoved(), self._outage(kind):

            def is_reported() -> bool:
                body = self.cluster.status(self.leader)
                if not body["coordinator_ready"]:
                    raise FailedError(f"{self.leader} stopped serving during an API outage")
                listed = body["failover"]["problems"]
                return (self.leader, "provider_failed") in {(x["node"], x["code"]) for x in listed}

            rejected = self.cloud.rejected
            self.cluster.wait(
                "an alarm", lambda: is_reported() and rejected[self.leader] > 2, WAIT_S
            )

    def reassigned(self) -> None:
        """Someone moves the address to a standby in the cloud's console."""
        with self._unmoved():
            self.cloud.holder = self._standby(self.leader)

    def move(self, kind: str) -> None:
        with self._deposed(self.leader, kind):
            self.cluster.pause(self._random.uniform(0, LINGER_S))

    def move_in_outage(self, kind: str) -> None:
        outage = self._random.choice(list(OUTAGES))
        with self._outage(outage), self._deposed(self.leader, kind) as new:
            self.cluster.pause(LINGER_S)
            if self.cluster.status(new)["coordinator_ready"] and self.cloud.holder != new:
                raise FailedError(f"{new} counts as serving without the address")

    def late_request(self, kind: str) -> None:
        """Depose a node that is still claiming. Its requests take effect after its successor's."""
        cluster, cloud, reordered = self.cluster, self.cloud, self.cloud.reordered
        cloud.stalled = victim = self._standby(self.leader)
        self._switch_over(self.leader, victim)
        cluster.wait("its claim", lambda: cloud.queue, WAIT_S)
        cluster.pause(self._random.uniform(0, LINGER_S))
        with self._deposed(victim, kind) as new:

            def has_arrived() -> bool:
                is_ready = cluster.status(new)["coordinator_ready"]
                return is_ready and all(one.serial < cloud.applied for one in cloud.queue)

            cluster.wait(f"the address is on {new}", has_arrived, WAIT_S)
        cloud.stalled = ""
        cluster.wait("the late request", lambda: cloud.reordered > reordered, WAIT_S)

    @contextmanager
    def _unmoved(self) -> Iterator[None]:
        before = self.moves()
        yield
        self.settle()
        if self.moves() != before:
            raise FailedError("the coordinator released the address")

    @contextmanager
    def _outage(self, kind: str) -> Iterator[None]:
        self.cloud.rejected.clear()
        self.cloud.outage = kind
        yield
        self.cloud.outage = ""

    @contextmanager
    def _deposed(self, name: str, kind: str) -> Iterator[str]:
        """End the lease of `name` by one of `MOVES`, yield its successor, and repair the fault."""
        cluster, other = self.cluster, self._standby(name)
        action, _, part = kind.partition("-")
        if action == "switchover":
            self._switch_over(name, other)
        elif action == "stop":
            cluster.stop(name)
        elif action == "kill":
            cluster.kill(name, part)
        elif action == "freeze":
            cluster.freeze(name, part)
        else:
            cluster.cut(name)
        if kind == "no-quorum":
            cluster.cut(other)
            cluster.wait("no holder", lambda: not cluster.holding(), WAIT_S)
            cluster.pause(LINGER_S)
            cluster.heal(other)
        yield cluster.wait_coordinator(name, WAIT_S)
        cluster.heal(name)
        daemon = cluster.cluster.running[name]
        for pid in daemon.family():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)
        if daemon.exit_code is not None:
            cluster.start(name)

    def _standby(self, leader: str) -> str:
        return self._random.choice([name for name in self.cluster.names if name != leader])

    def _switch_over(self, old: str, new: str) -> None:
        daemons = self.cluster.cluster
        run(daemons.command(old, "switchover", new, "--force", f"--socket={daemons.socket(old)}"))


FAULTS: Final[dict[str, Callable[[Scene], None]]] = {
    "reassigned": Scene.reassigned,
    **{f"api-{kind}": partial(Scene.api_outage, kind=kind) for kind in OUTAGES},
    **{kind: partial(Scene.move, kind=kind) for kind in MOVES},
    **{f"{kind}+outage": partial(Scene.move_in_outage, kind=kind) for kind in MOVES},
    **{f"{kind}+late-request": partial(Scene.late_request, kind=kind) for kind in MOVES},
}


def _select(seed: int, count: int | None, patterns: Sequence[str]) -> list[str]:
    """Return the faults in random order. None is repeated before all have run."""
    names = [name for name in FAULTS if any(fnmatch(name, x) for x in patterns or "*")]
    if not names:
        raise PlanError(f"--only matches none of {', '.join(FAULTS)}")
    count, shuffler = count or (len(names) if patterns else FAULTS_DEFAULT), random.Random(seed)
    rounds = (shuffler.sample(names, len(names)) for _ in range(0, count, len(names)))
    return [name for shuffled in rounds for name in shuffled][:count]


@contextmanager
def _open_scene(options: argparse.Namespace) -> Iterator[Scene]:
    prologue, tables = PLANTS.get(options.plant, ("", ""))
    with (
        run_cluster(
            start=False, vips=(), watched=(VIP,), tables=TABLE + tables, timing=options.timing
        ) as cluster,
        Cloud(cluster.folder, options.seed, prologue) as cloud,
    ):
        cluster.may_hold = None  # a frozen or killed node keeps the address behind its gate
        threading.Thread(target=cloud.serve_forever, args=(0.05,), daemon=True).start()
        try:
            cluster.cluster.start_all()
            scene = Scene(cluster, cloud, options.seed)
            scene.settle()
            yield scene
        finally:
            cloud.shutdown()


def _strike(scene: Scene, name: str) -> dict[str, Any]:
    def counts() -> dict[str, int]:
        moves, cloud = scene.moves(), scene.cloud
        return {"moves": moves, "claims": len(cloud.claims()), "reordered": cloud.reordered}

    before, began_s = counts(), time.monotonic()
    FAULTS[name](scene)
    scene.settle()
    added = {key: count - before[key] for key, count in counts().items()}
    return {"name": name, **added, "seconds": round(time.monotonic() - began_s, 1)}


def main(options: argparse.Namespace) -> int:
    """Run until the first failure. Return the exit code. Raises PlanError or SafetyViolation."""
    names = _select(options.seed, options.faults, options.only)
    print(f"seed {options.seed}, {len(names)} faults")
    print(ROW.format("fault", "moves", "claims", "reordered", "duration s", "verdict"), flush=True)
    results, problem, is_late, name = [], "", False, "the start"
    try:
        with _open_scene(options) as scene:
            for name in names:
                results.append(_strike(scene, name))
                print(ROW.format(*results[-1].values(), "ok"), flush=True)
    except (FailedError, TooLateError) as error:
        problem, is_late = f"{name}: {error}", isinstance(error, TooLateError)
        print(f"PROBLEM: {problem}")
    print(f"{len(results)} of {len(names)} faults passed")
    if options.json is not None:
        document = {"seed": options.seed, "faults": results, "problem": problem, "late": is_late}
        options.json.write_text(json.dumps(document, indent=1) + "\n", encoding="utf-8")
    return 1 if problem else 0
