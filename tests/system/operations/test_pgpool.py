"""Real pgpool-II behind the VIP, with the checks that docs/migrate.md gives to its users."""

import hashlib
import os
import re
import shutil
import signal
import socket
import tomllib
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from harness import pgwire
from harness.cluster import run_cluster
from harness.fleet import PATIENCE_S, Fleet
from harness.postgresql import USER, Instance
from tests.system.fleet import check, moves, nothing_moves, served_by, started
from tests.system.observers import scenario
from watchdog.cli.demo.lab import CLIENT_ADDRESS, VIP
from watchdog.cli.demo.observer import inside

GUIDE = (Path(__file__).parents[3] / "docs/migrate.md").read_text().partition("\n## pgpool")[2]
FILE, PROCESS_CHECK, LOGIN_CHECK = re.findall(r"```toml\n(.*?)```", GUIDE, re.DOTALL)
PGPOOL = "/usr/sbin/pgpool"
TABLES = "\n".join(
    (
        re.sub(r"10\.0\.0\.\d+", CLIENT_ADDRESS, FILE[FILE.index("[check.") :]),
        # The optional checks only report here, so that each move is due to the guide's file alone.
        PROCESS_CHECK.replace(PGPOOL, PGPOOL + " -f {home}/pgpool.conf"),
        'on_fail = "report"',
        LOGIN_CHECK.replace("check.pgpool", "check.login").replace("/var/lib/postgresql", "{home}"),
        'on_fail = "report"',
    )
)
SOONER = 'every = "1s"\nfails = 2\nrises = 1\n'
"""Shortens the test, and makes a needless move more likely than with the default timing."""
CHILDREN = 4
PGPOOL_CONF = f"""
backend_clustering_mode = 'streaming_replication'
backend_hostname0 = '{CLIENT_ADDRESS}'
backend_port0 = 5432
backend_weight0 = 1
backend_flag0 = 'DISALLOW_TO_FAILOVER'
sr_check_user = '{USER}'
health_check_user = '{USER}'
health_check_period = 1
health_check_timeout = 1
listen_addresses = '*'
port = 9999
num_init_children = {CHILDREN}
pool_passwd = ''
socket_dir = '{{home}}'
unix_socket_directories = '{{home}}'
pcp_socket_dir = '{{home}}'
pid_file_name = '{{home}}/pgpool.pid'
logdir = '{{home}}'
"""


class Site:
    """A pgpool on each node, and their one backend on the client's machine."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.pools = Fleet(cluster, self._prepare_pgpool, self._ask)
        self.backend = Instance(cluster.folder / "backend", cluster.as_client())
        self.backend.create()
        self.backend.trust("samenet")
        self.backend.configure("listen_addresses = '*'\nunix_socket_directories = ''\n")

    def _prepare_pgpool(self, name):
        home = self.cluster.home(name)
        for stale in (home / "pgpool.pid", *home.glob(".s.*")):
            stale.unlink(missing_ok=True)
        (home / "pgpool.conf").write_text(PGPOOL_CONF.format(home=home))
        digest = hashlib.md5(b"secret", usedforsecurity=False).hexdigest()
        (home / "pcp.conf").write_text(f"pgpool:{digest}\n")
        (home / ".pcppass").write_text("*:*:pgpool:secret\n")
        (home / ".pcppass").chmod(0o600)
        shutil.chown(home / ".pcppass", USER)
        files = "-f", f"{home}/pgpool.conf", "-F", f"{home}/pcp.conf"
        return ["unshare", "--ipc", PGPOOL, *files, "-n"]  # its shared memory survives SIGKILL

    def client(self):
        return inside(self.cluster.lab.network, socket.socket)

    def log_in(self, client, address, timeout_s):
        client.settimeout(timeout_s)
        client.connect((address, 9999))
        exchange(client, pgwire.start_up(USER, USER))

    def node_of(self, client):
        reply = exchange(client, pgwire.question("select host(inet_client_addr())"))
        names = {self.cluster.address(name): name for name in self.cluster.names}
        return names[pgwire.last_column(reply)]

    def _ask(self, address):
        with self.client() as client, suppress(OSError):
            self.log_in(client, address, 2)
            return self.node_of(client)
        return ""

    def wait_for(self, run, which, verdict):
        run.wait(
            f"the check {which} is {verdict}",
            lambda: check(self.cluster, run.leader, which)["verdict"] == verdict,
        )

    def expect_checks_to_pass_without_service(self, run):
        assert self.pools.ask(VIP) == ""
        nothing_moves(run, 2)
        assert "event=check_down" not in run.log(run.leader)


def exchange(client, request):
    """Send a request, and return everything up to ReadyForQuery."""
    client.sendall(request)
    reply = b""
    while b"Z" not in dict(pgwire.packets(reply)):
        if not (more := client.recv(4096)):
            raise ConnectionError(reply)
        reply += more
    return reply


@pytest.fixture(scope="module")
def site():
    tables = re.sub(r"\[check\.(pgpool|login)]\n", lambda head: head[0] + SOONER, TABLES)
    with run_cluster(3, start=False, tables=tables) as cluster:
        made = Site(cluster)
        made.backend.start()
        try:
            with started(cluster, made.pools):
                yield made
                cluster.expect_one_holder()
        finally:
            made.backend.stop("immediate")


def test_the_guide_has_no_hook_that_could_wait_for_a_lost_node():
    assert set(tomllib.loads(FILE)) == {"cluster", "nodes", "vip", "check"}


def test_a_pgpool_whose_children_are_all_busy_keeps_the_vip_and_its_sessions(site):
    with scenario(site.cluster) as run, ExitStack() as stack:
        sessions = [stack.enter_context(site.client()) for _ in range(CHILDREN)]
        for session in sessions:
            site.log_in(session, VIP, PATIENCE_S)
        for _ in range(4 * CHILDREN):  # these overflow the listen queue
            waiting = stack.enter_context(site.client())
            waiting.setblocking(False)
            waiting.connect_ex((VIP, 9999))
        site.expect_checks_to_pass_without_service(run)
        assert {site.node_of(session) for session in sessions} == {run.leader}


def test_a_stalled_backend_moves_nothing(site):
    def signal_backend(number):
        for pid in site.backend.pids():
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    with scenario(site.cluster) as run:
        served_by(run, site.pools, run.leader)
        signal_backend(signal.SIGSTOP)
        try:
            site.expect_checks_to_pass_without_service(run)
        finally:
            signal_backend(signal.SIGCONT)
        served_by(run, site.pools, run.leader)


def test_a_frozen_pgpool_loses_the_vip(site):
    def freeze(name):
        thaw = site.pools.stopped(name)
        site.wait_for(run, "login", "down")
        return thaw

    with scenario(site.cluster) as run:
        moves(run, site.pools, freeze, "pgpool: ")


def test_a_killed_pgpool_loses_the_vip(site):
    def kill(name):
        site.pools.tell(name, signal.SIGKILL)
        site.wait_for(run, "pgpool-process", "down")
        return site.pools.killed(name)  # the other processes, as systemd does

    with scenario(site.cluster) as run:
        moves(run, site.pools, kill, "pgpool: ")
