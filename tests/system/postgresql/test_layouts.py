"""Real servers with links, unrelated files or a trigger file that an operator has left."""

import asyncio
import shutil
from contextlib import closing

import pytest

from harness.postgresql import Instance, make_directory
from tests.system.postgresql import test_clone, test_volumes
from tests.system.postgresql.test_admin import ROWS, diverged
from tests.system.postgresql.test_clone import STREAMING, clone
from tests.system.postgresql.test_rejoin import put
from tests.system.versions import major_version
from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.admin import installation
from watchdog.resources.postgresql.admin.clone import node_file_names
from watchdog.resources.postgresql.admin.commands import owner_of
from watchdog.resources.postgresql.monitor import ServerMonitor
from watchdog.resources.postgresql.rules.server import ServerRole
from watchdog.resources.postgresql.tasks.replication_stats import ServerSampler

servers = test_clone.servers
volume = test_volumes.volume


def move_and_link(path, target):
    path.symlink_to(path.rename(target))


def test_a_copy_that_lacks_a_linked_database_is_refused(servers):
    move_and_link(servers.data("a") / "base/1", servers.folder / "a/large")
    assert "base/1 on the primary is a link" in clone(servers, "--yes", code=1)
    assert not (servers.data("b") / "base").exists()


def test_a_linked_table_is_noticed_although_later_output_displaces_the_warning(servers, volume):
    """Only the end of the output is kept, and a day of progress reports fills that."""
    table = servers.data("a") / servers.ask("a", "select pg_relation_filepath('rows')")
    shutil.move(table, servers.folder / "a/large")
    shutil.chown(servers.folder / "a/large", "postgres")
    table.symlink_to(servers.folder / "a/large")
    short = "from watchdog.resources.postgresql.admin import commands as c\n"
    short += "c.RunningProgram.errors = property(lambda self: c._tail(self._err)[-400:])"
    output = clone(servers, "--yes", "--max-rate=1500k", prelude=short, code=1)
    assert f"{table.name} on the primary is a link" in output


def test_a_warning_about_a_partly_extended_table_refuses_no_copy(make_servers):
    servers = make_servers("", "-k")
    servers.ask("a", "create table growing ()")
    file = servers.data("a") / servers.ask("a", "select pg_relation_filepath('growing')")
    file.write_bytes(bytes(4096))
    clone(servers, "--yes")
    assert servers.ask("b", "select count(*) from growing") == "0"


def test_a_rejoin_deletes_no_unrelated_files(servers, volume):
    servers.start("b")
    servers.ask("b", "select pg_promote(); checkpoint")
    servers.ask("a", "insert into rows values (-1)")
    unrelated = servers.folder / "a/space/PG_12_201909212/1", servers.data("a") / "backups/dump"
    for file in unrelated:
        put(file, "only here")
        assert f"would delete {file.parent}" in servers.work("rejoin", "a", "b", "rewind")
    assert servers.work("rejoin", "a", "b") == ""
    servers.wait("a", test_volumes.COUNT, "1000")
    assert all(file.exists() for file in unrelated)


def test_a_directory_belongs_to_the_node_if_a_setting_names_it(servers):
    data = servers.data("a")
    instance = installation.find(data, owner_of(data), installation.LastStart([], {}))
    before = node_file_names(instance)
    for name in ("journal", "extension"):
        make_directory(data / name)
    Instance(data).configure("log_directory = 'journal/new'\nssl_key_file = 'global/key'\n")
    assert node_file_names(instance) - before == {"journal"}


def test_a_wal_directory_elsewhere_in_the_data_directory_survives_a_rejoin(servers):
    data = servers.data("a")
    servers.ask("a", "alter system set wal_log_hints = on")
    servers.stop("a")
    make_directory(data / "volume")
    move_and_link(data / "pg_wal", data / "volume/wal")
    servers.start("a")
    diverged(servers)
    shutil.rmtree(servers.data("b") / "volume/wal")
    assert servers.work("rejoin", "a", "b") == ""
    servers.wait("a", ROWS, "1 3")
    assert (data / "pg_wal").samefile(data / "volume/wal")


@pytest.mark.parametrize("starter", ["daemon", "clone"])
def test_a_stale_trigger_file_promotes_no_standby(servers, starter):
    trigger = servers.folder / "b/trigger"
    if major_version() < 16:
        servers.ask("a", f"alter system set promote_trigger_file = '{trigger}'")
    servers.copy()
    servers.stop("b")
    put(trigger, "")
    if starter == "clone":
        clone(servers, "--yes")
    else:
        assert servers.work("start", "b", "a") == ""
    assert servers.ask("b", "select current_setting('promote_trigger_file', true)") == ""
    servers.wait("a", STREAMING, "b")


@pytest.mark.parametrize("is_option", [False, True])
def test_adoption_disables_the_trigger_file_of_a_running_standby(servers, is_option):
    trigger, standby = servers.folder / "b/trigger", Instance(servers.data("b"))
    setting = f"promote_trigger_file='{trigger}'" if major_version() < 16 else "jit=off"
    servers.copy()
    servers.stop("b")
    standby.configure("" if is_option else setting)
    standby.start(*(("-o", f"--{setting}") if is_option else ()))
    before = postmaster.find(standby.data)
    assert servers.work("adopt", "b") == ""
    shown = "select current_setting('promote_trigger_file', true), pg_is_in_recovery()"
    assert servers.ask("b", shown) == "|t"
    assert is_option or postmaster.find(standby.data) == before
    servers.stop("b")
    put(trigger, "")
    assert servers.work("start", "b", "a") == ""
    assert servers.ask("b", shown) == "|t"


@pytest.mark.parametrize("how", ["rewind", "clone"])
def test_files_that_a_rebuild_replaces_and_that_are_not_postgresqls_are_kept(make_servers, how):
    servers = make_servers("", "-k")
    diverged(servers)
    for name in "ab":
        put(servers.data(name) / "backups/dump", name)
        put(servers.data(name) / "backups/same", "both")
    for name in ("pg_wal/notes", "pg_wal/old/2026", "base/export.sql"):
        put(servers.data("a") / name, "a")
    if how == "clone":
        clone(servers, "--yes", "--accept-loss", name="a")
    else:
        assert servers.work("rejoin", "a", "b", how) == ""
    servers.wait("a", ROWS, "1 3")
    assert test_volumes.kept(servers, "a") == dict.fromkeys(
        ("dump", "notes", "2026", "export.sql"), b"a"
    )


def test_a_standby_without_a_linked_database_is_neither_promoted_nor_copied_from(servers):
    async def poll():
        with closing(ServerMonitor(str(servers.data("b")), "postgres")) as monitor:
            return await monitor.poll()

    database = servers.data("a") / "base/1"
    move_and_link(database, servers.folder / "a/large")
    servers.copy()
    make_directory(servers.data("b") / "base/1")  # as replay does
    found = asyncio.run(poll())
    assert found.role is ServerRole.STARTING
    assert "template1" in found.why
    servers.ask("b", "select pg_promote(); checkpoint")
    servers.ask("a", "create table later ()")
    assert "lacks the database" in servers.work("rejoin", "a", "b")
    assert (database / "PG_VERSION").exists()


@pytest.mark.parametrize("is_recreated", [False, True])
def test_no_clone_is_advised_or_made_where_a_running_server_was_renamed(servers, is_recreated):
    data = servers.data("a")
    moved = data.rename(data.with_name("moved"))
    try:
        if is_recreated:
            make_directory(data)
        sampler = ServerSampler(data, "postgres")
        asyncio.run(sampler.sample(0))
        assert f"still runs, in {moved}" in sampler.failure.cause
        assert "clone" not in sampler.failure.remedy
        assert "rename that back" in clone(servers, "--yes", name="a", code=1)
    finally:
        moved.rename(data)
