"""Replicated MariaDB with Debian's agents, set up as docs/ocf-agents.md describes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.systemd import Systemd
from tests.boot.machines import ADDRESSES, CONFIGURATION, LINK, configure, connected

WAIT_S = 180
SETTINGS = """
[mariadbd]
server_id = {number}
bind_address = 0.0.0.0
log_bin = binlog
relay_log = relay
log_slave_updates = ON
sync_binlog = 1
read_only = ON
rpl_semi_sync_slave_enabled = ON
rpl_semi_sync_master_timeout = 4294967295
rpl_semi_sync_slave_kill_conn_timeout = 1
"""
MORE_SETTINGS = {"mariadb": "init_rpl_role = SLAVE\n", "mysql": ""}
SCHEMA = """
FLUSH PRIVILEGES;
CREATE USER repl@'%' IDENTIFIED BY 'secret';
GRANT REPLICATION SLAVE ON *.* TO repl@'%';
CREATE USER repl@localhost IDENTIFIED BY 'secret';
GRANT ALL ON *.* TO repl@localhost;
CREATE DATABASE app;
CREATE TABLE app.t (i INT);
CREATE USER app@localhost;
GRANT ALL ON app.* TO app@localhost;
"""
ROWS = "SELECT i FROM app.t ORDER BY i"
REPLICATING = "SHOW STATUS LIKE 'Slave_running'"
SERVICE = """
[service.db]
agent = "ocf:heartbeat:{agent}"
params = {{ {more}replication_user = "repl", replication_passwd = "secret" }}
"""
MORE = {"mariadb": f'node_list = "{" ".join(ADDRESSES)}", ', "mysql": ""}


@pytest.fixture(params=MORE)
def machines(request, tmp_path: Path, stage: Path) -> Iterator[dict[str, Systemd]]:
    """Three servers whose names do not resolve, with the same data and no GTID."""
    service = SERVICE.format(agent=request.param, more=MORE[request.param])
    with connected(tmp_path, stage) as found:
        for number, machine in enumerate(found.values(), 1):
            settings = machine.root / "etc/mysql/mariadb.conf.d/90-replication.cnf"
            settings.write_text(SETTINGS.format(number=number) + MORE_SETTINGS[request.param])
            (machine.root / "etc/schema.sql").write_text(SCHEMA)
            machine.run("install", "-d", "-o", "mysql", "/var/log/mysql", "/var/lib/mysql")
            bootstrap = "mariadbd --user=mysql --bootstrap --skip-log-bin </etc/schema.sql"
            machine.run("sh", "-c", bootstrap)
        for machine in found.values():
            configure(machine, CONFIGURATION.replace(', role = "witness"', "") + service)
        yield found


def sql(machine: Systemd, text: str) -> str:
    """Run a statement without privileges. Return its output; "" after an error."""
    return machine.run("mariadb", "-uapp", "-Ne", text, check=False).strip()


def write_and_replicate(machines: dict[str, Systemd], row: int, other_than: str = "") -> str:
    """Insert `row` on the primary, wait until each server has each row once; return the primary."""

    def writable() -> list[str]:
        return [name for name, one in machines.items() if sql(one, "SELECT @@read_only") == "0"]

    def is_ready() -> bool:
        states = (one.run("mariadb", "-Ne", REPLICATING, check=False) for one in machines.values())
        is_replicated = sum("ON" in state for state in states) == len(machines) - 1
        return is_replicated and writable() not in ([], [other_than])

    next(iter(machines.values())).wait("a primary and its replicas", is_ready, WAIT_S)
    (primary,) = writable()
    for name, machine in machines.items():
        inserted = sql(machine, f"INSERT INTO app.t VALUES ({row}); SELECT 1")  # noqa: S608
        assert bool(inserted) == (name == primary)
    rows = [str(number) for number in range(1, row + 1)]
    for machine in machines.values():
        machine.wait("the rows", lambda m=machine: sql(m, ROWS).split() == rows, WAIT_S)
    return primary


def test_mariadb_starts_switches_over_fails_over_and_rejoins(machines) -> None:
    first = write_and_replicate(machines, 1)
    assert "needs Pacemaker" not in machines[first].run("sh", "-c", "quorumdog check 2>&1")
    target = max(machines.keys() - {first})  # the agent prefers the first node of its list
    dry_run = "sh", "-c", f"quorumdog switchover --to {target} --dry-run >/dev/null && echo ready"
    machines[first].wait("a successor", lambda: bool(machines[first].run(*dry_run, check=False)))
    machines[first].run("quorumdog", "switchover", "--to", target)
    assert write_and_replicate(machines, 2, other_than=first) == target

    machines[first].run("sh", "-c", "kill -KILL $(cat /run/mysqld/mysqld.pid)")
    assert write_and_replicate(machines, 3) == target
    # The server replicates before the agent's start ends. Until then, a failover needs an operator.
    machines[target].run("quorumdog", "wait", "--healthy", "--timeout", "100s")

    machines[target].run("ip", "link", "set", LINK, "arp", "off")
    machines[target].run("ip", "neighbour", "flush", "dev", LINK)
    others = {name: one for name, one in machines.items() if name != target}
    third = write_and_replicate(others, 4)
    assert not sql(machines[target], "INSERT INTO app.t VALUES (0); SELECT 1")
    machines[target].run("ip", "link", "set", LINK, "arp", "on")
    assert write_and_replicate(machines, 5) == third
