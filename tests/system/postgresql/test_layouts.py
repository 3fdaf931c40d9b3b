"""Real servers with links, unrelated files or a trigger file that an operator has left."""

import shutil

import pytest

from harness.postgresql import make_directory
from tests.system.postgresql import test_clone, test_volumes
from tests.system.postgresql.test_admin import ROWS, diverged
from tests.system.postgresql.test_clone import STREAMING, clone
from tests.system.postgresql.test_rejoin import put
from tests.system.versions import major_version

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
