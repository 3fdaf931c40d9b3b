"""Latent faults of a machine's disk and of its quorumdog processes."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from tests.nemesis import faults, victims
from tests.nemesis.faults import Does, Injection
from tests.nemesis.latent.cluster import power_off
from tests.nemesis.latent.fault import (
    SINGLE_VOTERS,
    STANDBYS,
    VOTERS,
    Feature,
    LatentFault,
    lasting,
)
from tests.nemesis.victims import NotInjectedError

DISK: Final = (Feature.DISK,)
FSYNCS_MAX: Final = 6
"""The number of consecutive fsyncs that a failover may wait for."""


def slow_fsync(delay_ms: int) -> LatentFault:
    def slow_down(it: Injection) -> None:
        it.testbed.slow_disks[it.victim].delay_ms = delay_ms

    name, delay_s = f"slow-fsync-{delay_ms}ms", FSYNCS_MAX * delay_ms / 1000
    return LatentFault(name, lasting(slow_down), VOTERS, (Feature.SLOW_FSYNC,), delay_s=delay_s)


def read_only_disk(it: Injection) -> None:
    if not it.testbed.disks[it.victim].fail():
        raise NotInjectedError("it can still be written")


@contextmanager
def past_hang(it: Injection) -> Iterator[None]:
    """The disk blocks all writes for three seconds, as during a snapshot, and then recovers."""
    with faults.hung_disk(it):
        it.testbed.pause(3.0)
    yield


def remove_data_dir(it: Injection) -> None:
    """Delete the directory under the running daemon."""
    data = it.testbed.home(it.victim) / "data"
    shutil.rmtree(data, ignore_errors=True)
    if data.is_mount():
        raise NotInjectedError("data_dir is a mount point")


def stop_daemon(it: Injection) -> None:
    if it.testbed.cluster.stop(it.victim) is None:
        raise NotInjectedError("the daemon did not stop")


def restart_daemon(it: Injection) -> None:
    stop_daemon(it)
    it.testbed.start(it.victim)
    it.testbed.wait_healthy(faults.REBOOT_S)


def crashed(what: str) -> Does:
    """SIGKILL a process that the guardian restarts, and wait for the cluster to recover."""

    def crash(it: Injection) -> None:
        victims.kill(it.testbed, it.victim, what)
        it.testbed.pause(1.0)
        it.testbed.wait_healthy(faults.REBOOT_S)

    return lasting(crash)


RECOVERED: Final = (
    LatentFault("past-restart", lasting(restart_daemon), VOTERS, is_harmless=True),
    LatentFault("past-node-crash", crashed("node"), ("standby", "witness"), is_harmless=True),
    LatentFault("past-lifecheck-crash", crashed("lifecheck"), STANDBYS, is_harmless=True),
    LatentFault("past-disk-hang", past_hang, VOTERS, DISK, is_harmless=True),
)
"""Faults that have ended by the time at which `status` is read."""
MACHINE_FAULTS: Final = (
    *map(slow_fsync, (250, 1000, 3000)),
    LatentFault("hung-disk", faults.hung_disk, VOTERS, DISK),
    LatentFault("full-disk", faults.full_disk, VOTERS, DISK),
    LatentFault("read-only-disk", lasting(read_only_disk), VOTERS, DISK),
    LatentFault("data-dir-removed", lasting(remove_data_dir), VOTERS, pairs=False),
    LatentFault("daemon-stopped", lasting(stop_daemon), SINGLE_VOTERS),
    LatentFault("machine-off", lasting(lambda it: power_off(it.testbed, it.victim)), SINGLE_VOTERS),
    LatentFault("machine-frozen", faults.stopped("everything"), SINGLE_VOTERS),
    LatentFault("node-frozen", faults.stopped("node"), SINGLE_VOTERS),
    LatentFault("guardian-frozen", faults.stopped("guardian"), VOTERS),
    LatentFault("sentinel-frozen", faults.stopped("sentinel"), STANDBYS),
    LatentFault("lifecheck-frozen", faults.stopped("lifecheck"), STANDBYS),
    LatentFault("history-frozen", faults.stopped("history"), VOTERS),
)
