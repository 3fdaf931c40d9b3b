"""Patroni's paths, as defined in docs/postgresql-load-balancer.md."""

import pytest

from tests.unit.watchdog.web.samples import status
from watchdog.web.patroni import ROUTES, size_of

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


def test_each_role_passes_its_own_paths():
    reads = {"/replica"} | READ | ALIVE
    assert passed(primary()) == WRITE | READ | READ_SYNC | ALIVE
    assert passed(standby()) == reads | {"/async", "/asynchronous"}
    assert passed(standby("synchronous standby")) == reads | READ_SYNC | {"/sync", "/synchronous"}
    assert passed(standby(own={"postgresql": None}, postgresql=None)) == {"/liveness"}


def test_a_writable_server_without_a_lease_gets_no_clients():
    assert passed(primary(), age_s=0.9) == ALIVE
    assert passed(primary(state="STANDBY")) == passed(primary(escalated=False)) == ALIVE


@pytest.mark.parametrize("role", ["stopped", "not responding", "disconnected standby"])
def test_a_paused_coordinator_without_a_primary_gets_no_clients(role):
    assert passed(primary(role, planned_work=PAUSE)) <= ALIVE


@pytest.mark.parametrize("role", ["", "promoting", "disconnected standby", "refusing logins"])
def test_a_missing_or_earlier_sample_does_not_disconnect_the_primarys_clients(role):
    assert passed(primary(role, postgresql=None)) >= WRITE


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"server": {"streaming": False}}, "not streaming"),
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


@pytest.mark.parametrize("text", ["1mb", "10s", "nan", "1e999", "9" * 400])
def test_an_invalid_lag_is_ignored_and_reported(text):
    found = ROUTES["/replica"](standby(), 0, {"lag": text})
    assert found.is_yes
    assert "invalid lag" in found.why


def test_no_node_has_a_tag_or_another_replication_state():
    assert passed(primary(), tag_dc="a") == WRITE | ALIVE
    assert passed(standby(), tag_dc="a") == passed(standby(), replication_state="x") == ALIVE
    assert passed(standby(), replication_state="streaming") == passed(standby())
