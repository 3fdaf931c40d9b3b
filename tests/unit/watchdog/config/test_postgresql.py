"""The table `[postgresql]`, in the plan and on this machine."""

import json
from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import GOOD, errors, loaded
from tests.unit.watchdog.resources.postgresql.rules.test_control_data import pg_control
from watchdog.config import postgresql
from watchdog.config.plan import resolve, table_digests
from watchdog.config.postgresql import owner_of, postgresql_warnings
from watchdog.plan.model import PostgresqlPlan, parse_plan
from watchdog.resources.postgresql.rules.requirements import PROGRAMS

pytestmark = pytest.mark.usefixtures("fake_controldata")


def with_server(data: object, more: str = 'failover = "off"') -> str:
    """A file with the table. Operators choose the primary, unless `more` says something else."""
    return f'{GOOD}[postgresql]\ndata = "{data}"\n{more}\n'


def test_without_the_table_there_is_no_keeper(tmp_path: Path) -> None:
    plan = resolve(loaded(tmp_path), "alpha")
    assert parse_plan(json.dumps(plan)).node.postgresql is None


def test_every_node_has_a_keeper_and_a_witness_has_no_server(tmp_path: Path) -> None:
    """The witness records which node was the last primary."""
    file = loaded(tmp_path, with_server("/srv/pg"))
    plans = [parse_plan(json.dumps(resolve(file, name))).node for name in ("alpha", "gamma")]
    assert [plan.postgresql for plan in plans] == [
        PostgresqlPlan("/srv/pg", None, lag_max_mib=64),
        PostgresqlPlan("", None, lag_max_mib=64),
    ]


@pytest.mark.parametrize(("loss", "limit"), [("", 64), ("0", 0), ('"any"', None)])
def test_only_the_data_directory_is_required_for_automatic_failover(
    loss: str, limit: int | None, tmp_path: Path
) -> None:
    """A standby takes over, but not one that was broken for days."""
    more = f"lag_max_mib = {loss}" if loss else ""
    plan = resolve(loaded(tmp_path, with_server("/srv/pg", more)), "alpha")
    server = parse_plan(json.dumps(plan)).node.postgresql
    assert server == PostgresqlPlan("/srv/pg", None, takes_over=True, lag_max_mib=limit)


def test_a_table_without_data_is_an_error(tmp_path: Path) -> None:
    (fault,) = errors(tmp_path, f"{GOOD}[postgresql]\n")
    assert "postgresql.data" in fault


def test_nodes_notice_that_one_of_them_has_no_such_table(tmp_path: Path) -> None:
    """A node without the table would take the VIPs regardless of its server's role."""
    without = table_digests(loaded(tmp_path).config)["postgresql"]
    assert table_digests(loaded(tmp_path, with_server("/srv/pg")).config)["postgresql"] != without


def test_the_owner_of_a_missing_directory_is_unknown(tmp_path: Path) -> None:
    """Its volume may be mounted later."""
    assert owner_of(str(tmp_path)) == tmp_path.stat().st_uid
    assert (owner_of(str(tmp_path / "none")), owner_of("")) == (None, None)


@pytest.mark.parametrize(
    ("version", "sentence"),
    [
        (None, "PG_VERSION is missing"),
        ("12", "13 is the oldest"),
        ("9.6", "13 is the oldest"),
        ("15\n", ""),
        ("17", ""),
        ("18", ""),
        ("19", "PostgreSQL 19 is untested"),
        ("", "is damaged"),
    ],
)
def test_a_directory_without_a_suitable_server_is_a_warning(
    version: str | None, sentence: str, tmp_path: Path
) -> None:
    """Otherwise the node would be ineligible for no obvious reason."""
    if version is not None:
        (tmp_path / "PG_VERSION").write_text(version, encoding="ascii")
    config = loaded(tmp_path, with_server(tmp_path)).config
    found = [problem.what for problem in postgresql_warnings(config, "alpha")]
    assert len(found) == bool(sentence)
    assert sentence in "".join(found)
    assert not list(postgresql_warnings(config, "gamma")), "a witness needs no server"


def test_a_file_in_place_of_the_directory_is_a_warning(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.touch()
    config = loaded(tmp_path, with_server(file)).config
    (problem,) = postgresql_warnings(config, None)
    assert "Not a directory" in problem.what


def install(data: Path, *programs: str) -> None:
    """Let the server's last start point to a directory with these programs."""
    (data / "bin").mkdir()
    for name in programs:
        (data / "bin" / name).touch(0o755)
    (data / "postmaster.opts").write_text(f"{data}/bin/postgres\n", encoding="utf-8")


def takeover(data: Path, rejoin: str = "copy") -> str:
    """A file with `failover = "auto"`."""
    return with_server(data, f'failover = "auto"\nrejoin = "{rejoin}"')


@pytest.mark.parametrize(
    ("rejoin", "sums", "has_tablespace", "sentences"),
    [
        ("copy", 1, False, []),
        ("copy", 0, False, ["neither checksums nor wal_log_hints"]),
        ("copy", 1, True, []),
        ("rewind", 0, False, ["neither checksums nor wal_log_hints"]),
        ("off", 0, True, []),
    ],
)
def test_what_would_prevent_a_rejoin_is_a_warning(
    rejoin: str, sums: int, has_tablespace: bool, sentences: list[str], tmp_path: Path
) -> None:
    """The settings can still be corrected before the first failure."""
    data = tmp_path / "pg"
    (data / "global").mkdir(parents=True)
    (data / "pg_tblspc").mkdir()
    (data / "PG_VERSION").write_text("15\n", encoding="ascii")
    (data / "global/pg_control").write_bytes(pg_control(sums=sums))
    install(data, *PROGRAMS, "pg_rewind", "pg_basebackup")
    if has_tablespace:
        (data / "pg_tblspc/16384").touch()
    found = list(postgresql_warnings(loaded(tmp_path, takeover(data, rejoin)).config, "alpha"))
    messages = [problem.what for problem in found if "belongs to root" not in problem.what]
    assert len(messages) == len(sentences)
    assert all(sentence in what for sentence, what in zip(sentences, messages, strict=True))


def test_automatic_start_in_debians_start_conf_is_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """quorumdog never changes `start.conf` silently."""
    data, folder = tmp_path / "pg", tmp_path / "etc/15/main"
    data.mkdir()
    folder.mkdir(parents=True)
    (data / "PG_VERSION").write_text("15\n", encoding="ascii")
    (folder / "postgresql.conf").write_text(f"data_directory = '{data}'\n", encoding="ascii")
    (folder / "start.conf").write_text("# auto\n\nauto\n", encoding="ascii")
    monkeypatch.setattr(postgresql, "DEBIAN", tmp_path / "etc")
    config = loaded(tmp_path, takeover(data)).config
    assert 'from "auto" to "manual"' in str(list(postgresql_warnings(config, "alpha")))
    (folder / "start.conf").write_text("manual\n", encoding="ascii")
    assert "manual" not in str(list(postgresql_warnings(config, "alpha")))


def test_a_postgresql_table_needs_no_separate_health_check(tmp_path: Path) -> None:
    assert "nothing watches" in str(loaded(tmp_path).notices)
    assert "nothing watches" not in str(loaded(tmp_path, with_server("/srv/pg")).notices)


def test_programs_and_settings_are_checked_without_a_server(tmp_path: Path) -> None:
    """The last value counts, also in an included file."""
    files = {
        "PG_VERSION": "15",
        "postgresql.conf": "hot_standby = off\nmax_wal_senders = 0\ninclude_dir 'conf.d'",
        "conf.d/a.conf": "max_wal_senders = 10\ninclude '../postgresql.conf'",
        "postgresql.auto.conf": "recovery_target_timeline = 'current'",
    }
    (tmp_path / "conf.d").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text, encoding="ascii")
    install(tmp_path, *PROGRAMS)
    config = loaded(tmp_path, takeover(tmp_path, "rewind")).config
    found = "; ".join(problem.what for problem in postgresql_warnings(config, "alpha"))
    for words in ("cannot find pg_rewind of", "hot_standby is off", "recovery_target_timeline"):
        assert words in found
    assert "max_wal_senders" not in found
