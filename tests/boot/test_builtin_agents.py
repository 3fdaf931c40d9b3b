"""The built-in agents with Debian's units, and the change to them from the OCF agents."""

import json
import time

import pytest

from tests.boot import test_mariadb
from tests.boot.machines import CONFIGURATION, VIP, configure, connected
from watchdog.status.parse import normalize
from watchdog.status.services import services

WAIT_S = 120
HARMLESS = {"config_differs"}
SERVERS = ("alpha", "beta")
PASSWORD = "hunter2"


class Redis:
    name, unit, program = "redis", "redis-server", "redis-server"
    ocf = builtin = ""
    rhel = "/usr/bin/redis-server /etc/redis/redis.conf --daemonize no --supervised systemd"

    def prepare(self, machine, _number, *, is_ocf):
        with (machine.root / "etc/redis/redis.conf").open("a") as file:
            file.write("bind 0.0.0.0\nappendonly yes\nrepl-diskless-sync-delay 0\n")
            file.write(f"requirepass {PASSWORD}\nmasterauth {PASSWORD}\n")
            file.write("replicaof 127.0.0.1 0\n" * is_ocf)
        (machine.root / "etc/hosts").write_text("127.0.0.1 localhost no-such-master\n")

    def write(self, machine, row):
        return self._ask(machine, "rpush", "rows", str(row)).strip().isdecimal()

    def rows(self, machine):
        return self._ask(machine, "lrange", "rows", "0", "-1").split()

    def _ask(self, machine, *words):
        return machine.run("env", f"REDISCLI_AUTH={PASSWORD}", "redis-cli", *words, check=False)


class Mariadb:
    name, unit, program = "mariadb", "mariadb", "mariadbd"
    builtin = f'params.replication_user = "repl"\nparams.replication_passwd = "{PASSWORD}"\n'
    ocf = builtin + 'params.node_list = "alpha beta"\n'
    rhel = "/usr/sbin/mariadbd --basedir=/usr $MYSQLD_OPTS $_WSREP_NEW_CLUSTER"

    def prepare(self, machine, number, *, is_ocf):
        text = "[mariadbd]\nserver_id = {number}\nbind_address = 0.0.0.0\nlog_bin = binlog\n"
        if is_ocf:
            text = test_mariadb.SETTINGS + test_mariadb.MORE_SETTINGS["mariadb"]
        settings = machine.root / "etc/mysql/mariadb.conf.d/90-replication.cnf"
        settings.write_text(text.format(number=number) + "skip_name_resolve\n")
        schema = test_mariadb.SCHEMA.replace("secret", PASSWORD)
        (machine.root / "etc/schema.sql").write_text(schema)
        machine.run("install", "-d", "-o", "mysql", "/var/log/mysql", "/var/lib/mysql")
        machine.run("sh", "-c", "mariadbd --user=mysql --bootstrap --skip-log-bin </etc/schema.sql")

    def write(self, machine, row):
        insert = f"INSERT INTO app.t VALUES ({row}); SELECT 1"  # noqa: S608
        return bool(test_mariadb.sql(machine, insert))

    def rows(self, machine):
        return test_mariadb.sql(machine, test_mariadb.ROWS).split()


class Cluster:
    def __init__(self, machines, engine):
        self.machines, self.engine, self.rows = machines, engine, []
        table = f'{CONFIGURATION}[service.db]\nagent = "'
        self.builtin = f'{table}builtin:{engine.name}"\n{engine.builtin}'
        self.ocf = f'{table}ocf:heartbeat:{engine.name}"\n{engine.ocf}'

    def prepare(self, text):
        for number, name in enumerate(SERVERS, 1):
            self.engine.prepare(self.machines[name], number, is_ocf=text == self.ocf)
            self.machines[name].run("systemctl", "disable", self.engine.unit)
            self.machines[name].run("systemctl", "start", "basic.target")  # this empties /tmp
        for machine in self.machines.values():
            (machine.root / "etc/quorumdog/quorumdog.conf").write_text(text)

    def start(self):
        for machine in self.machines.values():
            machine.run("systemctl", "start", "quorumdog")

    def settle(self):
        """Wait until a failover is possible, and replicate a row. Return primary and replica."""
        servers, engine = [self.machines[name] for name in SERVERS], self.engine

        def is_ready(machine):
            time.sleep(1)
            status = json.loads(machine.run("quorumdog", "status", "--json", check=False) or "{}")
            if not status.get("failover"):
                return False
            nodes = [x for row in services(normalize(status)) for x in row["nodes"].values()]
            codes = {
                problem["code"] for problem in status["failover"]["problems"] if problem["blocking"]
            }
            return {"promoted", "running"} <= {x["state"] for x in nodes} and codes <= HARMLESS

        try:
            servers[0].wait("a healthy cluster", lambda: all(map(is_ready, servers)), WAIT_S)
        finally:
            print(servers[0].run("quorumdog", "status", check=False))
        replica, primary = sorted(servers, key=lambda one: VIP in one.run("ip", "address"))
        self.rows.append(str(len(self.rows)))
        assert not engine.write(replica, -1)
        assert engine.write(primary, self.rows[-1])
        replica.wait("all rows", lambda: engine.rows(replica) == self.rows, WAIT_S)
        return primary, replica

    def after(self, event, watched, machine, script):
        """Run `script` on `machine`, wait for `event` in the log of `watched`, and settle."""
        count = watched.log().count(event)
        machine.run("sh", "-c", script)
        watched.wait(event, lambda: watched.log().count(event) > count, WAIT_S)
        return self.settle()

    def show(self, machine, name):
        return machine.run("systemctl", "show", "-P", name, self.engine.unit).strip()


@pytest.fixture(params=[Redis, Mariadb])
def cluster(request, tmp_path, stage):
    with connected(tmp_path, stage) as machines:
        yield Cluster(machines, request.param())


def test_a_server_in_its_unit_is_writable_only_under_the_lease(cluster):
    engine, unit, beta = cluster.engine, cluster.engine.unit, cluster.machines["beta"]
    cluster.prepare(cluster.builtin)
    override = beta.root / f"etc/systemd/system/{unit}.service.d/override.conf"
    override.parent.mkdir(exist_ok=True)
    override.write_text(f"[Service]\nExecStart=\nExecStart={engine.rhel}\n")
    beta.run("systemctl", "daemon-reload")
    assert "service.db" not in beta.run("sh", "-c", "quorumdog check 2>&1")
    print(beta.run("quorumdog", "service", "test", "db"))
    cluster.machines["alpha"].run("systemctl", "start", unit)  # as its package leaves it
    cluster.start()
    one, other = cluster.settle()
    for machine in (one, other):
        assert cluster.show(machine, "MainPID") == machine.run("pidof", engine.program).strip()
        public = machine.run("sh", "-c", f"ps axww; systemctl show {unit}; systemctl cat {unit}")
        assert PASSWORD not in public + machine.log()

    assert cluster.after("service_promoted", other, one, "quorumdog switchover") == (other, one)
    one, other = cluster.after("service_started", other, other, f"systemctl kill -s KILL {unit}")
    for machine in (other, one):  # as a package upgrade does
        restart = f"systemctl restart {unit} || true"
        one, other = cluster.after("service_started", machine, machine, restart)

    helpers = one.run("pgrep", "qd-node|qd-runner").split()
    assert len(helpers) == 2
    promotions = other.log().count("service_promoted")
    one.run("kill", "-STOP", *helpers)
    pid = cluster.show(one, "MainPID")
    other.wait("a failover", lambda: other.log().count("service_promoted") > promotions, WAIT_S)
    assert pid == "0" or not (one.root / f"proc/{pid}").exists()
    one.run("kill", "-CONT", *helpers, check=False)
    assert cluster.settle() == (other, one)

    other.run("systemctl", "stop", "quorumdog")
    other.run("systemctl", "restart", unit)  # as a boot does
    assert (engine.write(other, -1), engine.rows(other)) == (False, cluster.rows)
    assert cluster.after("service_started", other, other, "systemctl start quorumdog")[0] == one


def test_a_start_that_freezes_in_the_unit_fails_early(cluster):
    unit = cluster.engine.unit
    cluster.prepare(cluster.builtin)
    cluster.start()
    _, replica = cluster.settle()
    override = replica.root / f"etc/systemd/system/{unit}.service.d/override.conf"
    override.write_text("[Service]\nExecStartPre=+/bin/sh -c 'kill -STOP 0'\n")
    replica.run("sh", "-c", f"systemctl daemon-reload; systemctl kill -s KILL {unit}")
    replica.wait("the failure", lambda: "its process is frozen" in replica.log(), WAIT_S)
    override.unlink()
    repair = "systemctl daemon-reload; quorumdog service reset db"
    cluster.after("service_started", replica, replica, repair)


def test_the_nodes_change_over_from_the_ocf_agent_one_at_a_time(cluster):
    def change_over(machine):
        (machine.root / "etc/quorumdog/quorumdog.conf").write_text(cluster.builtin)
        cluster.after("service_started", machine, machine, "quorumdog reload")
        assert cluster.show(machine, "ActiveState") == "active"

    cluster.prepare(cluster.ocf)
    cluster.start()
    old, new = cluster.settle()
    change_over(new)
    for lost, successor in ((old, new), (new, old)):
        count = successor.log().count("service_promoted")
        lost.run("sh", "-c", "ip link set eth1 arp off; ip neighbour flush dev eth1")
        successor.wait(
            "a failover", lambda x=successor, n=count: x.log().count("service_promoted") > n
        )
        lost.run("ip", "link", "set", "eth1", "arp", "on")
        assert cluster.settle() == (successor, lost)
    assert cluster.after("service_promoted", new, old, "quorumdog switchover") == (new, old)
    change_over(old)
    configure(cluster.machines["gamma"], cluster.builtin, "reload")
    new.run("quorumdog", "wait", "--healthy")
    assert cluster.after("service_promoted", old, new, "quorumdog switchover") == (old, new)
