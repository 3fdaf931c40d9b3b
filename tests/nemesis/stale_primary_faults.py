"""Faults that could leave the old primary writable: manual starts, a frozen daemon or disk.

A manual start may fail, or give a standby. The clients that connect to each server's own address
find a second primary (rows.py).
"""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from tests.nemesis import victims
from tests.nemesis.faults import MUST, NEVER, SERVER_DISKS, SERVERS, Does, Fault, Injection, killed
from tests.nemesis.server_faults import FREE, RECOVERY_S, operate, processes, restart, signalled
from tests.nemesis.victims import NotInjectedError
from watchdog.cli.demo.lab import LabError

FAILOVER_S: Final = 30.0
HUNG_S: Final = 30.0
"""How long a primary may hang before it is replaced."""
WATCH_S: Final = 1.5
"""The time that the clients get to reach a server after its start."""
ATTEMPTS: Final = 5


def _start_manually(it: Injection) -> None:
    """Try `pg_ctl start` repeatedly, because it fails while the old processes are exiting."""
    server = it.testbed.site.databases.instance(it.victim)
    log = it.testbed.site.manual_log(it.victim)
    size, failure = log.stat().st_size, None
    for _ in range(ATTEMPTS):
        try:
            return server.start("--timeout=3", log=log)
        except LabError as error:
            failure = error
    if log.stat().st_size == size:
        raise NotInjectedError(f"pg_ctl has not run the server: {failure}")
    return None


def _wait_for_failover(it: Injection, seconds: float = FAILOVER_S) -> None:
    it.testbed.site.wait_commit(seconds, other_than=it.victim)


@contextmanager
def start_without_daemon(what: str, it: Injection) -> Iterator[None]:
    """The daemon is killed and stays down. After the failover, its server is started."""
    with killed(what)(it):
        _wait_for_failover(it)
        _start_manually(it)
        yield


@contextmanager
def start_without_keeper(it: Injection) -> Iterator[None]:
    """The node loses its role while the keeper is stopped, so the guardian kills the server."""
    with victims.stopped(it.testbed, it.victim, "keeper"), killed("node")(it):
        _wait_for_failover(it)
        _start_manually(it)
        yield


@contextmanager
def start_after_kill(it: Injection) -> Iterator[None]:
    """The server is killed and started at once, as by `Restart=always`."""
    with signalled(signal.SIGKILL)(it):
        _start_manually(it)
        yield


@contextmanager
def start_after_keeper_kill(it: Injection) -> Iterator[None]:
    """The same while the keeper is being restarted."""
    victims.kill(it.testbed, it.victim, "keeper")
    with start_after_kill(it):
        yield


@contextmanager
def start_after_resume(start: Does, it: Injection) -> Iterator[None]:
    """The primary is restarted during a pause, which must work. `start` follows `resume`."""
    operate(it, "pause", "--for", "5m")
    restart(it)
    it.testbed.site.wait_commit(FAILOVER_S)
    assert it.testbed.site.primary() == it.victim, "a restart during a pause caused a failover"
    operate(it, "resume")
    with start(it):
        yield


@contextmanager
def frozen_daemon(it: Injection) -> Iterator[None]:
    """The old primary keeps running, and only the gate on its port stops the direct clients."""
    with victims.stopped(it.testbed, it.victim, "daemon"):
        _wait_for_failover(it)
        processes(it)  # without a server, the gate would not be tested
        yield


@contextmanager
def frozen_daemon_restarted(it: Injection) -> Iterator[None]:
    """The gate must outlive the daemon, and a new guardian must kill the server to remove it."""
    with frozen_daemon(it), killed("daemon")(it):
        yield
        processes(it)


@contextmanager
def frozen_disk(it: Injection) -> Iterator[None]:
    """The file system with the data directory completes no write."""
    disk = it.testbed.site.disks[it.victim]
    disk.freeze()
    try:
        yield
    finally:
        disk.thaw()


@contextmanager
def frozen_until_failover(it: Injection) -> Iterator[None]:
    """A standby must commit while the disk is frozen. The old primary is started at the thaw."""
    with frozen_disk(it):
        _wait_for_failover(it, HUNG_S + FAILOVER_S)
    _start_manually(it)
    yield


def _start(name: str, does: Does) -> Fault:
    return Fault(f"{name}@leader", does, "leader", FREE, WATCH_S, RECOVERY_S, kind=SERVERS)


def _disk(name: str, does: Does, moves: tuple[int, int], hold_s: float) -> Fault:
    return Fault(name, does, name.partition("@")[2], moves, hold_s, RECOVERY_S, kind=SERVER_DISKS)


WITHOUT_DAEMON: Final = partial(start_without_daemon, "guardian")
STALE_PRIMARY: Final = (
    _start("start-without-daemon", WITHOUT_DAEMON),
    _start("start-after-power-loss", partial(start_without_daemon, "everything")),
    _start("start-without-keeper", start_without_keeper),
    _start("start-after-kill", start_after_kill),
    _start("start-after-keeper-kill", start_after_keeper_kill),
    _start("start-after-resume", partial(start_after_resume, start_after_kill)),
    _start("start-after-resume-without-daemon", partial(start_after_resume, WITHOUT_DAEMON)),
    _start("frozen-daemon", frozen_daemon),
    _start("frozen-daemon-restarted", frozen_daemon_restarted),
    _disk("frozen-server-disk@leader", frozen_until_failover, MUST, WATCH_S),
    _disk("stalled-server-disk@leader", frozen_disk, NEVER, 5.0),
    _disk("stalled-server-disk@follower", frozen_disk, NEVER, 5.0),
)
