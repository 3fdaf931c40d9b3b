"""`init --postgresql` finds the local server, and writes what the later commands need."""

import sys
import tomllib
from types import SimpleNamespace

import pytest

from tests.unit.watchdog.cli.runs import run
from tests.unit.watchdog.cli.setup.test_init import init
from watchdog.cli.setup import init_postgresql


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setattr(init_postgresql, "ROOT", tmp_path)
    return tmp_path


def database(data, version="15", settings=""):
    data.mkdir(parents=True)
    (data / "PG_VERSION").write_text(f"{version}\n")
    (data / "postgresql.auto.conf").write_text(settings)
    return str(data)


def debian(root, name="main", **options):
    data = database(root / "srv" / name, **options)
    (root / "etc/postgresql/15" / name).mkdir(parents=True)
    (root / "etc/postgresql/15" / name / "postgresql.conf").write_text(f"data_directory = '{data}'")
    return data


def written(root):
    return tomllib.loads((root / "new/quorumdog.conf").read_text())


def test_the_servers_get_the_password_and_the_witness_does_not_need_it(root):
    data = debian(root, settings="port = 5433")
    code, output = init(root / "new", "--postgresql", "--witness", "c")
    secret = root / "new/replication-password"
    assert code == 0
    table = {"data": data, "password_file": str(secret), "first_primary": "a"}
    assert written(root)["postgresql"] == table
    assert (written(root)["cluster"]["timing"], written(root).get("timing")) == ("relaxed", None)
    assert secret.stat().st_mode & 0o777 == 0o600
    assert secret.read_text().strip() not in output
    assert [str(secret) in x for x in output.splitlines() if "scp" in x] == [True, True, False]
    assert "notice:" not in output
    assert "port 5433 (TCP" in output
    assert "on b:\n  quorumdog postgresql clone" in output
    secret.unlink()
    assert run("check", "--config", str(root / "new/quorumdog.conf"), "--node", "c").exit_code == 0


@pytest.mark.parametrize("place", ["var/lib/pgsql/16/data", "var/lib/pgsql/data"])
def test_the_empty_directory_of_an_rpm_is_used_unless_a_database_exists(root, place):
    (root / place).mkdir(parents=True)
    assert "prepare --initdb" in init(root / "first", "--postgresql")[1]
    data = database(root / "var/lib/pgsql/15/data")
    assert "--initdb" not in init(root / "new", "--postgresql")[1]
    assert written(root)["postgresql"]["data"] == data


@pytest.mark.parametrize("size", ["'64GB'", "8388608", "'65536 MB'"])
def test_large_shared_buffers_get_time_to_be_freed(root, size):
    debian(root, settings=f"shared_buffers = {size}")
    assert init(root / "new", "--postgresql", "--timing", "default")[0] == 0
    assert 6000 < int(written(root)["timing"]["hard"].removesuffix("ms")) < 10_000


def test_one_of_several_servers_must_be_chosen(root, monkeypatch):
    first, second = debian(root), debian(root, "other")
    code, output = init(root / "new", "--postgresql")
    assert code == 1
    assert f"--pgdata {first}" in output
    assert init(root / "new", "--pgdata", second)[0] == 0
    assert written(root)["postgresql"]["data"] == second
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: "2")
    assert str(init_postgresql.choose(None).data) == second


def test_nothing_is_written_without_a_usable_server(root):
    assert "no PostgreSQL server was found" in init(root / "new", "--postgresql")[1]
    debian(root, version="11")
    assert "11" in init(root / "new", "--postgresql")[1].rpartition("main")[2]
    assert "not a PostgreSQL data directory" in init(root / "new", "--pgdata", str(root))[1]
    assert not (root / "new").exists()
