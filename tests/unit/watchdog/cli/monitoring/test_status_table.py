"""Services in `status`."""

from tests.unit.watchdog.status.normalizing import normalizing
from tests.unit.watchdog.status.test_services import with_app
from watchdog.cli.monitoring import status_table

lines = normalizing(status_table.service_notes)
table = normalizing(status_table.service_table)


def test_the_monitor_is_shown_beside_its_timeout() -> None:
    """So an operator sees how much room is left."""
    assert list(table(with_app(), 100)) == [
        "  SERVICE  STATE    NODE   FAILED      MONITOR HERE   AGENT",
        "  app      running  alpha  1 on alpha  12 ms of 20 s  lsb:app",
    ]
    assert not list(table({}, 100))


def test_failures_are_shown_with_their_nodes() -> None:
    """After a move, the node that runs the service has had none of them."""
    body = with_app(place={"fail_count": 0})
    assert "  alpha  0  " in list(table(body, 100))[1]
    body["services"]["list"][0]["nodes"] |= {"beta": {"fail_count": 4}, "gamma": {"fail_count": 1}}
    assert "  alpha  4 on beta, 1 on gamma  " in list(table(body, 100))[1]


def test_stops_and_bans_show_the_command_that_clears_them() -> None:
    """Operator stops and bans are easily forgotten."""
    body = with_app(stopped={"by": "ann", "reason": "upgrade"}, place={"barred_s": 590})
    stopped, barred = lines(body)
    assert "by ann: upgrade (`quorumdog service start app`" in stopped
    assert "for 10 min (`quorumdog service reset app`" in barred


def test_the_checks_that_a_stop_suspends_are_named() -> None:
    """They may be those of another service."""
    checks = [{"name": "web", "when": "escalated"}, {"name": "disk", "when": "always"}]
    more = {"lifecheck": {"checks": checks}}
    body = with_app(state="stopped", stopped={"by": "ann", "reason": ""})
    assert "these checks do not count while a service is stopped: web" in lines(body | more)
    assert not any("checks" in line for line in lines(with_app() | more))


def test_a_coordinator_without_the_service_is_named() -> None:
    """The standbys are restarted first, and then know a service that it does not."""
    body = with_app(state="unknown") | {"coordinator": "delta"}
    assert any("the coordinator delta does not report it" in line for line in lines(body))


def test_a_syncing_replica_is_named() -> None:
    body = with_app(place={"syncing": True, "fail_count": 0, "why": ""})
    assert list(lines(body)) == [
        "service app on alpha: it is still syncing, and cannot take over yet"
    ]


def test_the_lag_of_a_replica_is_shown_with_its_age_and_cause() -> None:
    body = with_app(lag_unit="bytes", place={"lag": 2000, "lag_s": 3, "lag_why": "no link"})
    assert "it is 2,000 bytes and 3 s behind (no link)" in "".join(lines(body))


def test_a_witness_that_keeps_no_record_is_shown() -> None:
    body = with_app(record={"exempt": ["gamma"]})
    assert "the witness gamma keeps no record" in "".join(lines(body))
