"""The keeper's session on a real server whose defaults would break it."""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from harness.postgresql import postgresql
from tests.system.postgresql.servers import PATIENCE_S, Servers
from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.rules.cloning import CREATE_EXPORT, EXPORT_GRANTS, EXPORT_METHOD
from watchdog.resources.postgresql.session import PgRefusedError, PgSession

LOGGING = "log_statement = 'all'\nlog_min_duration_statement = 0\ndebug_print_parse = on"


@pytest.fixture(scope="module")
def servers() -> Iterator[Servers]:
    """A primary `a` and its standby `b`."""
    with TemporaryDirectory(prefix="quorumdog-test-") as directory:
        made = Servers(Path(directory), LOGGING)
        try:
            made.copy()
            yield made
        finally:
            made.end()


def query(data: Path, sql: str, user: str = "postgres", idle_s: float = 0) -> str | None:
    """Return the first value, from a new session of the keeper."""

    async def run() -> str | None:
        server = postmaster.find(data)
        assert server is not None
        session = await PgSession.log_in(server, user)
        try:
            await asyncio.sleep(idle_s)
            return next(iter(await session.ask(sql)), None)
        finally:
            session.close()

    return asyncio.run(asyncio.wait_for(run(), PATIENCE_S))


def test_a_function_in_public_does_not_shadow_the_catalog(servers: Servers) -> None:
    """Otherwise its author could run code as the superuser."""
    function = "public.concat(text, text) returns text language sql as $$select 'shadowed'$$"
    servers.ask("a", f"create function {function}")
    assert servers.ask("a", "select concat('a', 'b')") == "shadowed"
    assert query(servers.data("a"), "select concat('a', 'b')") == "ab"


def test_the_configuration_is_not_read_through_a_schema_of_an_ordinary_role(
    servers: Servers,
) -> None:
    """Its owner could swap the function after this check, and so configure the new standby."""
    grants = (f"grant {one} to cloner" for one in EXPORT_GRANTS)
    servers.ask("a", ";".join(["create role cloner login", *CREATE_EXPORT, *grants]))
    assert query(servers.data("a"), EXPORT_METHOD, "cloner") == "function"
    servers.ask("a", "create role app; alter schema quorumdog owner to app")
    assert query(servers.data("a"), EXPORT_METHOD, "cloner") is None


def test_the_defaults_of_the_role_do_not_reach_the_session(servers: Servers) -> None:
    """Each of them alone would fail a query or change its result."""
    defaults = {
        "role": "pg_monitor",
        "default_transaction_isolation": "serializable",
        "default_transaction_read_only": "on",
        "client_encoding": "LATIN1",
        "standard_conforming_strings": "off",
        "statement_timeout": "1",
        "idle_session_timeout": "1",
        "transaction_timeout": "1",
    }
    known = {"role", *servers.ask("a", "select name from pg_settings").split()}
    changes = (f"alter role odd set {k} = '{v}'" for k, v in defaults.items() if k in known)
    servers.ask("a", ";".join(["create role odd login superuser", *changes]))
    servers.wait("b", "select count(*) from pg_roles where rolname = 'odd'", "1")
    sql = r"select current_user || octet_length('é\n')::text from pg_sleep(0.05)"
    assert query(servers.data("b"), sql, "odd", idle_s=0.05) == "odd4"
    assert query(servers.data("a"), "show transaction_read_only", "odd") == "off"


def test_no_statement_reaches_the_server_log(servers: Servers) -> None:
    """Not even one that fails: it may contain the replication password."""
    query(servers.data("a"), "alter system set primary_conninfo = 'password=hunter2'")
    with pytest.raises(PgRefusedError):
        query(servers.data("a"), "alter system set no_such_setting = 'password=hunter2'")
    log = (servers.folder / "a" / "log").read_text(encoding="utf-8")
    assert "no_such_setting" in log
    assert "hunter2" not in log


def test_a_role_that_may_not_change_logging_still_logs_in(servers: Servers) -> None:
    """With `failover = "off"` the keeper needs no superuser."""
    servers.ask("a", "create role plain login")
    assert query(servers.data("a"), "show search_path", "plain") == "pg_catalog,pg_temp"


def test_a_socket_in_another_mount_namespace_is_reached(servers: Servers) -> None:
    """Under PrivateTmp= the keeper and the server each see their own /tmp."""
    hidden, data = servers.folder / "private", servers.data("b")
    hidden.mkdir()
    servers.stop("b")
    script = (
        f"mount -t tmpfs none {hidden} && setpriv --reuid=postgres --regid=postgres --init-groups "
        f"{postgresql('pg_ctl')} -D {data} -w -s -l {data.parent}/log -o '-k {hidden}' start"
    )
    subprocess.run(["unshare", "-m", "sh", "-c", script], check=True, timeout=PATIENCE_S, cwd="/")
    try:
        assert not any(hidden.iterdir())
        assert query(data, "select inet_server_addr() is null") == "t"
    finally:
        servers.stop("b")
        servers.start("b")


def test_an_abstract_socket_is_reached(servers: Servers) -> None:
    """PostgreSQL 13 has none, and takes the name as a directory below the data directory."""
    name, data = f"@quorumdog-test-{os.getpid()}", servers.data("b")
    (data / name).mkdir()
    (data / name).chmod(0o777)
    servers.stop("b")
    servers.run("pg_ctl", "-D", str(data), "-l", f"{data.parent}/log", "-o", f"-k {name}", "start")
    try:
        assert query(data, "select inet_server_addr() is null") == "t"
    finally:
        servers.stop("b")
        servers.start("b")
