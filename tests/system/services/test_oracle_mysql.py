"""The real agent `mysql` with Oracle's MySQL. `make servers` provides the versions."""

import asyncio
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from harness.deadlines import until
from tests.system.services.test_replicated_servers import WAIT_S, free_port, running
from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.agents.agent_files import provide_tools
from watchdog.resources.agents.calls import AgentContext, CloneEvent, call_for
from watchdog.resources.services.mariadb import MariadbServer
from watchdog.resources.services.rules.durability import describe, unsafe_settings

SMALL = (
    "mysqld --no-defaults --user=root --innodb-redo-log-capacity=8M --innodb-buffer-pool-size=16M"
    " --performance-schema=OFF --mysqlx=OFF --bind-address=127.0.0.1 --replica-parallel-workers=0"
)
AGENT = "/usr/lib/ocf/resource.d/heartbeat/mysql"
STATES = "SELECT state FROM information_schema.processlist"
CONFIGURATION = """
[cluster]
name = "test"
[nodes]
a = { address = "127.0.0.1" }
b = { address = "127.0.0.2" }
c = { address = "127.0.0.3" }
[service.db]
agent = "ocf:heartbeat:mysql"
"""


class Mysql:
    def __init__(self, directory, stack):
        self.port, self._directory, path = free_port(), directory, directory / "socket"
        own = f"--datadir={directory} --socket={path} --port={self.port} --pid-file={directory}/pid"
        stack.enter_context(running(*f"{SMALL} {own} --server-id={directory.name}".split()))
        self.client = "mysql", "--no-defaults", f"--socket={path}", "-Ne"
        until(
            "the server", lambda: path.exists() and not subprocess.call((*self.client, "")), WAIT_S
        )
        params = {"socket": str(path), "config": __file__, "datadir": str(directory)}
        params |= {"pid": f"{directory}/pid", "replication_user": "root"}
        self.plan = ServicePlan(
            "db", "", "ocf", AGENT, params, where="promoted", notify_timeout_ms=1
        )

    def sql(self, text):
        return subprocess.check_output((*self.client, text), text=True, timeout=WAIT_S).strip()

    def wait_for(self, state):
        until(state, lambda: state in self.sql(STATES), WAIT_S)

    def replicate_from(self, port):
        source = f"MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, MASTER_USER = 'root'"
        source += ", MASTER_LOG_FILE = 'binlog.000001', MASTER_LOG_POS = 4"
        self.sql(f"SET GLOBAL read_only = ON; STOP SLAVE; CHANGE MASTER TO {source}; START SLAVE")

    def post_demote(self, home):
        provide_tools(home)
        context = AgentContext("b", {"a": "127.0.0.1", "b": "127.0.0.1"}, str(home))
        event = CloneEvent("post", "demote", "a")
        call = call_for(self.plan, context, "notify", MonitorPlan(10, 1000, 1000), event)
        env = {**call.env, "HA_RSCTMP": str(home)}
        return running(
            "timeout", str(WAIT_S), *call.argv, env=env, stderr=subprocess.PIPE, text=True
        )


@pytest.fixture(scope="module")
def servers():
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        subprocess.check_call(f"{SMALL} --initialize-insecure --datadir={home}/1".split())
        shutil.copytree(home / "1", home / "2", ignore=shutil.ignore_patterns("auto.cnf"))
        yield [Mysql(home / name, stack) for name in "12"]


@pytest.mark.mysql("8.0")
def test_a_replica_whose_primary_is_gone_stops_replicating(servers, tmp_path):
    _, replica = servers
    replica.replicate_from(free_port())
    replica.wait_for("Connecting to source")
    with replica.post_demote(tmp_path) as agent:
        assert agent.wait() == 0
    assert not replica.sql("SHOW SLAVE STATUS")


@pytest.mark.mysql("8.0")
def test_a_replica_stops_replicating_only_when_it_has_applied_its_relay_log(servers, tmp_path):
    primary, replica = servers
    primary.sql("CREATE DATABASE test; CREATE TABLE test.t (i INT PRIMARY KEY)")
    replica.replicate_from(primary.port)
    until("the table", lambda: replica.sql("SHOW DATABASES LIKE 'test'"), WAIT_S)
    until("the table", lambda: replica.sql("SHOW TABLES FROM test"), WAIT_S)
    with running(*replica.client, "LOCK TABLES test.t READ; DO SLEEP(600)") as backup:
        replica.wait_for("User sleep")
        primary.sql("INSERT INTO test.t VALUES (1)")
        replica.wait_for("metadata lock")
        with replica.post_demote(tmp_path) as agent:
            verdict = next(line for line in agent.stderr if "processing relay log" in line)
            backup.kill()
            assert agent.wait() == 0
    assert (replica.sql("SELECT i FROM test.t"), replica.sql("SHOW SLAVE STATUS")) == ("1", "")
    assert "Waiting" in verdict


@pytest.mark.mysql
def test_exactly_the_versions_that_reject_the_statements_of_the_agent_are_reported(
    servers, tmp_path
):
    server, _ = servers

    async def settings():
        with closing(MariadbServer(server.plan)) as client:
            assert not await client.has_position()
            found = await client.settings()
        await asyncio.sleep(0.5)  # the loop reaps the client
        return found

    is_rejected = bool(subprocess.call((*server.client, "SHOW SLAVE STATUS")))
    assert is_rejected == (os.environ["SERVER"] != "mysql-8.0")
    alarm, _ = describe(unsafe_settings(server.plan, asyncio.run(settings())))
    assert ("cannot replicate" in alarm) == is_rejected

    (tmp_path / "quorumdog.conf").write_text(CONFIGURATION)
    program = Path(sys.executable).with_name("quorumdog")
    subprocess.check_call((program, "key", "gen", tmp_path / "key"))
    check = program, "check", "--config", tmp_path / "quorumdog.conf", "--node", "a"
    check += "--set", f"cluster.authkey_file={tmp_path}/key"
    done = subprocess.run(check, capture_output=True, text=True, check=False)
    assert ("cannot replicate" in done.stdout + done.stderr) == is_rejected, done
