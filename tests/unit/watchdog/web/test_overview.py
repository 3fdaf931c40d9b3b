"""What the page shows: the worst problem first, and no other ones than `quorumdog status`."""

from typing import Any

import pytest

from tests.unit.watchdog.web import samples
from watchdog.status.health import exit_code, problems
from watchdog.status.parse import normalize, parse
from watchdog.web.overview import LinkRow, MaintenanceRow, NodeReport, Overview, Severity, overview

NAMES = ("alpha", "beta", "gamma")


def well(**changes: Any) -> dict[str, Any]:
    """The status of alpha while all is well."""
    made = samples.body(alarms=[], warnings=[], postgresql_problems=[], coordinator_ready=True)
    for row in made["nodes"]:
        row |= {"reachable": True, "alarms": [], "eligible": row["name"] != "gamma"}
    return made | changes


def of(name: str, body: dict[str, Any]) -> dict[str, Any]:
    """The same cluster as another node tells it."""
    held = [vip | {"held": False} for vip in body["vips"]]
    return body | {"local": name, "state": "STANDBY", "escalated": False, "vips": held}


def overview_of(*bodies: dict[str, Any] | None) -> Overview:
    """The page of alpha. None: that node does not answer."""
    views = [
        NodeReport(name, parse(body), "") if body else NodeReport(name, None, "it is silent")
        for name, body in zip(NAMES, (*bodies, None, None), strict=False)
    ]
    return overview("alpha", views, (), "", 0)


def titles(seen: Overview) -> list[str]:
    return [problem.title for problem in seen.problems if problem.level >= Severity.CARE]


def codes(body: dict[str, Any]) -> list[str]:
    """The codes of the problems that the page shows for `body`, in the page's order."""
    by_text = {one["text"]: one["code"] for one in problems(parse(body))}
    return [by_text[title] for title in titles(overview_of(body))]


def row(body: dict[str, Any], name: str, /, **changes: Any) -> dict[str, Any]:
    """Change a node in a status."""
    next(one for one in body["nodes"] if one["name"] == name).update(changes)
    return body


def test_nothing_is_wrong_with_a_healthy_cluster() -> None:
    """Also if the other nodes' health ports cannot be asked."""
    body = well()
    for seen in (overview_of(body), overview_of(body, of("beta", body), of("gamma", body))):
        assert titles(seen) == []
        assert (seen.leader, seen.successors) == ("alpha", ("beta",))
        assert [vip.holder for vip in seen.vips] == ["alpha"]
        assert [node.state for node in seen.nodes] == ["Coordinator", "Standby", "Witness"]


def test_no_coordinator_is_the_first_problem() -> None:
    """Even if other things are broken, too. The reasons of the nodes are named."""
    body = well(coordinator=None, escalated=False, state="STANDBY")
    row(body, "alpha", state="STANDBY", healthy=False, reason="pg")
    row(body, "gamma", reachable=False)
    seen = overview_of(body)
    assert codes(body) == ["no_coordinator", "unhealthy", "unreachable"]
    assert titles(seen)[1:] == ["alpha is unhealthy: pg", "gamma is not reachable"]
    assert seen.problems[0].level is Severity.FAULT
    assert seen.leader == ""


def test_a_missing_postgresql_primary_is_reported() -> None:
    """The VIP follows the primary, so "no coordinator" alone would not help."""
    body = well(coordinator=None, escalated=False, state="STANDBY")
    for name in ("alpha", "beta"):
        row(
            body,
            name,
            state="STANDBY",
            eligible=False,
            elsewhere=True,
            reason="not here: PostgreSQL: a standby",
        )
    assert "because PostgreSQL has no primary" in titles(overview_of(body))[0]
    for name in ("alpha", "beta"):
        row(body, name, reason="not here: web")
    assert "the service that the VIPs follow runs nowhere" in titles(overview_of(body))[0]


def test_without_a_quorum_the_coordinator_is_unknown() -> None:
    """The other nodes may well have a coordinator."""
    quorum = {"have": 1, "need": 2, "ok": False}
    body = well(coordinator=None, quorum=quorum, state="WAITING_FOR_QUORUM", escalated=False)
    body["vips"][0]["held"] = False
    row(body, "alpha", state="WAITING_FOR_QUORUM")
    seen = overview_of(body)
    assert codes(body) == ["no_coordinator"]
    assert seen.leader is None
    assert [vip.holder for vip in seen.vips] == [None]


def test_a_silent_node_process_is_the_first_problem() -> None:
    """The rest of the page is what another node says."""
    seen = overview_of(None, of("beta", well()))
    assert titles(seen) == ["The node process of alpha does not answer"]
    assert (seen.seen_by, seen.leader) == ("beta", "alpha")
    assert titles(overview_of(None)) == titles(seen)
    assert overview_of(None).nodes == ()


def test_the_page_lists_the_problems_of_the_daemon_with_the_outage_first() -> None:
    problems = [
        {"node": "beta", "code": "x", "text": severity, "remedy": "fix it", "severity": severity}
        for severity in ("note", "problem", "outage", "warning")
    ]
    seen = overview_of(well(failover={"successors": ["beta"], "problems": problems}))
    assert [one.title for one in seen.problems] == ["outage", "problem", "warning", "note"]
    assert seen.problems[0] == (Severity.FAULT, "outage", "fix it")
    assert [node.name for node in seen.nodes if node.level is Severity.CARE] == ["beta"]


def test_alarms_and_checks_of_other_nodes_are_shown_without_their_health_ports() -> None:
    check = {"name": "pg", "verdict": "down", "reason": "no pid"}
    seen = overview_of(row(well(), "beta", alarms=["VIP_CONFLICT"], checks={"pg": check}))
    assert titles(seen) == ["beta has the alarm VIP_CONFLICT"]
    assert seen.nodes[1].checks == ((Severity.CARE, "pg", "down", "no pid"),)


def test_a_one_way_link_is_shown_in_its_direction() -> None:
    body = well()
    beta = row(of("beta", well()), "gamma", reachable=False)
    seen = overview_of(body, beta, of("gamma", body))
    assert seen.links["beta", "gamma"].is_heard is False
    assert seen.links["gamma", "beta"].is_heard is True
    assert seen.links["alpha", "beta"] == LinkRow(True, 0.5, 12.5)


def test_without_peer_statuses_only_local_links_are_known() -> None:
    """This node knows whether its own messages arrive."""
    links = overview_of(well()).links
    assert links["beta", "alpha"].is_heard is True
    assert links["beta", "gamma"].is_heard is None


@pytest.mark.parametrize(
    "body",
    [
        well(),
        well(coordinator=None),
        well(coordinator_ready=False),
        well(postgresql_problems=samples.body()["postgresql_problems"]),
        well(memory="amnesiac"),
        well(quorum={"have": 1, "need": 2, "ok": False}),
        well(lifecheck=well()["lifecheck"] | {"verdict": None}),
        row(well(), "beta", reachable=False),
        row(well(), "beta", reachable=False, drained=True),
        row(well(memory="amnesiac"), "alpha", healthy=False, drained=True),
        row(well(), "beta", state="LOADING"),
        row(well(), "beta", state=None),
        row(well(), "beta", healthy=False),
        row(well(), "gamma", called_dead_by=["alpha"]),
        row(well(), "beta", alarms=["X"]),
        well(warnings=["the scheduling class is normal"]),
    ],
)
def test_the_page_has_a_problem_whenever_status_exits_with_another_code(
    body: dict[str, Any],
) -> None:
    """Two answers to the question "is all well?" would be one too many."""
    assert bool(titles(overview_of(body))) == (exit_code(normalize(body)) != 0)


def test_only_the_primary_knows_what_a_failover_would_lose() -> None:
    """Without PostgreSQL, or without a standby, there is no number."""
    primary = {"role": "primary", "loss_bytes": 2000, "loss_s": 0.1}
    beta = of("beta", well()) | {"postgresql": {"role": "standby", "behind_bytes": 5}}
    assert overview_of(well(postgresql=primary), beta).loss_bytes == 2000
    assert overview_of(well(postgresql=primary | {"loss_bytes": None}), beta).loss_bytes is None
    assert overview_of(well(postgresql=None), beta).loss_bytes is None


def test_a_drained_node_may_be_off() -> None:
    """An operator works on it, and the page says so instead of a problem."""
    drain = {"kind": "drain", "node": "beta", "by": "eve", "reason": "disk", "until": None}
    body = row(well(planned_work=[drain]), "beta", drained=True, reachable=False, alarms=["X"])
    seen = overview_of(body, None, row(of("gamma", body), "beta", reachable=False))
    assert titles(seen) == []
    assert seen.maintenance == (MaintenanceRow("drain", "beta", "eve", "disk", ""),)
    assert seen.nodes[1].state == "Drained: not reachable"


def test_a_status_with_wrong_types_raises_no_error() -> None:
    """Another version, or another program, answers at the port."""
    odd: list[object] = [None, 0, "x", [], {}, [None], [[]], [{}], {"checks": 1}]
    for key in well().keys() - {"schema", "local", "nodes"}:
        for value in odd:
            try:
                parse(well() | {key: value})
            except ValueError:
                continue
            overview_of(well(), of("beta", well()) | {key: value})
            overview_of(well() | {key: value})
    for key in well()["nodes"][1]:
        for value in odd:
            overview_of(row(well(), "beta", **{key: value}))


def test_a_service_that_does_not_run_is_a_problem_unless_it_is_planned_work() -> None:
    """The page agrees with the exit code of `status`."""
    body = well()
    (app,) = body["services"]["list"]
    app |= {"state": "failed", "nodes": {"alpha": {"state": "failed"}}}
    assert (titles(overview_of(body)), exit_code(normalize(body))) == (
        ["service app has failed on alpha"],
        1,
    )
    app["stopped"] = {"by": "ann", "reason": "upgrade"}
    assert (titles(overview_of(body)), exit_code(normalize(body))) == ([], 0)
    assert MaintenanceRow("service", "app", "ann", "upgrade", "") in overview_of(body).maintenance


def test_a_lost_failover_is_a_problem_and_a_full_disk_a_note() -> None:
    problems = [
        {"node": "beta", "code": code, "text": text, "remedy": "fix it", "blocking": False}
        for code, text in (("disk_hung", "it hangs"), ("disk_full", "it is full"))
    ]
    body = well(failover={"state": "not_ready", "candidates": [], "problems": problems})
    seen = overview_of(body)
    assert (seen.failover, seen.successors) == ("NOT READY: it hangs", ())
    assert seen.problems == (
        (Severity.CARE, "it hangs", "fix it"),
        (Severity.NOTE, "it is full", "fix it"),
    )
    assert exit_code(normalize(body)) == 1
