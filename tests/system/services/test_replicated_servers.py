"""What a handover and a failover rely on in real MariaDB servers, without a cluster."""

import asyncio
import re
import shutil
import socket
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from harness.deadlines import until
from harness.processes import binary
from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.agents.agent_files import provide_tools
from watchdog.resources.agents.calls import AgentContext, CloneEvent, call_for
from watchdog.resources.services.installation import local_only
from watchdog.resources.services.mariadb import SEMI_SYNC_LINKS, MariadbServer
from watchdog.resources.services.rules.durability import (
    MARIADB_SETTINGS,
    SEMI_SYNC_AT_START,
    unsafe_settings,
)
from watchdog.resources.services.semi_sync import skip_gtids

pytestmark = pytest.mark.mariadb
WAIT_S = 60
SMALL = "--no-defaults --user=root --innodb-log-file-size=8M --innodb-buffer-pool-size=16M"
# The quote in the relay log's name must survive CHANGE MASTER.
REPLICATED = "--log-bin=binlog --relay-log=re'lay --log-slave-updates --gtid-strict-mode"
ROWS = "SELECT COUNT(*) FROM test.t"
WAITING = "SELECT id FROM information_schema.processlist WHERE state LIKE '{}'"


@contextmanager
def running(*argv, **options):
    with subprocess.Popen(argv, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for_socket(path):
    """The file exists before the server listens."""

    def is_listening():
        with socket.socket(socket.AF_UNIX) as client:
            return client.connect_ex(str(path)) == 0

    until("the server", is_listening, WAIT_S)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


class Mariadb:
    def __init__(self, directory, number, stack, run):
        self.port = free_port()
        path, self.run = directory / "socket", run
        self.socket = str(path)
        own = f"--datadir={directory} --socket={path} --server-id={number} --port={self.port}"
        own += f" --tmpdir={directory}"  # a starting server deletes all temporary tables there
        options = f"{SMALL} {REPLICATED} {own} --bind-address=127.0.0.1 --pid-file=pid"
        self.directory, self._options, self._stack = directory, options.split(), stack
        self._start()
        self.client = "mariadb", "--no-defaults", f"--socket={path}", "-Ne"
        self.sql("SET sql_log_bin = 0; GRANT ALL ON *.* TO r@localhost IDENTIFIED BY 'a $b'")
        params = {"socket": self.socket, "replication_user": "r", "replication_passwd": "a $b"}
        plan = ServicePlan("db", "", "ocf", "/mariadb", params)
        self.new_client = partial(MariadbServer, plan, directory.with_suffix(".limit"))
        self.server = self.new_client()
        self.params = {"socket": self.socket, "config": __file__, "node_list": "b"}
        self.params |= {"datadir": str(directory), "pid": f"{directory}/pid"}

    def _start(self, *more):
        command = binary("mariadbd"), *self._options, *more
        self._process = self._stack.enter_context(running(*command))
        wait_for_socket(self.socket)

    @contextmanager
    def crashed(self, *options):
        self._process.kill()
        self._process.wait()
        self.server.close()
        Path(self.socket).unlink()
        yield
        self._start("--skip-slave-start", *options)

    def sql_as_agent(self, text):
        with tempfile.TemporaryDirectory() as home:
            provide_tools(Path(home))
            plan = ServicePlan("db", "", "ocf", "/mysql", where="promoted")
            env = call_for(plan, AgentContext("b", {"b": "127.0.0.1"}, home), "start").env
            subprocess.check_call(
                (env["OCF_RESKEY_client_binary"], *self.client[1:], text), env=env
            )

    @contextmanager
    def agent(self, name, action, event=None):
        """Run an action of the real OCF agent, as the service runner of node b does."""
        target, params = f"/usr/lib/ocf/resource.d/heartbeat/{name}", self.params
        plan = ServicePlan("db", "", "ocf", target, params, where="promoted", notify_timeout_ms=1)
        with tempfile.TemporaryDirectory() as home:
            provide_tools(Path(home))
            context = AgentContext("b", {"a": "127.0.0.1", "b": "127.0.0.1"}, home)
            call = call_for(plan, context, action, MonitorPlan(10, 1000, 1000), event)
            argv, env = ("bash", *call.argv), {**call.env, "HA_RSCTMP": home}  # /bin/sh of RHEL
            with running(*argv, env=env, stderr=subprocess.PIPE, text=True) as process:
                yield process

    def sql(self, text):
        return subprocess.check_output((*self.client, text), text=True, timeout=WAIT_S).strip()

    def sample(self):
        return self.run(self.server.sample())

    def has_applied(self):
        self.run(self.server.apply_relay_log())
        return not self.sample().has_relay_log

    @contextmanager
    def session(self, statement, state):
        with running(*self.client, statement) as client:
            until(state, lambda: self.sql(WAITING.format(state)), WAIT_S)
            yield client

    def end_sleep(self):
        self.sql(f"KILL {self.sql(WAITING.format('User sleep'))}")

    def backup(self):
        return self.session("FLUSH TABLES WITH READ LOCK; DO SLEEP(600)", "User sleep")


@pytest.fixture(scope="module")
def servers():
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        run = stack.enter_context(asyncio.Runner()).run
        install = f"mariadb-install-db {SMALL} --datadir={home}/1 --tmpdir={home}"
        subprocess.run(install.split(), check=True, capture_output=True)
        shutil.copytree(home / "1", home / "2")
        found = [Mariadb(home / str(number), number, stack, run) for number in (1, 2)]
        yield found
        for one in found:
            one.server.close()
        run(asyncio.sleep(0.5))  # the loop reaps the clients


@pytest.fixture
def pair(servers):
    primary, replica = servers
    primary.sql("SET GLOBAL read_only = OFF; CREATE OR REPLACE TABLE test.t (i INT PRIMARY KEY)")
    replica.sql(
        "STOP SLAVE; SET GLOBAL read_only = ON, slave_parallel_threads = 0;"
        f"CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {primary.port},"
        "MASTER_USER = 'r', MASTER_PASSWORD = 'a $b', MASTER_USE_GTID = current_pos; START SLAVE;"
        f"DO MASTER_GTID_WAIT('{primary.sql('SELECT @@gtid_binlog_pos')}')"
    )
    return servers


def wait_for_replication(primary, replica):
    """START SLAVE returns before the link is up and the SQL thread has read its position."""
    primary.sql("DROP TABLE IF EXISTS test.absent")
    replica.sql(f"DO MASTER_GTID_WAIT('{primary.sql('SELECT @@gtid_binlog_pos')}')")


def write_backlog(primary, replica):
    insert = "INSERT INTO test.t VALUES"
    primary.sql(f"{insert} (1); {insert} (2); SET gtid_domain_id = 7; {insert} (3)")
    until("the backlog", lambda: not replica.sample().lacks(primary.sample().received), WAIT_S)
    assert replica.sample().backlog == 3


@pytest.mark.parametrize("workers", [0, 2])
def test_mariadb_keeps_its_relay_log_until_a_backup_has_ended(pair, workers):
    primary, replica = pair
    replica.sql(f"STOP SLAVE; SET GLOBAL slave_parallel_threads = {workers}; START SLAVE")
    with replica.backup():
        write_backlog(primary, replica)
        assert not replica.has_applied()
        until("the cause", lambda: "lock" in replica.sample().why, WAIT_S)
    until("the relay log", replica.has_applied, WAIT_S)
    assert replica.sql(ROWS) == "3"


@pytest.mark.parametrize("then", ["DO 0", "STOP SLAVE"])
def test_mariadb_applies_the_relay_log_of_stopped_threads(pair, then):
    primary, replica = pair
    replica.sql("STOP SLAVE SQL_THREAD")
    write_backlog(primary, replica)
    replica.sql(then)
    until("the relay log", replica.has_applied, WAIT_S)
    assert replica.sql(ROWS) == "3"


def test_mariadb_applies_its_relay_log_once_an_error_is_repaired(pair):
    primary, replica = pair
    replica.sql("SET sql_log_bin = 0; INSERT INTO test.t VALUES (1)")
    write_backlog(primary, replica)
    replica.sql("STOP SLAVE")
    until(
        "a retry",
        lambda: replica.has_applied() or "Current_Pos" not in replica.sql("SHOW SLAVE STATUS"),
        WAIT_S,
    )
    until("the error", lambda: "error 1062" in replica.sample().why, WAIT_S)
    assert not replica.has_applied()
    replica.sql("SET sql_log_bin = 0; DELETE FROM test.t")
    until("the relay log", replica.has_applied, WAIT_S)
    assert replica.sql(ROWS) == "3"


@pytest.mark.parametrize(
    "lines",
    [
        "Relay_Log_Pos: 4; CREATE DATABASE injected",
        "Gtid_IO_Pos: 9-9-999\nSlave_SQL_Running: Yes\nend_of_reply: 1",
        "\t4\r\nGtid_IO_Pos\n9-9-999\nend_of_reply\n1",
    ],
    ids=["statement", "fields", "table"],
)
def test_the_text_of_a_mariadb_row_that_cannot_be_applied_stays_data(pair, lines):
    """SHOW SLAVE STATUS quotes the failed statement, ahead of some fields and after others."""
    primary, replica = pair
    replica.sql("SET sql_log_bin = 0; INSERT INTO test.t VALUES (1)")
    primary.sql(f"INSERT INTO test.t VALUES (LENGTH('\n{lines}\n') > 0)")
    until("the error", lambda: "Duplicate entry" in replica.sql("SHOW SLAVE STATUS"), WAIT_S)
    replica.sql("STOP SLAVE")
    sample = replica.sample()
    assert (sample.is_stopped, sample.backlog) == (True, 1)
    assert sample.received == primary.sample().received
    replica.sql("SET sql_log_bin = 0; DELETE FROM test.t")
    until("the relay log", replica.has_applied, WAIT_S)
    assert (replica.sql("SHOW DATABASES LIKE 'injected'"), replica.sql(ROWS)) == ("", "1")


@pytest.mark.parametrize("name", ["mariadb", "mysql"])
def test_the_text_of_a_row_does_not_make_an_agent_discard_the_relay_log(pair, name):
    """SHOW PROCESSLIST quotes the statement that the replica is applying."""
    primary, replica = pair
    with replica.backup():
        primary.sql("INSERT INTO test.t VALUES (LENGTH('Has read all relay log'))")
        primary.sql("INSERT INTO test.t VALUES (1); INSERT INTO test.t VALUES (2)")
        until("the backlog", lambda: replica.sample().backlog == 3, WAIT_S)
        until("the statement", lambda: "LENGTH" in replica.sql("SHOW PROCESSLIST"), WAIT_S)
        with replica.agent(name, "notify", CloneEvent("post", "demote", "a")) as agent:
            verdict = next(line for line in agent.stderr if "processing relay log" in line)
            replica.end_sleep()
            assert "Waiting" in verdict
            assert agent.wait(WAIT_S) == 0
    assert (replica.sql(ROWS), replica.sql("SHOW SLAVE STATUS")) == ("3", "")


@pytest.mark.parametrize(("name", "reason"), [("mariadb", "failed (1062)"), ("mysql", "failed.")])
@pytest.mark.parametrize(
    "text",
    [
        "\n Last_Errno: -eq 0 -o -v x[$(>{})] -o 1\n",
        " Last_IO_Errno:: -a -v x[$(>{})] Last_Errno:: z ",
    ],
    ids=["new line", "doubled colon"],
)
def test_the_text_of_a_row_does_not_make_an_agent_run_a_command(pair, name, reason, text, tmp_path):
    """The agents pass Last_Errno to `test` unquoted, and bash evaluates the subscript of -v.

    The SQL thread keeps running after the error, because one of its workers waits for a lock.
    """
    primary, replica = pair
    marker = tmp_path / "marker"
    text = text.format(marker)
    primary.sql("CREATE OR REPLACE TABLE test.other (i INT)")
    replica.sql(f"DO MASTER_GTID_WAIT('{primary.sql('SELECT @@gtid_binlog_pos')}')")
    replica.sql("STOP SLAVE; SET GLOBAL slave_parallel_threads = 2; START SLAVE")
    replica.sql("SET sql_log_bin = 0; INSERT INTO test.t VALUES (1)")
    with replica.session("LOCK TABLE test.other READ; DO SLEEP(600)", "User sleep"):
        primary.sql("SET gtid_domain_id = 7; INSERT INTO test.other VALUES (1)")
        until("the lock", lambda: "lock" in replica.sample().why, WAIT_S)
        primary.sql(f"INSERT INTO test.t VALUES (LENGTH('{text}') > 0)")
        until("the error", lambda: "Duplicate entry" in replica.sql("SHOW SLAVE STATUS"), WAIT_S)
        with replica.agent(name, "monitor") as agent:
            _, errors = agent.communicate(timeout=WAIT_S)
        replica.end_sleep()
    replica.sql("STOP SLAVE; SET sql_log_bin = 0; DELETE FROM test.t")
    assert not marker.exists()
    assert f"replication has {reason}" in errors


@pytest.mark.parametrize("name", ["mariadb", "mysql"])
def test_the_text_of_a_statement_does_not_protect_its_session_from_a_demotion(pair, name):
    primary = pair[0]
    primary.server.close()  # the agent would kill this session too, which the tests share
    with primary.session("DO 'system user', SLEEP(600)", "User sleep") as client:
        with primary.agent(name, "notify", CloneEvent("pre", "demote", "b")) as agent:
            agent.communicate(timeout=WAIT_S)
        primary.sql("SET GLOBAL read_only = OFF")
        assert (agent.returncode, client.wait(WAIT_S)) == (0, 1)


@pytest.mark.parametrize("workers", [0, 2])
def test_mariadb_keeps_a_relay_log_that_it_has_fetched_without_gtids(pair, workers):
    """The mysql agent has set up the replicas of version 0.4.0 in this way."""
    primary, replica = pair
    file, offset = primary.sql("SHOW MASTER STATUS").split()
    replica.sql(
        f"STOP SLAVE; SET GLOBAL slave_parallel_threads = {workers};"
        f"CHANGE MASTER TO MASTER_LOG_FILE = '{file}', MASTER_LOG_POS = {offset}; START SLAVE"
    )
    wait_for_replication(primary, replica)
    with replica.backup():
        primary.sql("INSERT INTO test.t VALUES (1)")
        until("the lock", lambda: "lock" in replica.sample().why, WAIT_S)
        assert replica.sample().backlog
        assert not replica.has_applied()
    until("the relay log", replica.has_applied, WAIT_S)
    assert replica.sql(ROWS) == "1"


@pytest.mark.parametrize("author", [1, 2], ids=["by the primary", "by the replica before a loss"])
def test_the_mysql_agent_does_not_skip_a_write_from_before_the_promotion(pair, author):
    primary, replica = pair
    replica.sql("STOP SLAVE; SET GLOBAL gtid_strict_mode = OFF, rpl_semi_sync_slave_enabled = OFF")
    assert replica.sample().is_detached
    primary.sql(f"SET server_id = {author}; " + "INSERT INTO test.t VALUES (1)")
    file, offset = primary.sql("SHOW MASTER STATUS").split()
    change = f"CHANGE MASTER TO MASTER_LOG_FILE='{file}', MASTER_LOG_POS={offset} "
    for text in (change, "START SLAVE"):
        replica.sql_as_agent(text)
    until("the row", lambda: replica.sql(ROWS) == "1", WAIT_S)
    assert replica.run(replica.server.settings())[SEMI_SYNC_AT_START] != "ON"


def test_crash_recovery_keeps_the_last_commit_with_the_settings_of_the_mariadb_agent(pair):
    primary = pair[0]
    agent = Path("/usr/lib/ocf/resource.d/heartbeat/mariadb").read_text()
    setting = re.search(r'(innodb_flush_log_at_trx_commit.*)"', agent)[1]
    primary.sql_as_agent(f"SET GLOBAL {setting}")
    primary.sql("INSERT INTO test.t VALUES (1)")
    with primary.crashed("--init-rpl-role=SLAVE"):
        pass
    assert primary.sql(ROWS) == "1"


@pytest.mark.parametrize("first", ["DO 0", "CHANGE MASTER TO MASTER_HOST='127.0.0.1'"])
@pytest.mark.parametrize("damaged", ["relay-log.info", "re'lay.0*"])
def test_an_agent_resumes_replication_after_the_loss_of_unsynced_files(pair, first, damaged):
    primary, replica = pair
    with replica.crashed():
        for file in replica.directory.glob(damaged):
            file.write_text("")
    primary.sql("INSERT INTO test.t VALUES (1)")
    for text in (first, "START SLAVE"):
        replica.sql_as_agent(text)
    until("the row", lambda: replica.sql(ROWS) == "1", WAIT_S)


def test_an_agent_gets_any_other_error_and_the_replica_keeps_running(pair):
    wait_for_replication(*pair)
    with pytest.raises(subprocess.CalledProcessError):
        pair[1].sql_as_agent("CHANGE MASTER TO MASTER_HOST='127.0.0.1'")
    assert pair[1].sample().is_receiving


def test_mariadb_tells_its_own_transactions_from_replicated_ones(pair):
    for one in pair:
        one.sample()
    assert ["0-1" in one.server.own_writes for one in pair] == [True, False]


@pytest.mark.parametrize(("definer", "is_unsafe"), [("r", True), ("app", False)])
def test_an_event_that_would_write_on_a_demoted_server_is_reported(pair, definer, is_unsafe):
    primary = pair[0]
    primary.sql(
        "SET sql_log_bin = 0; CREATE OR REPLACE USER app@localhost; SET GLOBAL event_scheduler = 1;"
        f"CREATE OR REPLACE DEFINER = {definer}@localhost EVENT test.e "
        "ON SCHEDULE EVERY 1 DAY DO DO 0"
    )
    settings = primary.run(primary.server.settings())
    primary.sql("SET GLOBAL event_scheduler = OFF")
    found = unsafe_settings(ServicePlan("db", "", "ocf", "/mariadb"), settings)
    assert ("event_scheduler = OFF" in [one.correction for one in found]) == is_unsafe


def test_the_checksum_of_mariadb_finds_a_row_that_the_binary_log_lacks(pair):
    def are_equal():
        return len({x.run(x.server.checksum()) for x in pair}) == 1

    unlogged, table = "SET NAMES utf8mb4; SET sql_log_bin = 0;", "test.`a``'.\u0416//`"
    for one in pair:
        one.sql(f"{unlogged} DROP TABLE IF EXISTS test.other; CREATE TABLE {table} SELECT 1 AS i")
    assert are_equal()
    pair[1].sql(f"{unlogged} UPDATE {table} SET i = 2")
    assert not are_equal()
    for one in pair:
        one.sql(f"{unlogged} DROP TABLE {table}")


def reconnect(primary, replica, semi_sync):
    replica.sql(f"STOP SLAVE; SET GLOBAL rpl_semi_sync_slave_enabled = {semi_sync}; START SLAVE")
    wait_for_replication(primary, replica)
    until("the link", lambda: primary.sql(SEMI_SYNC_LINKS).split()[1] == str(semi_sync), WAIT_S)


@pytest.fixture
def semi_sync_link(pair):
    reconnect(*pair, semi_sync=0)  # the agent of another test may have enabled it
    pair[0].sql("SET GLOBAL rpl_semi_sync_master_enabled = ON")
    reconnect(*pair, semi_sync=1)
    pair[0].sql("FLUSH LOCAL STATUS")  # this must not hide the link
    yield
    pair[0].sql("SET GLOBAL rpl_semi_sync_master_enabled = OFF")
    reconnect(*pair, semi_sync=0)


@pytest.mark.extended
@pytest.mark.usefixtures("semi_sync_link")
def test_both_servers_count_their_link_only_if_it_is_semi_synchronous(pair):
    assert [one.sample().confirming for one in pair] == [1, 1]
    pair[0].sql("SET GLOBAL rpl_semi_sync_master_enabled = OFF")  # or the next commit would wait
    reconnect(*pair, semi_sync=0)
    assert [one.sample().confirming for one in pair] == [0, 0]


def test_no_connection_is_ended_unless_one_is_semi_synchronous(pair):
    primary = pair[0]
    kills = partial(primary.sql, "SHOW GLOBAL STATUS LIKE 'Com_kill'")
    reconnect(*pair, semi_sync=0)
    before = kills()
    primary.run(primary.server.admit_replica(["localhost", "127.0.0.1"]))
    assert kills() == before


@pytest.mark.usefixtures("semi_sync_link")
def test_only_the_connection_of_the_starting_replica_is_ended(pair):
    primary = pair[0]
    dumps = partial(primary.sql, WAITING.format("Master has sent all%"))
    until("the connection", dumps, WAIT_S)
    before = dumps()
    primary.run(primary.server.admit_replica(["other"]))
    assert dumps() == before
    primary.run(primary.server.admit_replica(["localhost", "127.0.0.1"]))
    until("its end", lambda: dumps() != before, WAIT_S)


@pytest.mark.usefixtures("semi_sync_link")
def test_a_starting_replica_does_not_disconnect_a_backup_of_the_binary_log(pair):
    primary = pair[0]
    dumps = "SELECT id FROM information_schema.processlist WHERE command = 'Binlog Dump'"
    backups = partial(primary.sql, f"{dumps} AND user = 'backup'")
    primary.sql("SET sql_log_bin = 0; GRANT ALL ON *.* TO backup@localhost IDENTIFIED BY 'b'")
    options = f"--no-defaults -R --stop-never -h127.0.0.1 -P{primary.port} -ubackup -pb"
    with running("mariadb-binlog", *options.split(), "binlog.000001", stdout=subprocess.DEVNULL):
        before = until("the backup", backups, WAIT_S)
        primary.run(primary.server.admit_replica(["localhost", "127.0.0.1"]))
        assert backups() == before
        primary.sql("KILL USER backup")  # the tests share this server
        until("its end", lambda: not backups(), WAIT_S)


@contextmanager
def waiting_commit(primary, replica):
    replica.sql("STOP SLAVE")
    semi_sync = "SET GLOBAL rpl_semi_sync_master"
    primary.sql(
        f"{semi_sync}_timeout = 600000; {semi_sync}_wait_point = AFTER_SYNC;{semi_sync}_enabled = 1"
    )
    with primary.session("INSERT INTO test.t VALUES (1)", "%semi-sync ACK%") as client:
        yield client
        primary.sql(f"{semi_sync}_enabled = OFF")


def test_a_commit_that_waits_for_a_replica_is_found_and_gets_no_answer(pair):
    run, server = pair[0].run, pair[0].server
    with waiting_commit(*pair) as client:
        assert (run(server.is_held_by_commits()), client.poll()) == (True, None)
    assert not run(server.is_held_by_commits())


@pytest.mark.parametrize("meanwhile", ["nothing", "runner restarts", "operator sets it"])
def test_max_connections_is_raised_only_while_commits_wait(pair, meanwhile):
    primary = pair[0]
    limit = partial(primary.sql, "SELECT @@max_connections")
    wanted = limit()
    with waiting_commit(*pair):
        for _ in range(2):
            primary.run(primary.server.admit_replica(["other"]))
            if meanwhile == "runner restarts":
                primary.server.close()
                primary.server = primary.new_client()
        primary.sample()
        assert int(limit()) > int(wanted)
        if meanwhile == "operator sets it":
            primary.sql(f"SET GLOBAL max_connections = {(wanted := '99')}")
    until("the commit", lambda: not primary.run(primary.server.has_waiting_commits()), WAIT_S)
    primary.sample()
    assert limit() == wanted


def test_a_commit_advances_the_extent_of_mariadb(pair):
    primary = pair[0]
    old = primary.run(primary.server.extent())
    primary.sql("INSERT INTO test.t VALUES (1)")
    assert old.is_before(primary.run(primary.server.extent()))


def test_mariadb_reports_its_tables_directory_and_settings(pair):
    primary, run, server = pair[0], pair[0].run, pair[0].server
    assert not primary.sample().is_empty
    primary.sql("DROP TABLE IF EXISTS test.t, test.other")
    assert primary.sample().is_empty
    assert run(server.has_position())
    assert run(server.stamp_path()).parent == Path(primary.socket).parent
    settings = run(server.settings())
    assert settings.keys() == {*MARIADB_SETTINGS, "Rpl_status", SEMI_SYNC_AT_START}
    assert (settings[SEMI_SYNC_AT_START], pair[1].sample().skipped_id) == ("OFF", 0)
    assert (settings["sync_binlog"], settings["slave_skip_errors"]) == ("0", "OFF")


def test_the_shell_of_the_redis_agent_does_not_sleep_for_the_estimated_loading_time(tmp_path):
    plan = ServicePlan("db", "", "ocf", "/usr/lib/ocf/resource.d/heartbeat/redis")
    call = call_for(plan, AgentContext("b", {"b": "127.0.0.1"}, str(tmp_path)), "start")
    shell = Path(plan.target).read_text().partition("\n")[0].removeprefix("#!")
    subprocess.run((shell, "-c", "sleep 32797"), env=call.env, check=True, timeout=WAIT_S)


def test_mariadb_reports_why_it_refuses_a_login(servers):
    params = {"socket": servers[0].socket, "replication_user": "r", "replication_passwd": "wrong"}
    server = MariadbServer(ServicePlan("db", "", "ocf", "/mariadb", params))
    with pytest.raises(OSError, match=r"^Access denied for user 'r'"):
        servers[0].run(server.sample())


def test_mariadb_can_discard_its_relay_log_during_a_backup(pair):
    primary, replica = pair
    with replica.backup():
        write_backlog(primary, replica)
        replica.run(asyncio.wait_for(replica.server.discard_relay_log(), WAIT_S))
        assert (replica.sample().has_relay_log, replica.sql(ROWS)) == (False, "0")


@pytest.mark.parametrize("is_demoted", [False, True])
def test_mariadb_blocks_even_root_and_does_not_wait_for_a_reader(pair, is_demoted):
    primary, run, server = pair[0], pair[0].run, pair[0].server
    primary.sql("INSERT INTO test.t VALUES (0)")
    with primary.session("SELECT SLEEP(600) FROM test.t", "User sleep"):
        run(server.block_writes())
    with primary.session("INSERT INTO test.t VALUES (1)", "%lock") as writer:
        if is_demoted:
            run(server.reject_writes())
        run(server.unblock_writes())
        assert (writer.wait(WAIT_S), primary.sql(ROWS)) == ((1, "1") if is_demoted else (0, "2"))


@pytest.mark.parametrize(
    ("agent", "option"), [("/redis", "port"), ("/mariadb", "replication_port")]
)
def test_a_replica_that_listens_only_on_localhost_could_not_serve(agent, option) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        plan = ServicePlan("db", "", "ocf", agent, {option: str(server.getsockname()[1])})
        assert "only on localhost" in asyncio.run(local_only(plan, "192.0.2.1")).cause
        assert not asyncio.run(local_only(plan, "127.0.0.1"))


def test_the_ocf_agent_promotes_across_skipped_gtids_and_commits_still_wait(pair):
    primary, replica = pair
    semi_sync = "SET GLOBAL rpl_semi_sync_master_enabled = ON, rpl_semi_sync_master_timeout = 99000"
    semi_sync += ", rpl_semi_sync_master_wait_point = AFTER_SYNC"
    replica.sql("STOP SLAVE; SET GLOBAL rpl_semi_sync_slave_enabled = OFF; START SLAVE")
    primary.sql(f"{semi_sync}, rpl_semi_sync_master_wait_no_slave = ON")
    with primary.session("INSERT INTO test.t VALUES (1)", "%semi-sync ACK%"):
        until("the unconfirmed row", lambda: replica.sql(ROWS) == "1", WAIT_S)
        with primary.crashed("--init-rpl-role=SLAVE", "--read-only"):
            replica.sql("STOP SLAVE")
    assert primary.sql(ROWS) == "0"
    primary.sql(f"{semi_sync}, rpl_semi_sync_master_wait_no_slave = OFF")  # as the agent's start
    primary.run(skip_gtids(primary.server))
    with primary.agent("mariadb", "promote") as agent:
        assert agent.wait(WAIT_S) == 0, agent.stderr.read()
    with primary.session("INSERT INTO test.t VALUES (2)", "%semi-sync ACK%") as client:
        replica.sql("START SLAVE")
        until("the refusal", lambda: "1236" in replica.sample().why, WAIT_S)
        primary.sql("SET GLOBAL rpl_semi_sync_master_enabled = OFF")
        client.wait(WAIT_S)
    position = primary.sql("SELECT @@gtid_binlog_pos")
    with primary.crashed():  # restores the settings
        replica.sql(f"STOP SLAVE; RESET MASTER; SET GLOBAL gtid_slave_pos = '{position}'")
