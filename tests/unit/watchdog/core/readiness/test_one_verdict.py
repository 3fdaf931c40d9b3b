"""Whole status replies of scripted nodes: one list of problems, one ranking, one exit code."""

import copy
import json
import random
from dataclasses import replace
from typing import get_args, get_origin, get_type_hints, is_typeddict

import pytest

from tests.compatibility import codes
from tests.integration.plans import changed, plan_for
from tests.unit.watchdog.core.test_failover import FIVE, THREE, WITNESSED, SelfTestedCluster
from watchdog.cli.monitoring.status import why_unhealthy
from watchdog.conditions.alarms import AlarmName, code_of
from watchdog.conditions.codes import Code
from watchdog.core import events
from watchdog.core.readiness import drill, network
from watchdog.core.readiness import probes as probe_facts
from watchdog.plan.model import HookPlan, PostgresqlPlan, VipPlan
from watchdog.plan.services import ServicePlan
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.choice import CandidateProfile, Drawback
from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.resources.services.rules.payload import (
    DataRank,
    LegacyOrder,
    ServiceRow,
    ServicesPayload,
)
from watchdog.shell.views.status import (
    ProcessState,
    node_preferences,
    recovered_nodes,
    role_fact,
    stopped_replicas,
    unpromoted_services,
    validated,
    view,
)
from watchdog.status import health, postgresql, role
from watchdog.status.failover import headline
from watchdog.status.parse import normalize
from watchdog.status.reasons import ReasonCode

VIP = VipPlan("one", "10.0.0.100", 24, 4, "eth0")
SECOND = VIP._replace(name="two", address="10.0.0.101")
MANY = tuple(VIP._replace(address=f"10.0.1.{number}") for number in range(256))
WEB = ServicePlan("web", "systemd:nginx", "systemd", "nginx.service")
ROLE = {"vips": (VIP, SECOND), "hooks": HookPlan(escalation=("/up",)), "services": (WEB,)}
SERVER = PostgresqlPlan("/data", 0, takes_over=True)
PLAN = plan_for("a", "abc", 9000)


def reply_of(core, **process):
    names = [row["name"] for row in core["nodes"]]
    plan = plan_for(names[0], sorted(names), 9000)
    plan = changed(plan, lifecheck=replace(plan.node.lifecheck, is_expected=False))
    return normalize(view(plan, core, ProcessState({}, {}, plan.node.scheduling, **process), None))


def agreed(cluster, names="abc", **process):
    """Return the reply of the first node, after checking that all have the same verdict."""
    first, *others = [reply_of(cluster.status(name), **process) for name in names]
    assert [one["failover"] for one in others] == [first["failover"]] * len(others)
    return first


def listed(body):
    return [(one["node"], one["code"], one["severity"]) for one in health.problems(body)]


def configured(shape, **differences):
    cluster = SelfTestedCluster(shape)
    for name in cluster.names:
        cluster.post(name, role_fact(changed(PLAN, **ROLE | differences.get(name, {}))))
    return cluster


def checks(*rows):
    usual = {"name": "web", "verdict": "down", "on_fail": "report", "reason": "refused"}
    found = validated([usual | row for row in rows])
    return events.FactReported(role.CHECKS, role.encode_checks(found, is_silent=False))


@pytest.mark.parametrize(
    ("a", "b", "text"),
    [
        ({}, {"vips": (VIP,)}, "lacks the VIP 10.0.0.101/24, which a has"),
        ({}, {"vips": (VIP, SECOND._replace(prefix=32))}, "101/32, but a holds the VIP 10.0"),
        ({"vips": MANY}, {"vips": MANY[1:]}, "lacks some VIPs"),
        ({}, {"hooks": HookPlan()}, "lacks the hook escalation"),
        ({}, {"services": ()}, "lacks the service web"),
        ({"services": (replace(WEB, where="promoted"),)}, {}, 'where = "promoted" of web'),
        ({"postgresql": SERVER}, {}, "lacks the [postgresql] table"),
    ],
)
def test_a_standby_that_lacks_a_part_of_the_role_is_not_ready_but_takes_over(a, b, text):
    cluster = configured(WITNESSED, a=a, b=b)
    body = agreed(cluster)
    (problem,) = health.problems(body)
    assert text in problem["text"]
    assert (body["failover"]["state"], health.exit_code(body)) == ("not_ready", 1)
    assert health.switchover(body) == ("b", [problem])
    assert cluster.successor() == "b"


def test_names_interfaces_paths_and_scripts_may_differ():
    own = {
        "vips": (SECOND._replace(name="x", interface="ens3"), VIP),
        "hooks": HookPlan(escalation=("/opt/up", "b")),
        "services": (replace(WEB, params={"device": "/dev/sdc"}),),
    }
    cluster = configured(WITNESSED, b=own, c={"vips": (), "services": ()})
    for name in "ab":
        cluster.post(name, events.HooksSeen((("hook.escalation", name.encode() * 8),)))
    cluster.do("tick 1s")
    assert listed(agreed(cluster)) == []


def test_a_vip_that_only_a_standby_has_is_a_warning_about_the_coordinator():
    body = agreed(configured(THREE, a={"vips": (VIP,)}))
    assert (listed(body), health.exit_code(body)) == ([("a", "vips_missing", "warning")], 0)


def test_an_older_peer_is_noted_as_unverified_and_stays_ready():
    cluster = configured(THREE)
    cluster.post("b", events.FactReported(role.ROLE, b""))
    body = agreed(cluster)
    assert (listed(body), health.exit_code(body)) == ([("b", "unverified", "note")], 0)
    assert headline(body["failover"]) == "ready (b, c)"


def test_a_ready_standby_does_not_count_if_an_unready_one_would_be_elected():
    assert headline(agreed(configured(THREE, c={"vips": ()}))["failover"]) == "ready (b)"
    cluster = configured(THREE, b={"vips": ()})
    body = agreed(cluster)
    assert (body["failover"]["state"], health.switchover(body)) == ("not_ready", ("c", []))
    assert cluster.successor() == "b"


@pytest.mark.parametrize(
    ("check", "effect", "state"),
    [
        ({"on_fail": "report"}, "", "not_ready"),
        ({"on_fail": "priority:-1"}, "", "not_ready"),
        ({"on_fail": "veto"}, "veto b web", "not_ready"),
        ({"on_fail": "release"}, "verdict b b dead", "not_ready"),
        ({"verdict": "up", "overdue": True}, "", "not_ready"),
        ({"verdict": "unknown"}, "", "unknown"),
        ({"verdict": "up"}, "", "ready"),
        ({"verdict": "disarmed", "when": "escalated"}, "", "ready"),
        ({"on_fail": "elsewhere"}, "service a", "unavailable"),
    ],
)
def test_the_checks_of_a_standby_must_pass_unless_they_need_the_role(check, effect, state):
    cluster = SelfTestedCluster(WITNESSED)
    cluster.post("b", checks(check))
    cluster.do(f"{effect}; tick 100ms")
    body = agreed(cluster)
    assert body["failover"]["state"] == state
    assert body["nodes"][1]["checks"]["web"]["verdict"] == check.get("verdict", "down")
    faults = [one for one in listed(body) if one[2] != "note"]
    assert faults == [("b", "check_failed", "problem")] * (state == "not_ready")


@pytest.mark.parametrize("reason", ["refused", "\N{SNOWMAN}" * 200])
def test_a_failing_check_is_published_even_if_not_all_checks_fit(reason):
    fact = checks(*({"name": f"c{n:060}", "verdict": "up"} for n in range(63)), {"reason": reason})
    assert role.checks_of({fact.topic: fact.value})[0]["name"] == "web"


def test_an_alarm_has_the_same_text_and_one_remedy_on_every_node():
    cluster = configured(THREE)
    cluster.post("b", events.AlarmReported("SERVICE_STRAY", "x was active here; stop it at boot"))
    (problem,) = health.problems(agreed(cluster))
    assert (problem["text"], problem["remedy"]) == ("x was active on b", "stop it at boot")


def test_a_long_alarm_is_shortened_to_whole_clauses():
    cluster = configured(THREE)
    cluster.post("b", events.AlarmReported("SERVICE_STRAY", "x was active here; " + "so " * 99))
    assert health.problems(agreed(cluster))[0]["text"] == "x was active on b"


def test_a_pause_without_a_primary_is_an_outage():
    cluster = SelfTestedCluster(WITNESSED)
    cluster.follow_postgresql()
    cluster.do("pause 100s; tick 1s")
    core = cluster.status("c")
    next(row for row in core["nodes"] if row["name"] == "a").update(
        eligible=False, reason_code=ReasonCode.POSTGRESQL
    )
    body = reply_of(core)
    assert listed(body) == [("a", "no_primary", "outage")]
    assert body["failover"]["state"] == "maintenance"


@pytest.mark.parametrize(
    ("fault", "cause", "code"),
    [
        ("verdict b b dead; verdict a a dead", "fails on every reachable node", 1),
        ("drain b 100s; tick 1s; crash a", "b is drained", 1),
        ("service a; crash a", "the service that the VIPs follow runs nowhere", 1),
        ("crash a; crash c", "b has no quorum, with 1 of the 2 votes", 2),
    ],
)
def test_a_missing_coordinator_is_an_outage_with_its_cause(fault, cause, code):
    cluster = SelfTestedCluster(WITNESSED)
    cluster.do(f"{fault}; tick 3s")
    body = reply_of(cluster.status("b"))
    for reply in (body, body | {"failover": None}):  # the second is that of 0.2.0
        first = health.problems(reply)[0]
        assert (first["severity"], health.exit_code(reply)) == ("outage", code)
        assert cause in first["text"]
        assert health.switchover(reply) == (None, [first])


@pytest.mark.parametrize(
    ("shape", "fault", "target"),
    [
        ("nodes 2", "", "b"),
        (WITNESSED, "crash c", "b"),
        (THREE, "cut b c", "b"),
        (THREE, "cut a b", "c"),
        (THREE, "veto b gateway", "c"),
        (THREE, "drain b 100s", "c"),
        ("nodes 3; priority a 99; priority c 50", "", "c"),
    ],
)
def test_a_switchover_goes_where_it_was_predicted(shape, fault, target):
    cluster = SelfTestedCluster(shape)
    cluster.do(f"{fault}; tick 2s")
    assert health.switchover(reply_of(cluster.status("a"))) == (target, [])
    cluster.post("a", events.CommandReceived(1, events.Command.SWITCHOVER, None, "test"))
    cluster.do(f"tick 2s; expect-one-coordinator {target}")


@pytest.mark.parametrize(
    ("target", "why"),
    [("a", "already"), ("c", "witness"), ("x", "no node is called"), (None, "follow a service")],
)
def test_an_impossible_target_is_explained(target, why):
    cluster = SelfTestedCluster(WITNESSED)
    cluster.do("service a; tick 100ms")
    chosen, (obstacle,) = health.switchover(agreed(cluster), target)
    assert (chosen, why in obstacle["text"]) == (None, True)


@pytest.mark.parametrize(("drawback", "order"), [(Drawback.NONE, "bc"), (Drawback.DELAYED, "cb")])
def test_postgresql_ranks_by_drawbacks_and_member_order_rather_than_priority(drawback, order):
    state = payload.KeeperPayload(PrimaryRecord(1, 1, 1, "a"))
    payloads = {"b": state._replace(profile=CandidateProfile(drawback)), "c": state}
    payloads = {name: payload.write(one) for name, one in payloads.items()}
    ranks = node_preferences(changed(PLAN, postgresql=SERVER), payloads, {})
    cluster = SelfTestedCluster("nodes 3; priority a 99; priority c 50")
    assert agreed(cluster, preferences=ranks)["failover"]["candidates"] == [*order]


@pytest.mark.parametrize(("score", "order"), [(1, "bc"), (2, "cb")])
def test_a_promotable_service_ranks_by_its_scores(score, order):
    payloads = {
        name: ServicesPayload({"db": ServiceRow(score=own)}, ranks={"db": DataRank()}).text
        for name, own in (("b", 1), ("c", score))
    }
    body = agreed(SelfTestedCluster(THREE), preferences=node_preferences(PLAN, {}, payloads))
    assert body["failover"]["candidates"] == [*order]


SELF_REPORTED = {*map(code_of, AlarmName), *codes.self_test(), Code.STARTING, Code.NOT_FOLLOWING}
FATAL = {
    "service_failed", "service_replication", "service_stop_failed", "hook_failed", "vip_failed",
    "cannot_escalate", "vip_link_down", "disk_hung", "agent_unusable", "runner_down",
    "check", "role", "unhealthy",
}  # fmt: skip


@pytest.mark.parametrize("shape", [THREE, WITNESSED, FIVE])
def test_a_ready_verdict_never_contradicts_a_listed_problem(shape):
    healthy, dice, states = configured(shape).status("a"), random.Random(1), set()
    facts = {"check": checks({}), "role": role_fact(changed(PLAN, vips=()))}
    for _ in range(120):
        core, broken = copy.deepcopy(healthy), set()
        for row in dice.choices(core["nodes"], k=dice.randint(1, 4)):
            fault = dice.choice(sorted(dice.choice((FATAL, SELF_REPORTED))))
            broken |= {row["name"]} if fault in FATAL else set()
            if fault in facts:
                if row["name"] != "a" or fault == "check":
                    row["facts"][facts[fault].topic] = facts[fault].value
            elif fault == "unhealthy":
                row.update(healthy=False, eligible=False)
            else:
                row["findings"] += ((fault, "why"),)
                row["alarms"] += [fault.upper()] if fault.upper() in AlarmName.__members__ else []
        body = reply_of(core)
        verdict, found = body["failover"], health.problems(body)
        states.add(verdict["state"])
        assert (verdict["state"] == "ready") == bool(verdict["candidates"])
        blocked = {one["node"] for one in found if one["blocking"] or one["blocks_switchover"]}
        assert not {*verdict["candidates"]} & (broken | blocked)
        assert not (verdict["candidates"] and "a" in blocked)
        assert len({(one["node"], one["code"], one["text"]) for one in found}) == len(found)
        assert all(one["remedy"] for one in found if one["severity"] == "problem")
        assert health.exit_code(body) >= health.exit_code(body | {"failover": None})
        assert verdict["state"] != "not_ready" or health.exit_code(body)
    assert states >= {"ready", "not_ready"}


def test_a_failed_service_is_listed_once_with_its_cause_even_on_a_witness():
    cluster = SelfTestedCluster(WITNESSED)
    cluster.post("b", events.AlarmReported("SERVICE_FAILED", "web has failed here: no port"))
    web = {"name": "web", "state": "running", "nodes": {"b": {"state": "failed", "why": "no port"}}}
    for name, services in (("a", {"list": [web]}), ("b", {"list": [web]}), ("c", None)):
        (problem,) = health.problems(reply_of(cluster.status(name), services=services))
        assert problem["text"].endswith("web has failed on b: no port")


@pytest.mark.parametrize(
    ("row", "state"),
    [(ServiceRow("running"), "ready"), (ServiceRow("stopped", barred_until_ms=9), "not_ready")],
)
def test_a_failed_service_blocks_its_node_until_it_runs_again(row, state):
    cluster = SelfTestedCluster(WITNESSED)
    cluster.post("b", events.AlarmReported("SERVICE_FAILED", "web has failed here"))
    body = agreed(cluster, recovered=recovered_nodes({"b": ServicesPayload({"web": row}).text}))
    assert body["failover"]["state"] == state


@pytest.mark.parametrize(
    ("on_a", "on_b", "state"),
    [
        ("promoted", "running", "ready"),
        ("promoted", "stopped", "unknown"),
        ("promoted", "starting", "unknown"),
        ("running", "stopped", "ready"),
    ],
)
def test_a_node_that_reports_itself_eligible_is_not_ready_without_its_replica(on_a, on_b, state):
    states = {"a": on_a, "b": on_b}
    payloads = {node: ServicesPayload({"db": ServiceRow(x)}).text for node, x in states.items()}
    body = agreed(SelfTestedCluster(WITNESSED), stopped_replicas=stopped_replicas(payloads))
    assert body["failover"]["state"] == state


@pytest.mark.parametrize(
    ("on_a", "waiting", "state"),
    [
        ("running", "for data", "unknown"),
        ("promoted", "for web", "ready"),
        ("stopped", "", "ready"),
    ],
)
def test_a_failover_is_not_ready_while_the_coordinator_cannot_promote(on_a, waiting, state):
    sent = ServicesPayload({"db": ServiceRow(on_a)}, waiting=waiting, ranks={"db": DataRank()})
    body = agreed(SelfTestedCluster(WITNESSED), unpromoted=unpromoted_services(sent.text))
    assert body["failover"]["state"] == state
    assert not any(one["blocks_switchover"] for one in body["failover"]["problems"])


@pytest.mark.parametrize(
    ("stopped", "why"), [({}, ""), ({"b": "db"}, "db is not running on b yet")]
)
def test_a_wait_for_health_lasts_until_the_failover_can_be_judged(stopped, why):
    body = agreed(SelfTestedCluster(WITNESSED), stopped_replicas=stopped)
    assert (health.exit_code(body), why_unhealthy(body)) == (0, why)


@pytest.mark.parametrize("is_pending", [False, True])
def test_a_wait_for_health_lasts_until_the_probes_of_the_vips_have_a_result(is_pending):
    """A dead service counts as an outage only after several seconds."""
    body = agreed(SelfTestedCluster(WITNESSED))
    body["vips"] = normalize({"vips": [{"probes": [{"pending": is_pending}]}]})["vips"]
    assert (health.exit_code(body), bool(why_unhealthy(body))) == (0, is_pending)


@pytest.mark.parametrize(
    ("pending", "working", "why"),
    [
        ("80", "80", ""),
        ("80", "443", "b is still probing 10.0.0.100/24 (target: 80)"),
        ("address", "address", "b is still probing 10.0.0.100/24 (target: address)"),
    ],
)
def test_a_wait_for_health_skips_a_service_that_works_for_another_node(pending, working, why):
    """A standby that a firewall excludes needs minutes to confirm that for many VIPs."""
    body = agreed(SelfTestedCluster(WITNESSED))
    rows = [
        {"node": "b", "target": pending, "pending": True},
        {"node": "c", "target": working, "ok": True},
    ]
    body["vips"] = normalize({"vips": [{"address": "10.0.0.100/24", "probes": rows}]})["vips"]
    assert why_unhealthy(body) == why


@pytest.mark.parametrize(
    ("is_changing", "is_joining", "why"),
    [
        (False, True, "b is joining, and has no vote yet"),
        (True, False, "a membership change is in progress"),
        (False, False, ""),
    ],
)
def test_a_wait_for_health_lasts_until_a_new_member_has_its_vote(is_changing, is_joining, why):
    body = agreed(SelfTestedCluster(WITNESSED))
    body["membership"]["changing"] = is_changing
    body["membership"]["seats"][1]["joining"] = is_joining
    assert (health.exit_code(body), why_unhealthy(body)) == (0, why)


KINDS = {
    role.ROLE: role.RoleFact,
    role.CHECKS: role.ChecksFact,
    network.TOPICS[0]: network.NetworkFact,
    probe_facts.TOPIC: probe_facts.ProbeFact,
    postgresql.TOPIC: postgresql.ServerFact,
    drill.SERVED: drill.ServedFact,
    drill.DRILL: drill.DrillFact,
}
WORDS = ("", "a", "b", "1", "ff", "down", "{", "::/0", "silent address", "ok router", "503 80")


def arbitrary(hint, dice):
    """Return a JSON value that mostly has the type `hint`."""
    origin, arguments = get_origin(hint), get_args(hint)
    if dice.random() < 0.05:
        return dice.choice((None, -1, 1e308, [], {}, [[]], "\ud800"))
    if is_typeddict(hint):
        return {key: arbitrary(kind, dice) for key, kind in get_type_hints(hint).items()}
    if origin in (list, dict):
        items = [arbitrary(arguments[-1], dice) for _ in range(dice.randrange(4))]
        return items if origin is list else {dice.choice(WORDS): item for item in items}
    if origin:
        return arbitrary(arguments[0], dice)
    return dice.choice({bool: (True, False), str: WORDS}.get(hint, (0, 1, 300, 2**63 - 1)))


def test_arbitrary_facts_never_raise_an_error():
    core, dice = SelfTestedCluster(THREE).status("a"), random.Random(1)
    plan, codes = changed(PLAN, vips=(VIP,)), set()
    for _ in range(150):
        for row in core["nodes"]:
            values = {topic: arbitrary(kind, dice) for topic, kind in KINDS.items()}
            if isinstance(probes := values[probe_facts.TOPIC], dict):
                probes["id"] = probe_facts.vips_digest([VIP.address])
            row["facts"] = {topic: json.dumps(value).encode() for topic, value in values.items()}
        body = view(plan, core, ProcessState({}, {}, "rt"), None)
        codes |= {one["code"] for one in body["failover"]["problems"]}
    assert codes >= {"vips_missing", "check_failed", "mtu_smaller", "postgresql_disk_hung"}


def test_every_service_that_awaits_promotion_is_named_unless_an_operator_stopped_it():
    rows = {
        "old": ServiceRow("stopped"),
        "cache": ServiceRow("running"),
        "db": ServiceRow("running"),
    }
    orders = {"stop old": LegacyOrder(1, "yes"), "stop db": LegacyOrder(1, "a")}
    sent = ServicesPayload(rows, orders, waiting="for data", ranks=dict.fromkeys(rows, DataRank()))
    assert unpromoted_services(sent.text) == ["cache", "db"]
