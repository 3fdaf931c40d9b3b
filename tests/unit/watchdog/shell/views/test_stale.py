"""While only a peer's UDP heartbeats arrive, its last reports are not shown as current."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.shell.samples import core_status, plan
from watchdog.cli.monitoring.status_text import render
from watchdog.core.readiness import probes
from watchdog.shell.views.status import ProcessState, validated, view
from watchdog.status import facts, health, role
from watchdog.status.parse import normalize

PROCESS = ProcessState({}, {}, "rt")
PROBE_ID = f"7 {probes.vips_digest(['10.0.0.100'])}"


def cluster(outcome="ok"):
    """alpha's check passes, and beta has probed its port 80."""
    core = core_status()
    checks = role.encode_checks(validated([{"name": "web", "verdict": "up"}]), is_silent=False)
    offer = facts.encode({"id": PROBE_ID, "offer": {"on_link": "1"}})
    results = facts.encode({"id": PROBE_ID, "results": {f"{outcome} 80": "1"}})
    core["nodes"][0]["facts"] = {role.CHECKS: checks, probes.TOPIC: offer}
    core["nodes"][1]["facts"] = {probes.TOPIC: results}
    return core


def on_beta(core, stale, process=PROCESS):
    core = core | {"state": "STANDBY", "phase": "following", "escalated": False, "stale": stale}
    return render(normalize(view(plan(name="beta"), core, process, None)), is_piped=True)


def test_the_probes_of_a_standby_give_way_to_a_problem_that_names_the_port():
    assert "probes from beta" in render(normalize(view(plan(), cluster(), PROCESS, None)))
    body = normalize(view(plan(), cluster() | {"stale": ["beta"]}, PROCESS, None))
    text = render(body, is_piped=True)
    assert "probes from" not in text
    assert "unknown (no TCP)" in text
    assert "NOT READY: the state of beta is unknown: its UDP heartbeats reach alpha" in text
    assert "TCP port 9000" in text
    assert [one["code"] for one in health.problems(body)] == ["link_down"]
    assert body["nodes"][1]["reachable"]
    assert body["quorum"]["have"] == 3


@pytest.mark.parametrize("words", ["1 up", "still taking over", "phase:", "is not ready"])
def test_the_last_report_of_the_coordinator_is_not_repeated(words):
    core = cluster() | {"coordinator_ready": False}
    assert words in on_beta(core, [])
    assert words not in on_beta(core, ["alpha"])


def test_a_node_still_reports_its_own_probes():
    assert "OUTAGE: port 80 at 10.0.0.100 on alpha" in on_beta(cluster("refused"), ["alpha"])


def test_the_services_of_the_coordinator_are_unknown():
    web = {"name": "web", "state": "failed", "nodes": {"alpha": {"state": "failed"}}}
    process = replace(PROCESS, services={"list": [web]})
    assert "OUTAGE" in on_beta(cluster(), [], process)
    assert "OUTAGE" not in on_beta(cluster(), ["alpha"], process)


@pytest.mark.parametrize("stale", ["alpha", "gamma"])
def test_a_service_keeps_all_fields_that_do_not_come_from_the_stale_peer(stale):
    stop = {"by": "root", "reason": "", "since_ms": 5}
    own = {"name": "web", "where": "everywhere", "fail_count": 3, "pid": 7, "stopped": stop}
    beta = {"beta": {"state": "failed", "fail_count": 3}}
    services = {"waiting": "", "list": [own | {"nodes": beta | {stale: {"state": "running"}}}]}
    core = cluster() | {"stale": [stale]}
    body = view(plan(name="beta"), core, replace(PROCESS, services=services), None)
    assert body["services"] == {"waiting": "", "list": [own | {"nodes": beta}]}
    assert stale in services["list"][0]["nodes"]


@pytest.mark.parametrize("services", [None, 7, {}, {"list": 7}, {"list": [7, {}, {"nodes": 7}]}])
def test_a_malformed_list_of_services_does_not_break_the_status(services):
    assert "beta" in on_beta(cluster(), ["alpha"], replace(PROCESS, services=services))
