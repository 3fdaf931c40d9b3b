"""Faults for clusters with PostgreSQL: of the servers, the daemons and the network.

These faults never restart a server, because that is quorumdog's job.
"""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from tests.nemesis.faults import FAULTS, MUST, NEVER, SERVERS, Does, Fault, Injection
from tests.nemesis.victims import NotInjectedError
from tests.nemesis.writer import Client, Target
from watchdog.cli.demo.lab import LabError

FREE: Final = (0, 3)
"""The VIP may move, or come back: what counts are the rows."""
RECOVERY_S: Final = 60.0
STEPS: Final = 100


def processes(it: Injection) -> list[int]:
    """All processes of the victim's server, the postmaster first."""
    found = it.testbed.site.databases.instance(it.victim).pids()
    if not found:
        raise NotInjectedError(f"the server of {it.victim} does not run")
    return found


def signalled(number: int, which: slice = slice(None)) -> Does:
    """Send a signal to some of the server's processes."""

    @contextmanager
    def does(it: Injection) -> Iterator[None]:
        for pid in processes(it)[which]:
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        yield

    return does


@contextmanager
def frozen(it: Injection) -> Iterator[None]:
    """SIGSTOP of all processes: connections are accepted, and get no answer."""
    pids = processes(it)
    for pid in pids:
        with suppress(ProcessLookupError):  # short sessions come and go
            os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


@contextmanager
def backend_killed(it: Injection) -> Iterator[None]:
    """SIGKILL of one backend: the postmaster ends all others, and recovers."""
    for pid in processes(it):
        with suppress(FileNotFoundError, ProcessLookupError):  # short sessions come and go
            title = Path(f"/proc/{pid}/cmdline").read_bytes()
            if title.startswith(b"postgres: ") and b"(" in title:
                os.kill(pid, signal.SIGKILL)
                break
    else:
        raise NotInjectedError("no client is connected")
    yield


def restart(it: Injection) -> None:
    """`pg_ctl restart`, as after a change of the configuration. Raises LabError."""
    server = it.testbed.site.databases.instance(it.victim)
    server.run("pg_ctl", "restart", "-w", "-l", str(it.testbed.site.manual_log(it.victim)))


@contextmanager
def restarted(it: Injection) -> Iterator[None]:
    """Outside a pause, the start gives a standby, or is refused by the start lock."""
    log = it.testbed.site.manual_log(it.victim)
    size = log.stat().st_size
    try:
        restart(it)
    except LabError:
        if b"postmaster.opts" not in log.read_bytes()[size:]:
            raise
    yield


def operate(it: Injection, *command: str) -> None:
    """Run a command of quorumdog on the victim. It must succeed."""
    cluster = it.testbed.cluster.cluster
    words = [*command, "--config", str(cluster.config(it.victim))]
    done = subprocess.run(
        cluster.command(it.victim, *words), capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{command[0]}: {done.stdout}{done.stderr}"


@contextmanager
def switched(it: Injection) -> Iterator[None]:
    """A planned switchover. The old primary must be a standby afterwards."""
    operate(it, "switchover", "--wait")
    yield


@contextmanager
def full_disk(it: Injection) -> Iterator[None]:
    """Use all blocks of the disk with the data directory."""
    filler = it.testbed.site.databases.data(it.victim).parent / "filler"
    with filler.open("wb", buffering=0) as file, suppress(OSError):
        while file.write(bytes(1 << 16)):
            pass
    if not filler.stat().st_size:
        raise NotInjectedError("nothing was free before")
    try:
        yield
    finally:
        filler.unlink()


@contextmanager
def no_connections(it: Injection) -> Iterator[None]:
    """Clients that never leave use all connections."""
    address = it.testbed.cluster.lab.places[it.victim].address
    target = Target(it.testbed.cluster.lab.network, address, 0.0)
    clients = [Client(target) for _ in range(STEPS)]
    try:
        taken = sum(client.open() for client in clients)
        if taken in {0, STEPS}:
            raise NotInjectedError(f"{taken} connections were taken")
        yield
    finally:
        for client in clients:
            client.close()


@contextmanager
def wrong_rules(it: Injection) -> Iterator[None]:
    """A pg_hba.conf that refuses everyone, also the keeper."""
    file = it.testbed.site.databases.data(it.victim) / "pg_hba.conf"
    good = file.read_text(encoding="utf-8")
    file.write_text("local all all reject\nhost all all all reject\n", encoding="utf-8")
    os.kill(processes(it)[0], signal.SIGHUP)
    try:
        yield
    finally:
        file.write_text(good, encoding="utf-8")
        with suppress(NotInjectedError):
            os.kill(processes(it)[0], signal.SIGHUP)


def _with_servers(fault: Fault) -> Fault:
    moves = fault.moves if fault.moves == NEVER else (0, max(fault.moves[1], FREE[1]))
    return replace(fault, kind=SERVERS, moves=moves, recovery_s=max(fault.recovery_s, RECOVERY_S))


def _of_server(name: str, does: Does, strikes: str, moves: tuple[int, int], hold_s: float) -> Fault:
    return Fault(name, does, strikes, moves, hold_s, RECOVERY_S, kind=SERVERS, pairs=True)


FIRST: Final = slice(0, 1)
SERVER_FAULTS: Final = (
    _of_server("kill-server@leader", signalled(signal.SIGKILL), "leader", FREE, 3.0),
    _of_server("kill-server@follower", signalled(signal.SIGKILL), "follower", NEVER, 3.0),
    _of_server("kill-postmaster@leader", signalled(signal.SIGKILL, FIRST), "leader", FREE, 3.0),
    _of_server("kill-backend@leader", backend_killed, "leader", FREE, 3.0),
    _of_server("stop-server@leader", frozen, "leader", FREE, 4.0),
    _of_server("stop-server@follower", frozen, "follower", NEVER, 4.0),
    _of_server("end-server@leader", signalled(signal.SIGINT, FIRST), "leader", FREE, 3.0),
    _of_server("end-server@follower", signalled(signal.SIGINT, FIRST), "follower", NEVER, 3.0),
    _of_server("restart-server@leader", restarted, "leader", FREE, 2.0),
    _of_server("switchover@leader", switched, "leader", MUST, 1.0),
    _of_server("full-server-disk@leader", full_disk, "leader", FREE, 5.0),
    _of_server("full-server-disk@follower", full_disk, "follower", NEVER, 5.0),
    _of_server("no-connections@leader", no_connections, "leader", NEVER, 5.0),
    _of_server("wrong-rules@leader", wrong_rules, "leader", NEVER, 5.0),
)
WITH_SERVERS: Final = (
    *SERVER_FAULTS,
    *(_with_servers(fault) for fault in FAULTS if fault.kind == "plain"),
)
