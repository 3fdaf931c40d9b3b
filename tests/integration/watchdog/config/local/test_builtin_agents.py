"""The plan and the findings for a service with a built-in agent."""

import pytest

from tests.integration.watchdog.config.local.test_agents import planned
from tests.unit.watchdog.config.samples import GOOD, loaded
from watchdog.config.local import builtin_agents
from watchdog.config.local.agents import service_problems, service_warnings
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import AgentCall

REDIS = GOOD + '[service.db]\nagent = "builtin:redis"\n'


def test_servers_promote_it_and_a_witness_keeps_its_record(tmp_path):
    file = loaded(tmp_path, REDIS)
    (db,) = planned(file).services
    assert (db.where, db.hang_timeout_ms, db.has_stamp) == ("promoted", 5000, True)
    witness = planned(file, "gamma")
    assert (witness.services, witness.witnessed) == ((), ("db",))


def test_a_parameter_that_only_the_ocf_agent_has_is_an_error(tmp_path):
    config = loaded(tmp_path, REDIS + "params.tunnel_host = 1").config
    assert [x.path[-1] for x in service_problems(config, "alpha")] == ["tunnel_host"]


def test_a_missing_server_is_reported_but_lets_the_daemon_start(tmp_path):
    params = 'params = { config = "/dev/null", user = "root", bin = "/absent" }'
    config = loaded(tmp_path, REDIS + params).config
    assert [*service_problems(config, "alpha"), *service_warnings(config, "gamma")] == []
    (warning,) = service_warnings(config, "alpha")
    assert "/absent" in warning.why


def test_the_unit_is_found_although_systemd_does_not_answer(tmp_path, monkeypatch):
    failing = AgentCall(("/bin/false",), {}, 60_000)
    monkeypatch.setattr(builtin_agents.calls, "systemctl", lambda *_: failing)
    monkeypatch.setattr(builtin_agents, "SYSTEMD", tmp_path)
    monkeypatch.setattr(builtin_agents, "UNIT_DIRECTORIES", [tmp_path])
    (tmp_path / "redis-server.service").symlink_to("/dev/null")
    (tmp_path / "valkey.service").write_text("ExecStart=/usr/bin/valkey-server /etc/kv.conf\n")
    params = {}, {"config": "/etc/kv.conf"}, {"config": "/etc/other.conf"}
    assert [builtin_agents.default_unit("redis", x) for x in params] == ["valkey.service"] * 2 + [
        ""
    ]


def test_an_ocf_parameter_that_must_not_simply_be_removed_names_its_replacement(tmp_path):
    params = 'params = { replication_user = "repl", test_user = "admin", datadir = "/srv/db" }'
    config = loaded(tmp_path, REDIS.replace("builtin:redis", "builtin:mariadb") + params).config
    assert [x.hint for x in service_problems(config, "alpha")] == [
        "rename it to `admin_user`",
        "move it into the server's configuration file",
    ]


@pytest.mark.parametrize(
    ("lines", "is_wrong"),
    [
        ("masterauth SECRET2", True),
        ("masterauth SECRET1", False),
        ("masterauth SECRET2\nmasteruser replica", False),
        ("masterauth SECRET2\nuser default on >SECRET2", False),
    ],
)
def test_a_masterauth_that_differs_from_requirepass_is_reported(tmp_path, lines, is_wrong):
    (file := tmp_path / "redis.conf").write_text(f"requirepass SECRET1\n{lines}\n")
    plan = ServicePlan("db", "", "builtin", "redis", {"config": str(file), "user": "root"})
    found = [*builtin_agents.replication_warnings(plan)]
    assert ["masterauth" in x.why for x in found] == [True] * is_wrong
    assert "SECRET" not in str(found)
