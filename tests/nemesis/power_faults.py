"""Power cuts that lose unsynced writes, and boots without a tablespace or WAL volume.

A cut strikes the disks of both the server and the daemon.
"""

import json
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from harness.cluster import VIPS
from harness.safety import expect_safe
from tests.nemesis.faults import MUST, NEVER, SERVER_VOLUMES, STOP_S, Does, Fault, Injection
from tests.nemesis.server_faults import FREE, RECOVERY_S
from tests.nemesis.stale_primary_faults import FAILOVER_S
from tests.nemesis.testbed import START_S
from tests.nemesis.victims import NotInjectedError, pids_of
from tests.nemesis.volumes import TABLESPACE, WAL
from watchdog.cli.demo.lab import VIP, run

NOTICE_S: Final = 30.0


def power_off(it: Injection) -> None:
    testbed, lab = it.testbed, it.testbed.cluster.lab
    for name in it.victims:
        testbed.signal(name, signal.SIGSTOP)
    for name in it.victims:
        lab.cut(name)
    disks = []
    for name in it.victims:
        (testbed.home(name) / "data/unsynced").write_bytes(b"x")
        for disk in filter(None, (testbed.disks[name], testbed.site.disks.get(name))):
            disk.cut_power()
            disks.append(disk)

    def are_killed() -> bool:
        for name in it.victims:
            testbed.signal(name, signal.SIGKILL)
        return not any(map(testbed.pids, it.victims))

    testbed.wait("all processes have exited", are_killed, STOP_S)
    for name in it.victims:
        testbed.cluster.cluster.running[name].wait(STOP_S)
        namespace = lab.places[name].namespace
        for vip in VIPS:
            run(["ip", "-n", namespace, "addr", "flush", "to", vip.partition("/")[0]])
        run(["ip", "netns", "exec", namespace, "nft", "flush", "ruleset"])
        shutil.rmtree(testbed.home(name) / "run")
    for disk in disks:
        disk.restore_power()
    for name in it.victims:
        canary = testbed.home(name) / "data/unsynced"
        if canary.exists() and canary.read_bytes() == b"x":
            raise NotInjectedError(f"an unsynced write on {name} has survived")
        canary.unlink(missing_ok=True)


def power_on(it: Injection) -> None:
    for name in it.victims:
        it.testbed.cluster.lab.heal(name)
        it.testbed.start(name)


@contextmanager
def power_cut(it: Injection) -> Iterator[None]:
    power_off(it)
    yield
    power_on(it)


@contextmanager
def power_cut_after_failover(it: Injection) -> Iterator[None]:
    """The other nodes lose power just after the promotion, whose records must be durable."""
    with power_cut(it):
        it.testbed.site.wait_commit(FAILOVER_S, other_than=it.victim)
        with power_cut(Injection(it.testbed, it.leader, tuple(it.others), it.hold_s)):
            yield


@contextmanager
def missing_volume(volume: str, it: Injection) -> Iterator[None]:
    """The node must report the path, write nothing there, and not start its server."""
    site, databases = it.testbed.site, it.testbed.site.databases
    address, path = databases.address(it.victim), str(databases.mount_point(volume))
    # Without checkpoints, replay would rebuild the whole table.
    databases.query(VIP, "CHECKPOINT")
    site.wait_following()
    databases.query(address, "CHECKPOINT")

    def is_reported() -> bool:
        is_up = databases.try_query(address, "SELECT 1") is not None
        expect_safe(not is_up, f"the server of {it.victim} accepts queries without {path}")
        return path in json.dumps(it.testbed.cluster.cluster.status(it.victim))

    power_off(it)
    with databases.unmounted(it.victim, volume):
        site.disks[it.victim].sync()
        power_on(it)
        it.testbed.wait(
            "the keeper runs", partial(pids_of, it.testbed, it.victim, "keeper"), START_S
        )
        it.testbed.wait(f"the status of {it.victim} names {path}", is_reported, NOTICE_S)
        site.wait_commit(FAILOVER_S, other_than=it.victim)
        yield
        assert is_reported(), f"the status of {it.victim} no longer names {path}"
        site.disks[it.victim].sync()
        power_off(it)
    site.disks[it.victim].sync()
    power_on(it)


def _fault(name: str, does: Does, moves: tuple[int, int], *nodes: str) -> Fault:
    strikes, nodes = name.partition("@")[2], ("3", "5", *nodes)
    return Fault(name, does, strikes, moves, 3.0, RECOVERY_S, kind=SERVER_VOLUMES, nodes=nodes)


POWER_FAULTS: Final = (
    _fault("power-cut@leader", power_cut, FREE, "2w"),
    _fault("power-cut@follower", power_cut, NEVER, "2w"),
    _fault("power-cut@all", power_cut, FREE, "2w"),
    _fault("power-cut-after-failover@leader", power_cut_after_failover, FREE),
    _fault("missing-tablespace@leader", partial(missing_volume, TABLESPACE), MUST),
    _fault("missing-tablespace@follower", partial(missing_volume, TABLESPACE), NEVER),
    _fault("missing-wal@leader", partial(missing_volume, WAL), MUST),
    _fault("missing-wal@follower", partial(missing_volume, WAL), NEVER),
)
