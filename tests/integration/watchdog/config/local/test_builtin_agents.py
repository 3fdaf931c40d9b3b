"""The plan and the findings for a service with a built-in agent."""

from tests.integration.watchdog.config.local.test_agents import planned
from tests.unit.watchdog.config.samples import GOOD, loaded
from watchdog.config.local.agents import service_problems, service_warnings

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
    config = loaded(tmp_path, REDIS + 'params = { config = "/dev/null", bin = "/absent" }').config
    assert [*service_problems(config, "alpha"), *service_warnings(config, "gamma")] == []
    (warning,) = service_warnings(config, "alpha")
    assert "/absent" in warning.why
