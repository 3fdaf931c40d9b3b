"""`quorumdog postgresql copy-config` on real servers, without a daemon."""

from functools import partial

import pytest

from harness.postgresql import Instance
from tests.system.postgresql import test_clone
from tests.system.postgresql.test_clone import STREAMING, clone, replication_role
from tests.system.postgresql.test_rejoin import put
from watchdog.resources.postgresql.rules import node_specific, settings

servers = test_clone.servers
copy_config = partial(clone, command="copy-config")


def configuration(servers):
    found = {file.name: file.read_text() for file in servers.data("b").rglob("*.conf")}
    return found | {settings.AUTO_CONF: settings.read(found[settings.AUTO_CONF])}


@pytest.mark.postgresql_short
def test_a_standby_gets_the_changes_of_the_primary_and_keeps_what_is_its_own(servers):
    primary, standby = (Instance(servers.data(name)) for name in "ab")
    clone(servers, "-c", "work_mem=3MB", **replication_role(servers))
    standby.configure("host all report 10.9.0.7/32 md5  # node-specific\n", "pg_hba.conf")
    servers.ask("b", "alter system set lock_timeout = '1h'")
    put(primary.data / "conf.d/more.conf", "max_connections = 30\napp.token = 'hush'\n")
    primary.configure("include_dir 'conf.d'\n")
    primary.configure("host all app 10.9.0.0/24 md5\n", "pg_hba.conf")
    primary.configure("app.user = 'x'\n", settings.AUTO_CONF)
    for one in ("work_mem = '9MB'", "search_path = 'A, b', c", "synchronous_standby_names = b"):
        servers.ask("a", f"alter system set {one}")
    before = configuration(servers)
    output = copy_config(servers, answer="n\n", code=1)
    assert "+host all app" in output
    assert "hush" not in output
    assert configuration(servers) == before

    assert "to apply max_connections, run" in copy_config(servers, "--yes")
    expected = {"work_mem": "3MB", "search_path": '"A, b", c', "lock_timeout": "0", "app.user": "x"}
    expected |= {"synchronous_standby_names": "", "cluster_name": "b"}
    assert {name: servers.ask("b", f'show "{name}"') for name in expected} == expected
    rules = "select user_name from pg_hba_file_rules where address ~ '^10'"
    assert servers.ask("b", rules).split() == ["{report}", "{app}"]
    (saved,) = servers.folder.glob("b/pg.quorumdog/configuration-*/pg_hba.conf")
    assert saved.read_text() == before["pg_hba.conf"]
    assert "nothing to change" in copy_config(servers)
    servers.wait("a", STREAMING, "b")

    auto = standby.data / settings.AUTO_CONF
    as_in_0_4_0 = {node_specific.RECORD: None, "temp_buffers": "2MB"}
    auto.write_text(settings.changed(auto.read_text(), as_in_0_4_0))
    for limit in ("2h", "3h"):
        servers.ask("a", f"alter system set lock_timeout = '{limit}'")
        assert "may have set it here: temp_buffers;" in copy_config(servers, "--yes")
        assert servers.ask("b", "show lock_timeout") == limit
        assert servers.ask("b", "show temp_buffers") == "2MB"


def test_a_configuration_that_would_not_work_leaves_the_standby_as_it_was(servers):
    assert "is a primary" in copy_config(servers, "--yes", name="a", code=1)
    servers.copy()
    servers.ask("a", "alter system set work_mem = '9MB'")
    before = configuration(servers)
    for name, line, error in (
        ("postgresql.conf", "wrok_mem = 1MB", "wrok_mem"),
        ("pg_hba.conf", "host all all 10.9.0.0/24 scram", "pg_hba.conf is invalid"),
        ("pg_hba.conf", "local all all reject", "would lock out postgres"),
    ):
        file = servers.data("a") / name
        text = file.read_text()
        file.write_text(f"{line}\n{text}")
        assert error in copy_config(servers, "--yes", code=1)
        file.write_text(text)
        assert configuration(servers) == before
    servers.wait("b", "show work_mem", "4MB")
