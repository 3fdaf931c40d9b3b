"""Refused logins to a real server, which speaks German if it has translations."""

import asyncio
from contextlib import ExitStack

import pytest

from harness.postgresql import Instance, postgresql, run_as_owner
from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.remote_login import RemoteLogin
from watchdog.resources.postgresql.rules import login_failure
from watchdog.resources.postgresql.rules.streaming import LocalReplication
from watchdog.resources.postgresql.session import PgSession
from watchdog.resources.postgresql.tasks import logins

RULES = "local all all trust\nhost all,replication repl,plain,limited 127.0.0.0/8 md5\n"
ROLES = """
CREATE USER repl REPLICATION PASSWORD 'right'; CREATE USER plain PASSWORD 'right';
CREATE USER limited CONNECTION LIMIT 0 PASSWORD 'right'
"""


def restart_in_german(data):
    arguments = "-D", str(data), "-l", str(data / "log"), "restart"
    run_as_owner("env", "LANGUAGE=de", postgresql("pg_ctl"), *arguments)
    return postmaster.find(data)


@pytest.mark.postgresql_short  # the names of the server's functions can change with its version
def test_a_refusal_is_explained_by_its_sqlstate(make_servers, monkeypatch):
    servers = make_servers("lc_messages = 'C.UTF-8'")
    servers.ask("a", ROLES)
    instance = Instance(servers.data("a"))
    (instance.data / "pg_hba.conf").write_text(RULES)
    instance.configure("superuser_reserved_connections = 18\n")
    server = restart_in_german(instance.data)

    async def failure(user, kind, password="right"):
        at = {"host": servers.address("a"), "port": str(servers.port)}
        login = RemoteLogin(at | {"user": user, "password": password})
        with pytest.raises(logins.LoginError) as caught:
            await logins.query_peer(server, login, getattr(login, kind), "SHOW port")
        return await logins.diagnose(server, caught.value)

    def advice(user, password="right"):
        found = asyncio.run(failure(user, "replication", password))
        local = LocalReplication("b", {"primary_conninfo": ""})
        return login_failure.replication_problem(local, "a", found, is_primary=True).remedy

    async def rewind_problem(user, sessions):
        with ExitStack() as stack:
            for _ in range(sessions):
                stack.callback((await PgSession.log_in(server, "postgres")).close)
            return login_failure.rewind_problem("a", user, await failure(user, "database"))

    monkeypatch.setattr("sys.executable", "/link/that/the/keeper/cannot/follow")
    assert "password" in advice("repl", "wrong")
    assert "pg_hba.conf" in advice("stranger")
    assert "REPLICATION" in advice("plain")
    assert "server log" in asyncio.run(rewind_problem("limited", 0)).remedy
    assert asyncio.run(rewind_problem("repl", 2)) is None
    instance.configure("hot_standby = off\n")
    instance.configure("", "standby.signal")
    server = restart_in_german(instance.data)
    assert advice("repl") == "see the server log on a"
    assert asyncio.run(rewind_problem("repl", 0)) is None
