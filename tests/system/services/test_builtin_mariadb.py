"""The built-in agent and its client against real servers of any version of MariaDB."""

import asyncio
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from harness.deadlines import until
from harness.processes import binary
from tests.system.services.mariadb_deadlock import deadlock
from tests.system.services.test_replicated_servers import (
    ROWS,
    SMALL,
    WAIT_S,
    WAITING,
    free_port,
    running,
    wait_for_socket,
)
from tests.unit.watchdog.resources.services.rules.guards.support import choice, live
from watchdog.plan.services import ServicePlan
from watchdog.resources.services.drivers import is_silent
from watchdog.resources.services.gtid_watch import GUARDED_HOLE
from watchdog.resources.services.mariadb import MariadbServer
from watchdog.resources.services.mariadb_driver import MariadbDriver
from watchdog.resources.services.mariadb_session import literal
from watchdog.resources.services.rules.durability import describe, unsafe_settings
from watchdog.resources.services.rules.gtid_reuse import has_begun_again
from watchdog.resources.services.rules.health import Health, NotServingError
from watchdog.resources.services.rules.tampering import has_errant_writes

pytestmark = pytest.mark.mariadb
PASSWORD = "sesame '\\ //; \u0416"
CARELESS = """
[mariadbd]
user = root
datadir = {data}
tmpdir = {data}
server_id = {number}
port = {port}
bind_address = 127.0.1.{number}
skip_name_resolve
log_bin = binlog
relay_log = relay
innodb_log_file_size = 8M
innodb_buffer_pool_size = 16M
max_connections = 10
general_log_file = {data}.general
slow_query_log_file = {data}.slow
read_only = OFF
innodb_flush_log_at_trx_commit = 0
rpl_semi_sync_master_wait_no_slave = OFF
"""
ACCOUNTS = f"""SET NAMES utf8mb4; SET sql_log_bin = 0;
GRANT REPLICATION SLAVE ON *.* TO repl@'%' IDENTIFIED BY {literal(PASSWORD)};
GRANT ALL ON *.* TO admin@localhost IDENTIFIED BY {literal(PASSWORD)};
CREATE DATABASE test; CREATE USER app@localhost; GRANT ALL ON test.* TO app@localhost"""
INSERT = "INSERT INTO test.t VALUES (1)"
READERS = "SELECT id FROM information_schema.processlist WHERE user = 'repl'"
SESSION = "SELECT CONNECTION_ID()"


class Instance:
    """A server with the agent's options, and a configuration that contradicts them."""

    def __init__(self, data, port, stack, runner, more=""):
        self.data, self.address = data, f"127.0.1.{data.name}"  # 11.8 trusts 127.0.0.1
        self._stack, self._runner = stack, runner
        self.params = {"socket": f"{data}.sock", "config": f"{data}.cnf"}
        self.params |= {"replication_user": "repl", "replication_passwd": PASSWORD}
        self.params |= {"replication_port": str(port)}
        settings = CARELESS.format(data=data, number=data.name, port=port)
        Path(self.params["config"]).write_text(settings + more)
        self.plan = self.plan_with()
        self.server = MariadbServer(self.plan)
        self.driver = MariadbDriver(self.plan, self.server)
        self.client = "mariadb", "--no-defaults", "--skip-ssl", f"--socket={data}.sock", "-Ne"
        self.start()
        self.sql(ACCOUNTS)

    def plan_with(self, **params):
        return ServicePlan("db", "", "builtin", "mariadb", self.params | params, where="promoted")

    def start(self, *more):
        options, (program, *arguments), *_ = self.driver.launch()
        options += more
        self.process = self._stack.enter_context(running(binary(program), *arguments, *options))
        wait_for_socket(self.params["socket"])

    def kill(self):
        self.process.kill()
        self.process.wait()

    def run(self, coroutine, timeout_s=WAIT_S):
        return self._runner.run(asyncio.wait_for(coroutine, timeout_s))

    def sql(self, text):
        return subprocess.check_output((*self.client, text), text=True, timeout=WAIT_S).strip()

    def follow(self, primary, **params):
        self.run(MariadbDriver(self.plan_with(**params), self.server).follow(primary.address))

    def sample(self):
        return self.run(self.server.sample())

    def health(self):
        return self.run(self.server.health())

    def catch_up(self, primary):
        self.sql(f"DO MASTER_GTID_WAIT('{primary.sql('SELECT @@gtid_binlog_pos')}')")

    @contextmanager
    def session(self, statement, state):
        with running(*self.client, statement, "-uapp") as client:
            until(state, lambda: self.sql(WAITING.format(state)), WAIT_S)
            yield client


@contextmanager
def frozen(instance):
    instance.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, instance.process.pid, os.WSTOPPED)  # all of its threads
    try:
        yield
    finally:
        instance.process.send_signal(signal.SIGCONT)


def certify(path, name):
    words = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout {path}.key -out {path}.pem"
    words += f" -x509 -nodes -subj /CN=db -addext subjectAltName={name}"
    subprocess.run(("openssl", "req", *words.split()), check=True, capture_output=True)


@pytest.fixture(scope="module")
def servers():
    """Only the first has a certificate. They share a small file system."""
    with ExitStack() as stack:
        home, port = Path(stack.enter_context(tempfile.TemporaryDirectory())), free_port()
        subprocess.check_call(("mount", "-t", "tmpfs", "-o", "size=200m", "none", home))
        stack.callback(subprocess.check_call, ("umount", "--lazy", home))
        runner = stack.enter_context(asyncio.Runner())
        install = f"mariadb-install-db {SMALL} --skip-test-db --datadir={home}/1 --tmpdir={home}"
        subprocess.run(install.split(), check=True, capture_output=True)
        shutil.copytree(home / "1", home / "2")
        certify(home / "1", "IP:127.0.1.1")
        tls = f"ssl_cert = {home}/1.pem\nssl_ca = {home}/1.pem\nssl_key = {home}/1.key\n"
        found = [Instance(home / n, port, stack, runner, x) for n, x in (("1", tls), ("2", ""))]
        yield found
        for one in found:
            one.server.close()
        runner.run(asyncio.sleep(0.2))  # the loop reaps the clients


def hand_over(old, new):
    old.run(old.driver.demote())
    new.run(new.driver.promote())
    old.follow(new)


@pytest.fixture
def pair(servers):
    primary, replica = servers
    hand_over(replica, primary)
    primary.sql("CREATE OR REPLACE TABLE test.t (i INT)")
    replica.catch_up(primary)
    return servers


def test_neither_role_has_an_unsafe_setting_or_writes_to_show_its_health(pair):
    for one, role in zip(pair, ("promoted", "running"), strict=True):
        before = one.sql("SHOW MASTER STATUS")
        assert (one.run(one.driver.role()), one.health()) == (role, Health.SERVING)
        assert unsafe_settings(one.plan, one.run(one.server.settings())) == []
        assert one.sql("SHOW MASTER STATUS") == before


def test_a_handover_fails_the_blocked_write_and_keeps_our_sessions(pair):
    old, new = pair
    sessions = [x.run(x.server.query(SESSION)) for x in pair]
    old.run(old.server.block_writes())
    with old.session(INSERT, "%lock") as writer:
        assert (old.health(), old.health()) == (Health.SERVING,) * 2
        hand_over(old, new)
        assert writer.wait(WAIT_S) == 1
    new.sql(INSERT)
    old.catch_up(new)
    assert [x.sql(ROWS) for x in pair] == ["1", "1"]
    assert [x.run(x.server.query(SESSION)) for x in pair] == sessions


def test_a_primary_commits_again_after_a_cancelled_handover(pair):
    primary = pair[0]
    primary.run(primary.driver.demote())
    primary.run(primary.driver.promote())
    primary.sql(INSERT)


def test_the_first_commit_of_a_new_primary_waits_for_a_replica(pair):
    old, new = pair
    old.run(old.driver.demote())
    new.run(new.driver.promote())
    with new.session(INSERT, "%semi-sync ACK%") as writer:
        assert (new.health(), new.health()) == (Health.SERVING, Health.AWAITS_REPLICA)
        with pytest.raises(OSError, match="writable"):
            new.follow(old)
        old.follow(new)
        assert (writer.wait(WAIT_S), new.health()) == (0, Health.SERVING)


def test_a_primary_that_cannot_admit_its_replica_is_deadlocked(pair):
    primary, replica = pair
    try:
        deadlock(primary.process.pid, primary.sql, replica.sql)
        with primary.session(INSERT, "%semi-sync ACK%"):
            until("the deadlock", lambda: primary.health() is Health.DEADLOCKED, WAIT_S)
            assert replica.sql(ROWS) == "0"
            primary.sql("SET GLOBAL rpl_semi_sync_master_timeout = 10000")  # MariaDB's default
            assert primary.health() is Health.AWAITS_REPLICA
    finally:
        primary.kill()
        replica.sql("STOP SLAVE")
        primary.start()


def test_a_repeated_follow_waits_a_moment_for_a_connection_that_is_being_opened(pair):
    primary, replica = pair
    replica.sql("STOP SLAVE")
    with frozen(primary):
        replica.sql("START SLAVE")
        connecting = WAITING.format("Connecting to master")
        thread = until("the I/O thread", lambda: replica.sql(connecting), WAIT_S)
        with pytest.raises(TimeoutError):
            replica.run(replica.driver.follow(primary.address), 0.7)
        assert replica.sql(connecting) == thread
        replica.follow(primary)
        assert replica.sql(connecting) != thread
    primary.sql(INSERT)


def test_a_crashed_primary_returns_read_only_with_exactly_its_acknowledged_commits(pair):
    old, new = pair
    old.sql(INSERT)
    new.sql("STOP SLAVE IO_THREAD")
    with old.session(INSERT, "%semi-sync ACK%"):
        old.kill()
    with pytest.raises(NotServingError) as caught:
        old.health()
    new.run(new.driver.promote())
    old.start()
    assert caught.value.health is Health.NOT_LISTENING
    assert (old.run(old.driver.role()), old.sql(ROWS)) == ("running", "1")
    old.follow(new)
    new.sql(INSERT)
    old.catch_up(new)
    assert old.sql(ROWS) == "2"


def test_a_promotion_waits_for_the_relay_log_and_a_repeated_follow_does_not(pair):
    old, new = pair
    with new.session("LOCK TABLE test.t READ; DO SLEEP(600)", "User sleep"):
        old.sql(INSERT)
        new.follow(old)
        old.sql(INSERT)
        with pytest.raises(TimeoutError):
            new.run(new.driver.promote(), 0.3)
        assert new.run(new.driver.role()) == "running"
        new.sql("KILL USER app")
    hand_over(old, new)
    assert new.sql(ROWS) == "2"


@pytest.mark.parametrize("damaged", ["*.info", "relay.0*"])
def test_a_replica_follows_after_the_loss_of_unsynced_files(pair, damaged):
    primary, replica = pair
    replica.kill()
    for file in replica.data.glob(damaged):
        file.write_text("")
    replica.start()
    assert not replica.sample().is_receiving
    replica.follow(primary)
    primary.sql(INSERT)


def test_the_password_is_in_no_log_of_the_server(pair):
    primary, replica = pair
    replica.sql("STOP SLAVE; SET GLOBAL general_log = 1, slow_query_log = 1, long_query_time = 0")
    replica.server.close()
    replica.follow(primary)
    replica.sql("SET GLOBAL general_log = 0, slow_query_log = 0")
    for suffix in (".general", ".slow"):
        assert b"sesame" not in replica.data.with_suffix(suffix).read_bytes()


def test_the_administrator_can_have_a_password(pair):
    def role_with(password):
        plan = pair[0].plan_with(admin_user="admin", admin_passwd=password)
        driver = MariadbDriver(plan, MariadbServer(plan))
        try:
            return pair[0].run(driver.role())
        finally:
            driver.close()

    assert role_with(PASSWORD) == "promoted"
    with pytest.raises(PermissionError, match="admin_passwd"):
        role_with("wrong")


def test_replication_uses_a_client_certificate_and_verifies_the_primarys_address(pair):
    primary, replica = pair
    files = {"ca": "pem", "cert": "pem", "key": "key"}
    tls = {f"replication_master_ssl_{x}": f"{primary.data}.{end}" for x, end in files.items()}

    def reconnect(name, **params):
        replica.sql("STOP SLAVE")
        certify(primary.data, name)
        primary.sql("FLUSH LOCAL SSL")
        replica.follow(primary, **tls, **params)

    primary.sql("ALTER USER repl REQUIRE X509")
    reconnect("DNS:db.invalid")
    until("the refusal", lambda: "IP address" in replica.sample().why, WAIT_S)
    reconnect("DNS:db.invalid", replication_master_ssl_verify="false")
    primary.sql(INSERT)
    reconnect("IP:127.0.1.1")
    primary.sql("ALTER USER repl REQUIRE NONE")


def test_a_server_without_a_free_connection_is_busy(pair):
    primary = pair[0]
    with ExitStack() as stack:
        for _ in range(11):
            line = stack.enter_context(socket.socket(socket.AF_UNIX))
            line.connect(primary.params["socket"])
            line.recv(1)
        assert primary.health() is Health.TOO_MANY_CLIENTS
        assert primary.run(primary.driver.role()) == "promoted"
        for plan in (primary.plan, ServicePlan("db", "", "ocf", "/mariadb", primary.params)):
            with pytest.raises(NotServingError) as caught:
                primary.run(MariadbServer(plan).health())
            assert caught.value.health is Health.TOO_MANY_CLIENTS
    until("free connections", lambda: primary.health() is Health.SERVING, WAIT_S)


def test_a_cancelled_question_keeps_the_session_and_its_reply_is_discarded(pair):
    one = pair[0]
    session = one.run(one.server.query(SESSION))
    one.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, one.process.pid, os.WSTOPPED)
    for question in (one.server.health, one.server.sample):
        with pytest.raises(TimeoutError):
            one.run(question(), 0.05)
    one.process.send_signal(signal.SIGCONT)
    assert one.run(one.server.query(SESSION)) == session


def test_a_full_disk_is_found_before_any_commit_hangs(pair):
    primary = pair[0]
    free = shutil.disk_usage(primary.data).free
    with tempfile.TemporaryFile(dir=primary.data) as ballast:
        os.posix_fallocate(ballast.fileno(), 0, free - 100_000)
        assert [x.health() for x in pair] == [Health.CANNOT_PERSIST] * 2
    assert primary.health() is Health.SERVING


def test_a_second_connection_tells_a_frozen_server_from_one_that_waits(pair):
    one = pair[0]
    with one.session("LOCK TABLE test.t WRITE; DO SLEEP(600)", "User sleep"):
        with running(*one.client, "SET GLOBAL read_only = ON"):
            until("the wait", lambda: one.sql(WAITING.format("%lock")), WAIT_S)
            assert not one.run(is_silent(one.plan, WAIT_S))
        one.sql("KILL USER app")
    one.process.send_signal(signal.SIGSTOP)
    os.waitid(os.P_PID, one.process.pid, os.WSTOPPED)
    found = one.run(is_silent(one.plan, 0.3))
    one.process.send_signal(signal.SIGCONT)
    assert found


def test_a_replication_filter_is_reported(pair):
    replica = pair[1]
    change = "STOP SLAVE; SET GLOBAL replicate_wild_ignore_table = '{}'; START SLAVE"
    replica.sql(change.format("test.%"))
    found = unsafe_settings(replica.plan, replica.run(replica.server.settings()))
    replica.sql(change.format(""))
    assert describe(found) == (
        "can lose writes in a failover",
        "remove `replicate_wild_ignore_table`",
    )


def test_a_replicated_event_is_reported_until_it_is_enabled(pair):
    primary, replica = pair
    event = "DEFINER = app@localhost EVENT test.e"
    primary.sql(f"CREATE {event} ON SCHEDULE EVERY 1 DAY DO DO 1")
    replica.catch_up(primary)
    found = []
    for change in ("SET GLOBAL event_scheduler = ON", f"SET sql_log_bin = 0; ALTER {event} ENABLE"):
        replica.sql(change)
        found.append(unsafe_settings(replica.plan, replica.run(replica.server.settings())))
    replica.sql("SET GLOBAL event_scheduler = OFF")
    primary.sql("DROP EVENT test.e")
    assert "does not run its scheduled events" in describe(found[0])[0]
    assert found[1] == []


def is_errant(replica, primary):
    replica.sample()
    found = choice(live(), source_history=primary.sample().applied)
    return has_errant_writes(found, replica.server.own_writes)


def test_the_last_commit_of_a_former_primary_is_not_errant(pair):
    old, new = pair
    hand_over(old, new)
    old.sql("STOP SLAVE SQL_THREAD")
    new.sql(INSERT)
    found = is_errant(old, new)
    old.sql("START SLAVE SQL_THREAD")
    assert old.server.own_writes
    assert not found


@pytest.mark.parametrize("statement", [INSERT, "FLUSH PRIVILEGES"])
def test_a_logged_statement_on_a_replica_is_errant_and_local_maintenance_is_not(pair, statement):
    primary, replica = pair
    replica.sql("FLUSH LOGS; FLUSH TABLES WITH READ LOCK")
    replica.sql("BACKUP STAGE START; BACKUP STAGE END; ANALYZE LOCAL TABLE test.t")
    replica.sql("FLUSH LOCAL PRIVILEGES; SET sql_log_bin = 0; OPTIMIZE TABLE test.t")
    replica.sql("SET binlog_format = ROW; CREATE TEMPORARY TABLE test.x SELECT 1")
    assert not is_errant(replica, primary)
    replica.sql(statement)
    found = is_errant(replica, primary)
    replica.sql("STOP SLAVE; RESET MASTER")
    assert found


def test_a_hole_after_a_reset_is_written_at_once_and_keeps_the_replica_out(pair):
    primary, replica = pair
    number = max(primary.sample().received.values()) + 1000
    resets = primary.server.resets
    replica.sql("STOP SLAVE")
    until("no reader", lambda: not primary.sql(f"KILL USER repl; {READERS}"), WAIT_S)
    primary.sql("RESET MASTER")
    assert (primary.sample().received, primary.server.resets) == ({}, resets + 1)
    with running(*primary.client, GUARDED_HOLE.format(domain=0, number=number), "--delimiter=//"):
        until("the hole", lambda: primary.sample().received == {"0-1": number}, WAIT_S)
        # A refused semi-synchronous connection can hang before it has reported the error.
        replica.sql("SET GLOBAL rpl_semi_sync_slave_enabled = OFF; START SLAVE")
        until("its refusal", lambda: "error 1236" in replica.sample().why, WAIT_S)
        replica.sql(f"STOP SLAVE; RESET MASTER; SET GLOBAL gtid_slave_pos = '0-1-{number}'")
        replica.sql("SET GLOBAL rpl_semi_sync_slave_enabled = ON")
        replica.follow(primary)
        primary.sql(INSERT)


@pytest.mark.parametrize("checksum", ["CRC32", "NONE"])
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_the_origin_of_a_binary_log_changes_only_if_its_gtids_begin_again(
    pair, checksum, is_encrypted
):
    primary, replica = pair
    keys = Path(f"{replica.data}.keys")
    keys.write_text(f"1;{'ab' * 16}\n")
    encryption = "--encrypt-binlog", "--plugin-load-add=file_key_management"
    encryption += (f"--file-key-management-filename={keys}",)

    def restart(*options):
        replica.sql("SHUTDOWN")
        replica.process.wait(WAIT_S)
        replica.start(*options)

    def start_after(statements):
        replica.sql(statements)
        replica.sample()
        return replica.server.log_start

    write = "FLUSH QUERY CACHE"
    options = f"--binlog-checksum={checksum}", *encryption * is_encrypted
    restart(*options)
    empty = start_after("RESET MASTER; FLUSH LOCAL BINARY LOGS")
    assert (empty.is_empty, len(empty.origins)) == (True, 2)
    written = start_after(f"{write}; FLUSH LOCAL BINARY LOGS; DO SLEEP(1)")
    assert written == empty._replace(is_empty=False, has_own_writes=True)
    restart(*options)
    assert start_after(write) == written
    for number in (1, 2):
        next(replica.data.glob(f"*bin*.00000{number}")).unlink()
    assert start_after("FLUSH LOCAL BINARY LOGS").origins == ()
    assert has_begun_again(written.origins[-1], start_after(f"RESET MASTER TO 9; {write}"))
    origin = start_after("FLUSH LOCAL BINARY LOGS; DO SLEEP(1)").origins[-1]
    replica.kill()
    with (last := replica.data / "binlog.000010").open("rb") as file:
        first_size = int.from_bytes(file.read(17)[13:], "little")
    os.truncate(last, 4 + first_size)  # a full disk has kept its list of GTIDs from it
    replica.start(*options)
    assert has_begun_again(origin, start_after(write))
    replica.sql("RESET MASTER")
    restart()
    replica.follow(primary)


def test_no_hole_is_written_on_a_replica_or_behind_a_waiting_commit(pair):
    """Crash recovery could not discard that commit, and the server would not start."""
    primary, replica = pair
    replica.sql("STOP SLAVE")
    with primary.session(INSERT, "%semi-sync ACK%"):
        for one in pair:
            before = one.sample().received
            one.run(one.server.query(GUARDED_HOLE.format(domain=0, number=10**9)))
            assert one.sample().received == before
        replica.follow(primary)


def test_a_replica_without_a_binary_log_reports_that(pair):
    primary, replica = pair
    replica.sql("STOP SLAVE; RESET SLAVE ALL; SHUTDOWN")
    replica.process.wait(WAIT_S)
    replica.start("--skip-log-bin")
    with pytest.raises(OSError, match="log_bin"):
        replica.follow(primary)
    why = replica.sample().why
    replica.kill()
    replica.start()
    assert "log_bin" in why
