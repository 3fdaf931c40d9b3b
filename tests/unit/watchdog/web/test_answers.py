"""The answer of each path, as defined in docs/reference/http.md.

Patroni's paths, as defined in docs/postgresql-load-balancer.md.
"""

from typing import Any

import pytest

from tests.unit.watchdog.web.samples import status
from watchdog.web.answers import CHECKS, ROUTES, HealthAnswer, agent, size_of

WRITE = {"/", "/primary", "/master", "/read-write"}
READ = {"/read-only", "/readiness"}
READ_SYNC = {"/read-only-sync", "/read-only-synchronous", "/read-only-quorum"}
ALIVE = {"/health", "/liveness"}
PAUSE = [{"kind": "pause"}]


def primary(role="primary", **changes):
    return status(
        {"postgresql": {"role": role}},
        **{"planned_work": [], "postgresql": {"role": "primary"}} | changes,
    )


def standby(role="asynchronous standby", lag=0, own=None, server=None, **changes):
    sample = {"role": "standby", "streaming": True, "replay_lag_bytes": 2048} | (server or {})
    row = {"postgresql": {"role": role, "lag_bytes": lag}} | (own or {})
    made = status(
        row, **{"state": "STANDBY", "coordinator": "beta", "postgresql": sample} | changes
    )
    made["nodes"][1]["postgresql"] = {"role": "primary"}
    return made


def passed(reply, age_s=0.01, **query):
    return {path for path, check in ROUTES.items() if check(reply, age_s, query).is_yes}


def test_each_postgresql_role_passes_only_its_health_check_paths():
    reads = {"/replica"} | READ | ALIVE
    assert passed(primary()) == WRITE | READ | READ_SYNC | ALIVE
    assert passed(standby()) == reads | {"/async", "/asynchronous"}
    assert passed(standby("synchronous standby")) == reads | READ_SYNC | {"/sync", "/synchronous"}
    assert passed(standby(own={"postgresql": None}, postgresql=None)) == {"/liveness"}


def test_a_writable_server_without_a_lease_gets_no_clients():
    assert passed(primary(), age_s=0.9) == ALIVE
    assert passed(primary(state="STANDBY")) == passed(primary(escalated=False)) == ALIVE


@pytest.mark.parametrize(
    "role", ["stopped", "not responding", "disconnected standby", "restored", "unknown", ""]
)
def test_a_paused_coordinator_without_a_primary_gets_no_clients(role):
    assert passed(primary(role, planned_work=PAUSE)) <= ALIVE


@pytest.mark.parametrize("role", ["", "promoting", "disconnected standby", "refusing logins"])
def test_a_missing_or_earlier_sample_does_not_disconnect_the_primarys_clients(role):
    assert passed(primary(role, postgresql=None)) >= WRITE


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"server": {"streaming": False}}, "not streaming"),
        ({"server": {"age_s": 6.0}}, "no report"),
        ({"role": "restored"}, "restored"),
        ({"role": "hibernating standby"}, "hibernating"),
        ({"lag": None}, "not streaming"),
        ({"server": {"receive_stalled": True}}, "stopped receiving"),
        ({"server": {"replay_stalled": True}}, "stopped replaying"),
        ({"server": {"replay_paused": True}, "planned_work": PAUSE}, "paused"),
        ({"server": {"replay_lag_bytes": None}}, "no running primary"),
        ({"role": "delayed standby"}, "delayed"),
        ({"own": {"drained": True}}, "drained"),
        ({"own": {"healthy": False}}, "unhealthy"),
        ({"coordinator": None}, "no coordinator"),
    ],
)
def test_an_unfit_standby_leaves_every_pool(changes, why):
    assert passed(standby(**changes)) == ALIVE
    assert why in ROUTES["/replica"](standby(**changes), 0, {}).why


@pytest.mark.parametrize(
    "code", ["not_responding", "restored", "rejoining", "not_set_up", "of_a_newer_version"]
)
def test_only_a_role_that_is_known_to_serve_passes_whatever_its_words(code):
    server = {"role": "primary", "role_code": code}
    assert passed(status({"postgresql": server}, planned_work=[])) <= ALIVE


def test_rewording_a_role_changes_no_answer():
    server = {"role": "stopped", "role_code": "primary"}
    assert passed(status({"postgresql": server}, planned_work=PAUSE)) >= WRITE
    server = {"role": "follower", "role_code": "asynchronous_standby", "lag_bytes": 0}
    assert passed(standby(own={"postgresql": server})) == passed(standby())


def test_a_standby_of_an_older_primary_is_a_replica_of_unknown_kind():
    reply = standby("standby", lag=None)
    reply["nodes"][1]["postgresql"] = None
    assert passed(reply) == {"/replica"} | READ | ALIVE


def test_the_lag_limit_is_inclusive_and_spares_the_primary():
    assert passed(standby(), lag="2kB") == passed(standby())
    assert passed(standby(), lag="2047") == passed(standby(), lag="0") == ALIVE
    assert passed(primary(), lag="0") == passed(primary())


@pytest.mark.parametrize(
    ("text", "size"),
    [("7", 7), ("7B", 7), ("1.5kB", 1536), ("1 MB", 1 << 20), ("1GB", 1 << 30), ("1e3", 1000)],
)
def test_sizes_have_the_units_of_postgresql(text, size):
    assert size_of(text) == size


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("0x100000", 1 << 20),
        ("0x10MB", 16 << 20),
        ("0x1B", 27),
        ("010kB", 8192),
        ("010.0", 10),
        ("+1e+3", 1000),
        ("5e-1kB", 512),
    ],
)
def test_numbers_are_read_as_in_patroni(text, size):
    assert size_of(text) == size


@pytest.mark.parametrize("text", ["0x", "1mb", "10s", "nan", "1e999", "9" * 400])
def test_an_invalid_lag_is_ignored_and_reported(text):
    found = ROUTES["/replica"](standby(), 0, {"lag": text})
    assert found.is_yes
    assert "invalid lag" in found.why


def test_no_node_has_a_tag_or_another_replication_state():
    assert passed(primary(), tag_dc="a") == WRITE | ALIVE
    assert passed(standby(), tag_dc="a") == passed(standby(), replication_state="x") == ALIVE
    assert passed(standby(), replication_state="streaming") == passed(standby())


def ask(path: str, age_s: float = 0.01, own: Any = None, **changes: Any) -> HealthAnswer:
    """Return the answer of `path` for alpha's status with some changes."""
    return CHECKS[path](status(own, **changes), age_s)


def test_a_coordinator_that_holds_the_vips_is_the_leader() -> None:
    """The text has the name, the epoch, and the rest of the lease."""
    assert ask("/leader", 0.012) == HealthAnswer(
        True, "alpha is the coordinator, epoch 7, lease 0.800 s"
    )


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"state": "STANDBY", "coordinator": "beta"}, "the coordinator is beta"),
        ({"state": "LOADING", "coordinator": None}, "unknown"),
        ({"escalated": False, "phase": "escalating"}, "its VIPs are not up (escalating)"),
        ({"phase": "resigning"}, "releasing the VIPs"),
        ({"lease_left_ms": 0}, "its lease has expired"),
    ],
)
def test_the_leader_check_fails_in_every_other_state(changes: dict[str, Any], why: str) -> None:
    """If two nodes said yes, the load balancer would use both."""
    answer = ask("/leader", **changes)
    assert not answer.is_yes
    assert why in answer.why


@pytest.mark.parametrize(("age_s", "is_yes"), [(0.811, True), (0.812, False), (5.0, False)])
def test_the_age_of_the_status_is_subtracted_from_the_lease(age_s: float, is_yes: bool) -> None:
    """Even a late answer never says yes after the end of the lease."""
    assert ask("/leader", age_s).is_yes is is_yes


@pytest.mark.parametrize(
    ("changes", "is_yes"),
    [
        ({"state": "STANDBY"}, True),
        ({"state": "STANDBY", "unfit": "witness"}, False),
        ({"state": "STANDBY", "unfit": "hears no quorum"}, False),
        ({"state": "COORDINATOR"}, False),
        ({"state": "WAITING_FOR_QUORUM"}, False),
    ],
)
def test_only_an_eligible_standby_passes_the_standby_check(
    changes: dict[str, Any], is_yes: bool
) -> None:
    """A witness never counts as standby."""
    answer = ask("/standby", **changes)
    assert answer.is_yes is is_yes
    assert changes.get("unfit", "") in answer.why


@pytest.mark.parametrize("is_yes", [True, False])
def test_the_quorum_check_follows_the_status(is_yes: bool) -> None:
    """The text has both weights."""
    answer = ask("/quorum", quorum={"have": 1, "need": 2, "ok": is_yes})
    assert answer.is_yes is is_yes
    assert "weight 1, needed 2" in answer.why


@pytest.mark.parametrize(
    ("changes", "own", "why"),
    [
        ({"unfit": "pg is down"}, {"healthy": False}, "pg is down"),
        ({}, {"healthy": False}, "its lifecheck failed"),
        ({"uplink": "eth0 has no carrier"}, {}, "eth0 has no carrier"),
        ({"state": "IN_NW_TROUBLE"}, {}, "until it is stable"),
        ({"memory": "amnesiac"}, {}, "its state is amnesiac"),
    ],
)
def test_the_answer_of_an_unhealthy_node_has_the_reason(
    changes: dict[str, Any], own: dict[str, Any], why: str
) -> None:
    """Problems of this node: its service, its network or its stored state."""
    answer = ask("/healthy", own=own, **changes)
    assert not answer.is_yes
    assert why in answer.why


@pytest.mark.parametrize("state", ["STANDBY", "COORDINATOR", "LOADING", "WAITING_FOR_QUORUM"])
def test_a_healthy_node_is_healthy_in_any_state(state: str) -> None:
    """Missing other nodes are not a problem of this node; /quorum reports them."""
    assert ask("/healthy", state=state).is_yes


def test_a_node_that_answers_is_ready() -> None:
    """Its state does not matter."""
    assert ask("/readyz", state="IN_NW_TROUBLE", escalated=False).is_yes


def test_a_service_that_the_hook_starts_serves_when_the_hook_has_succeeded() -> None:
    """/leader says yes earlier, as in all previous versions."""
    assert ask("/serving").is_yes
    answer = ask("/serving", hook_runs_s=4.0)
    assert (answer.is_yes, answer.why) == (
        False,
        "alpha is the coordinator, but its escalation hook is running",
    )
    assert ask("/leader", hook_runs_s=4.0).is_yes
    assert not ask("/serving", state="STANDBY").is_yes


def test_the_agent_check_has_three_answers() -> None:
    """HAProxy sends new connections only to a server that is up and ready."""
    assert agent(status(), 0.01) == "up ready"
    assert agent(status({"drained": True}), 0.01) == "drain"
    assert agent(status({"drained": False}, hook_runs_s=0.5), 0.01).startswith("down #alpha is")
    assert agent(status(), 5.0) == "down #alpha is the coordinator, but its lease has expired"
