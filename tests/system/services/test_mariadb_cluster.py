"""The built-in agent without systemd, on two servers and a witness."""

import json
import os
import shutil
import signal
import subprocess
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from harness.processes import binary
from harness.safety import expect_rows, expect_safe
from tests.system.operator_actions import quorumdog
from tests.system.postgresql.test_readiness import frozen
from tests.system.services.mariadb_deadlock import deadlock
from tests.system.services.test_agents import (
    MEMBERS,
    ask,
    boot,
    kill,
    machines,
    ready,
    seen_by,
    wait_complete,
)
from tests.system.services.test_members import change
from tests.system.services.test_replicated_servers import SMALL, WAIT_S, running, wait_for_socket
from watchdog.cli.demo.lab import VIP, TooLateError

pytestmark = pytest.mark.mariadb
SERVICE = """
[service.db]
agent = "builtin:mariadb"
synchronous_fallback = true
[service.db.params]
config = "{home}/my.cnf"
user = "root"
replication_user = "repl"
replication_passwd = "sesame"
"""
SETTINGS = """
[mariadbd]
user = root
datadir = {data}
tmpdir = {data}
pid_file = /run/db.pid
server_id = {number}
log_bin = binlog
skip_name_resolve
innodb_log_file_size = 8M
innodb_buffer_pool_size = 16M
"""
ACCOUNTS = b"""FLUSH PRIVILEGES;
GRANT REPLICATION SLAVE ON *.* TO repl IDENTIFIED BY 'sesame';
GRANT ALL ON app.* TO app IDENTIFIED BY 'app';
CREATE DATABASE app;
"""
ROWS = "SELECT GROUP_CONCAT(i ORDER BY i) FROM t"


def install(lab):
    first, second = (lab.file(name, "mysql") for name in MEMBERS)
    for words in ("mariadb-install-db {} --skip-test-db", "mariadbd {} --bootstrap"):
        command = words.format(f"{SMALL} --datadir={first} --tmpdir={first}").split()
        subprocess.run(command, input=ACCOUNTS, check=True)
    shutil.copytree(first, second)
    for number, data in enumerate((first, second), 1):
        data.with_name("my.cnf").write_text(SETTINGS.format(data=data, number=number))


def as_client(lab, text, node="gamma", host=VIP):
    client = f"mariadb --no-defaults -h{host} -uapp -papp app -Ne"
    return ask(lab, node, *client.split(), text)


def as_root(lab, node, text):
    path = seen_by(lab, node, "/run/mysqld/mysqld.sock")
    command = "mariadb", "--no-defaults", f"--socket={path}", "-Ne", text
    return subprocess.check_output(command, text=True, timeout=WAIT_S).strip()


def test_mariadb_keeps_its_commits_in_a_switchover_a_crash_and_a_fallback():
    with machines(SERVICE, before_start=install) as lab:
        sql = partial(as_client, lab)
        first, second = ready(lab)
        sql("CREATE TABLE t SELECT 1 AS i")
        wait_complete(lab, first, second)
        lab.command(first, "switchover", "--wait")
        sql("INSERT INTO t VALUES (2)")
        wait_complete(lab, second, first)
        kill(lab, second, "/run/db.pid")
        lab.wait(lambda: lab.row(first, "db").get("state") == "promoted")
        sql("INSERT INTO t VALUES (3)")
        assert sql(ROWS) == "1,2,3"
        lab.wait(lambda: sql(ROWS, second, "127.0.0.1") == "1,2,3")

        wait_complete(lab, first, second)
        lab.cluster.cut(second)
        sql("INSERT INTO t VALUES (4)")
        lab.wait(lambda: lab.view(first)["list"][0]["fallback"])
        lab.cluster.cut(first)  # the guardian kills the only server with that row
        lab.cluster.heal(second)
        lab.wait(lambda: f"{first}, which has newer data" in lab.view(second)["waiting"])
        lab.cluster.heal(first)
        wait_complete(lab, first, second)
        lab.wait(lambda: sql(ROWS, second, "127.0.0.1") == "1,2,3,4")
        for text in ("sesame", "Unknown child"):
            assert not any(text in lab.cluster.log(name) for name in MEMBERS)
        lab.cluster.expect_one_holder()


def deadlock_with_one_row(lab):
    """Return the primary, its replica, and the number of fallbacks so far.

    A fallback can mistake these steps for a lost replica, and undo them. They are then repeated.
    """
    first, second = ready(lab)
    as_client(lab, "CREATE TABLE t SELECT 1 AS i")
    pid = int(seen_by(lab, first, "/run/db.pid").read_text())
    for _ in range(3):
        wait_complete(lab, first, second)
        before = fallbacks(lab, first)
        try:
            deadlock(pid, partial(as_root, lab, first), partial(as_root, lab, second))
        except TooLateError:
            if fallbacks(lab, first) == before:
                raise
        if fallbacks(lab, first) == before:
            return first, second, before
        as_root(lab, second, "START SLAVE")
        lab.wait(lambda: not lab.view(first)["list"][0]["fallback"])
    raise TooLateError("a fallback began before each deadlock")


def fallbacks(lab, node):
    return lab.cluster.log(node).count("service=db phase=excluding")


def test_a_deadlocked_mariadb_is_replaced_and_keeps_its_commits():
    with machines(SERVICE.replace("synchronous_fallback = true", ""), before_start=install) as lab:
        sql = partial(as_client, lab)
        first, _, _ = deadlock_with_one_row(lab)
        assert sql("INSERT INTO t VALUES (2); SELECT 'committed'") == ""
        lab.wait(lambda: sql("INSERT INTO t VALUES (3); SELECT 'committed'"))
        assert sql(ROWS) == "1,3"
        assert "a deadlock keeps that replica from connecting" in lab.cluster.log(first)
        lab.cluster.expect_one_holder()


def test_the_fallback_ends_a_deadlock_without_a_restart():
    with machines(SERVICE, before_start=install) as lab:
        first, second, before = deadlock_with_one_row(lab)
        assert as_client(lab, "INSERT INTO t VALUES (2); SELECT 'committed'") == "committed"
        lab.wait(lambda: fallbacks(lab, first) > before)
        lab.wait(lambda: as_client(lab, ROWS, second, "127.0.0.1") == "1,2")
        wait_complete(lab, first, second)
        assert "event=service_failed" not in lab.cluster.log(first)


@pytest.mark.extended
def test_removing_the_lost_primary_does_not_promote_a_replica_that_has_lost_its_relay_log():
    with machines(SERVICE.replace("synchronous_fallback = true", ""), before_start=install) as lab:
        sql = partial(as_client, lab)
        first, second = ready(lab)
        sql("CREATE TABLE t SELECT 1 AS i")
        wait_complete(lab, first, second)
        lab.wait(lambda: sql(ROWS, second, "127.0.0.1") == "1")
        pid = int(seen_by(lab, second, "/run/db.pid").read_text())
        os.kill(pid, signal.SIGSTOP)  # so that it is not promoted before its crash
        lab.cluster.cut(first)
        kill(lab, second, "/run/db.pid")

        def is_waiting():
            return "may have discarded acknowledged commits" in lab.view(second)["waiting"]

        lab.wait(is_waiting)
        change(lab, second, "remove", first)
        lab.cluster.pause(3)
        assert is_waiting()
        lab.command(second, "service", "promote", "db")
        lab.wait(lambda: sql(ROWS) == "1")
        lab.cluster.expect_one_holder()


def install_with_outsider(lab):
    install(lab)
    shutil.copytree(lab.file(MEMBERS[0], "mysql"), lab.file("gamma", "mysql"))


@contextmanager
def outside_replica(lab, primary):
    """Run an asynchronous replica that quorumdog does not manage, on the witness's machine."""
    data = lab.file("gamma", "mysql")
    options = f"{SMALL} --datadir={data} --tmpdir={data} --socket={data}/socket --pid-file=pid"
    options += " --server-id=9"
    client = "mariadb", "--no-defaults", f"--socket={data}/socket", "-Ne"

    def sql(text):
        return subprocess.check_output((*client, text), text=True, timeout=WAIT_S).strip()

    with running(*lab.cluster.lab.command("gamma", [binary("mariadbd"), *options.split()])):
        wait_for_socket(data / "socket")
        sql(
            f"CHANGE MASTER TO MASTER_HOST = '{lab.cluster.address(primary)}',"
            "MASTER_USER = 'repl', MASTER_PASSWORD = 'sesame', MASTER_USE_GTID = slave_pos;"
            "START SLAVE"
        )
        yield sql


@pytest.mark.extended
def test_status_warns_of_an_outside_replica_only_while_it_confirms_commits():
    with machines(SERVICE, before_start=install_with_outsider) as lab:
        first, second = ready(lab)

        def warns(node):
            printed = " ".join(quorumdog(lab.cluster, node, "status").stdout.split())
            assert "db" in printed
            return "a server outside the cluster confirms its commits" in printed

        as_client(lab, "CREATE TABLE t SELECT 1 AS i")
        wait_complete(lab, first, second)
        with outside_replica(lab, first) as sql:
            lab.wait(lambda: sql("SHOW TABLES FROM app") == "t")
            lab.cluster.pause(15)  # several samples of the primary
            assert not any(map(warns, lab.cluster.names))

            sql("STOP SLAVE; SET GLOBAL rpl_semi_sync_slave_enabled = ON; START SLAVE")
            lab.wait(lambda: all(map(warns, lab.cluster.names)))
            sql("SHUTDOWN")
            lab.wait(lambda: not any(map(warns, lab.cluster.names)))
        lab.cluster.expect_one_holder()


def commit_alone(lab, gtid):
    """Return the primary, and a replica that is cut off at `gtid` and lacks row 2."""
    first, second = ready(lab)
    as_root(lab, first, f"SET gtid_seq_no = {gtid}; CREATE TABLE app.t SELECT 1 AS i")
    wait_complete(lab, first, second)
    lab.wait(lambda: as_client(lab, ROWS, second, "127.0.0.1") == "1")
    lab.cluster.cut(second)
    lab.wait(lambda: as_client(lab, "INSERT INTO t VALUES (2); SELECT 'committed'"))
    return first, second


def reconnect(lab, primary, replica):
    def has_heard_replica():
        rows = (one["nodes"].get(replica, {}) for one in lab.view(primary)["list"])
        return any(row.get("state") == "running" for row in rows)

    lab.cluster.heal(replica)
    lab.wait(has_heard_replica)


def rows_after_a_crash(lab, primary):
    kill(lab, primary, "/run/db.pid")
    lab.wait(lambda: as_client(lab, "INSERT INTO t VALUES (9); SELECT 'committed'"))
    return sorted(int(row) for row in as_client(lab, ROWS).split(","))


def last_gtid(lab, node):
    return int(as_root(lab, node, "SELECT @@gtid_binlog_pos").rpartition("-")[2] or 0)


@pytest.mark.extended
def test_a_replica_that_finds_its_gtid_in_a_reset_binary_log_is_not_promoted():
    with machines(SERVICE, before_start=install) as lab:
        first, second = commit_alone(lab, 5)
        as_root(lab, first, "SET gtid_seq_no = 1000; INSERT INTO app.t VALUES (3)")
        lab.cluster.pause(3)  # several samples of the primary
        as_root(lab, first, "RESET MASTER;" + "INSERT INTO app.t VALUES (4);" * 10)
        lab.wait(lambda: last_gtid(lab, first) > 1000)
        assert lab.cluster.log(first).count("event=service_gtids_reused") == 1
        reconnect(lab, first, second)
        lab.wait(lambda: "4" in as_client(lab, ROWS, second, "127.0.0.1"))  # without an error
        lab.wait(lambda: "its rows may differ" in str(lab.status(first)["failover"]))
        expect_rows({1, 2, 3, 4}, rows_after_a_crash(lab, first))
        lab.cluster.expect_one_holder()


@pytest.mark.extended
def test_an_outdated_replica_is_not_promoted_after_a_reset_that_no_runner_has_seen():
    with machines(SERVICE, before_start=install) as lab:
        first, second = commit_alone(lab, 5_000_000)
        server = int(seen_by(lab, first, "/run/db.pid").read_text())
        with frozen(lab.cluster.helper_pid(first, b"watchdog.resources.services")):
            as_root(lab, first, "RESET MASTER; INSERT INTO app.t VALUES (3)")
            os.kill(server, signal.SIGSTOP)
        reconnect(lab, first, second)
        expect_rows({1, 2, 3}, rows_after_a_crash(lab, first))
        lab.wait(lambda: last_gtid(lab, first) > last_gtid(lab, second))
        lab.cluster.expect_one_holder()


@pytest.mark.extended
def test_a_new_runner_notices_a_reset_after_which_the_gtids_have_caught_up():
    with machines(SERVICE, before_start=install) as lab:
        first, second = commit_alone(lab, 5)
        runner = lab.cluster.helper_pid(first, b"watchdog.resources.services")
        os.kill(runner, signal.SIGSTOP)
        as_root(lab, first, "RESET MASTER;" + "INSERT INTO app.t VALUES (4);" * 10)
        os.kill(runner, signal.SIGKILL)
        reconnect(lab, first, second)
        lab.wait(lambda: "4" in as_client(lab, ROWS, second, "127.0.0.1"))  # without an error
        lab.wait(lambda: "its rows may differ" in str(lab.status(first)["failover"]))
        assert lab.cluster.log(first).count("event=service_binlog_reset") == 1
        expect_rows({1, 2, 4}, rows_after_a_crash(lab, first))
        lab.cluster.expect_one_holder()


@pytest.mark.extended
@pytest.mark.parametrize("has_caught_up", [False, True])
def test_a_former_primary_whose_binary_log_was_deleted_is_not_promoted(has_caught_up):
    """It has lost its position, and applies its own commits again."""
    with machines(SERVICE, before_start=install) as lab:
        first, second = ready(lab)
        as_client(lab, "CREATE TABLE t SELECT 1 AS i")
        wait_complete(lab, first, second)
        lab.command(first, "switchover", "--wait")
        as_client(lab, "INSERT INTO t VALUES (2)")
        wait_complete(lab, second, first)
        if has_caught_up:
            lab.command(second, "switchover", "--wait")
            wait_complete(lab, first, second)
        server = int(seen_by(lab, second, "/run/db.pid").read_text())
        assert lab.cluster.stop(second, 60) == 0
        os.kill(server, signal.SIGTERM)
        lab.wait(lambda: not Path(f"/proc/{server}/exe").exists())
        for file in lab.file(second, "mysql").glob("binlog.*"):
            file.unlink()
        boot(lab, second)
        lab.wait(lambda: as_client(lab, ROWS, second, "127.0.0.1") == "1,2,2")
        lab.wait(lambda: "its rows may differ" in str(lab.status(first)["failover"]))
        rows = rows_after_a_crash(lab, first)
        expect_safe(rows == [1, 2, 9], f"the primary serves the rows {rows}")
        lab.cluster.expect_one_holder()


@pytest.mark.extended
def test_a_replica_whose_first_sync_began_before_a_reset_is_not_promoted():
    with machines(SERVICE, before_start=install) as lab:
        first, second = commit_alone(lab, 5)
        as_root(lab, first, "SET sql_log_bin = 0; ALTER USER repl ACCOUNT LOCK; KILL USER repl")
        server = int(seen_by(lab, second, "/run/db.pid").read_text())
        with frozen(lab.cluster.helper_pid(second, b"watchdog.resources.services")):
            lab.file(second, "mysql/quorumdog.stamp").unlink()  # as in a restored dump
            os.kill(server, signal.SIGKILL)
        reconnect(lab, first, second)
        lab.wait(lambda: "4151" in lab.row(second, "db").get("lag_why", ""))
        with frozen(lab.cluster.helper_pid(first, b"watchdog.resources.services")):
            as_root(lab, first, "RESET MASTER;" + "INSERT INTO app.t VALUES (4);" * 10)
        as_root(lab, first, "SET sql_log_bin = 0; ALTER USER repl ACCOUNT UNLOCK")
        lab.wait(lambda: "4" in as_client(lab, ROWS, second, "127.0.0.1"))  # without an error
        lab.wait(lambda: "its rows may differ" in str(lab.status(first)["failover"]))
        expect_rows({1, 2, 4}, rows_after_a_crash(lab, first))
        lab.cluster.expect_one_holder()


@pytest.mark.extended
def test_a_replica_restored_from_a_snapshot_that_predates_a_reset_is_not_promoted():
    with machines(SERVICE, before_start=install) as lab:
        _, second = ready(lab)
        stamp = lab.file(second, "mysql/quorumdog.stamp")
        lab.wait(lambda: json.loads(stamp.read_bytes())["generation"])
        earlier = stamp.read_bytes()
        first, second = commit_alone(lab, 5)
        lab.wait(lambda: stamp.read_bytes() != earlier)
        server = int(seen_by(lab, second, "/run/db.pid").read_text())
        with frozen(lab.cluster.helper_pid(first, b"watchdog.resources.services")):
            as_root(lab, first, "RESET MASTER;" + "INSERT INTO app.t VALUES (4);" * 10)
        lab.wait(lambda: "event=service_binlog_reset" in lab.cluster.log(first))
        with frozen(lab.cluster.helper_pid(second, b"watchdog.resources.services")):
            stamp.write_bytes(earlier)  # as in a restored snapshot
            os.kill(server, signal.SIGKILL)
        reconnect(lab, first, second)
        lab.wait(lambda: "4" in as_client(lab, ROWS, second, "127.0.0.1"))  # without an error
        lab.wait(lambda: "its rows may differ" in str(lab.status(first)["failover"]))
        expect_rows({1, 2, 4}, rows_after_a_crash(lab, first))
        lab.cluster.expect_one_holder()
