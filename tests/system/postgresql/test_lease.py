"""A primary stops when its node's lease expires, however the daemon fails (`failover = "auto"`).

A client that reaches the machine itself could otherwise write rows that are lost later.
"""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.cluster import SystemCluster
from harness.databases import Databases
from harness.deadlines import expect_in_time
from harness.postgresql import postgresql
from tests.system.guardian.bench import is_alive
from tests.system.observers import timing
from tests.system.postgresql.test_cluster import site, wait_for_insert
from watchdog.timing import clock

PROGRAM = "copy (select 1) to program 'sleep 300 & exec sleep 300'"
"""A client that waits for a program of the server, which has started another one."""
LOOK_MS = 500
"""How late a busy machine may notice the end."""
RETURN_S = 90
"""In this time the keeper has made a standby of the server, with a new copy if necessary."""

Site = tuple[SystemCluster, Databases]


@pytest.fixture(scope="module")
def servers() -> Iterator[Site]:
    """Three nodes with a server each. Every test leaves them healthy."""
    with site("auto") as made:
        yield made


def processes_in(folder: Path) -> dict[int, str]:
    """All processes that work in a data directory, with their names."""
    found = {}
    for place in Path("/proc").glob("[0-9]*"):
        try:
            if (place / "cwd").readlink() == folder and is_alive(int(place.name)):
                found[int(place.name)] = (place / "comm").read_text().strip()
        except OSError:
            continue
    return found


@pytest.fixture
def leader(servers: Site) -> Iterator[str]:
    """The node with the primary, which runs a program. Afterwards it has a standby."""
    cluster, databases = servers
    wait_for_insert(cluster, databases, 1)
    name = cluster.wait_coordinator()
    place = f"host={cluster.lab.places[name].address} user=postgres dbname=postgres"
    words = ["ip", "netns", "exec", cluster.lab.network, postgresql("psql"), "-c", PROGRAM, place]
    folder = databases.data(name).resolve()
    with subprocess.Popen(words, stderr=subprocess.DEVNULL) as client:
        interrupt = cluster.cluster.interrupt
        interrupt.wait("programs", lambda: [*processes_in(folder).values()].count("sleep") == 2, 10)
        yield name
        client.kill()
    address = cluster.lab.places[name].address
    question = "select status from pg_stat_wal_receiver"
    interrupt.wait("it follows", lambda: databases.ask(address, question) == "streaming", RETURN_S)
    assert cluster.wait_healthy() != name


class Death:
    """A context that injects a fault and waits until all the server's processes have exited."""

    def __init__(self, servers: Site, name: str) -> None:
        self.servers = servers
        self.name = name
        self.pids = processes_in(servers[1].data(name).resolve())
        assert "postgres" in self.pids.values()
        self._began_ns = clock.now().boot_ns

    def wait(self) -> int:
        """Wait until the server's processes have exited. Return the time in ms."""
        interrupt = self.servers[0].cluster.interrupt
        interrupt.wait("the end of it", lambda: not any(map(is_alive, self.pids)), 10)
        return (clock.now().boot_ns - self._began_ns) // 1_000_000

    def expect(self) -> None:
        """Check that no process is left at `hard`, and that another node takes over."""
        cluster, databases = self.servers
        expect_in_time(self.wait() < timing(cluster).hard_ms + LOOK_MS)
        wait_for_insert(cluster, databases, 2)
        assert cluster.wait_coordinator() != self.name


@pytest.mark.parametrize("what", ["node", "guardian"])
def test_a_killed_daemon_process_stops_the_server(servers: Site, leader: str, what: str) -> None:
    """Also the programs that it has started. The sentinel does it for the guardian."""
    cluster, _ = servers
    death = Death(servers, leader)
    cluster.kill(leader, what)
    death.expect()
    if what == "guardian":
        cluster.cluster.running[leader].wait(5)
        cluster.start(leader)


def test_an_isolated_machine_stops_its_server(servers: Site, leader: str) -> None:
    """Its local clients could write on."""
    cluster, _ = servers
    death = Death(servers, leader)
    cluster.cut(leader)
    try:
        death.expect()
    finally:
        cluster.heal(leader)


def test_a_frozen_guardian_and_keeper_do_not_keep_the_server(servers: Site, leader: str) -> None:
    """The sentinel knows it, too."""
    cluster, _ = servers
    keeper = cluster.helper_pid(leader, b"watchdog.resources.postgresql")
    subprocess.run(["kill", "-STOP", str(keeper)], check=True)
    death = Death(servers, leader)
    cluster.freeze(leader, "both")
    try:
        death.expect()
    finally:
        cluster.thaw(leader, "both")
        subprocess.run(["kill", "-CONT", str(keeper)], check=True)
