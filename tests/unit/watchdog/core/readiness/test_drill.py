"""Which evidence counts against a node in a drill."""

import re

import pytest

from watchdog.conditions import catalog, cluster, network
from watchdog.conditions.codes import Severity
from watchdog.conditions.occurrence import TEXT_ONLY
from watchdog.core.readiness import drill
from watchdog.status import findings
from watchdog.status.diagnosis import encoded
from watchdog.status.parse import normalize

BODY = normalize({"coordinator": "b", "vips": [{"address": "fd00::1/64"}]})


def seen(**outcomes):
    reports = {node: {"results": {f"{outcome} 80": "1"}} for node, outcome in outcomes.items()}
    return drill.by_endpoint(BODY, reports)


@pytest.mark.parametrize(
    ("before", "after", "is_lost"),
    [
        (seen(b="ok"), seen(a="refused"), True),
        (seen(b="ok", c="ok"), seen(a="502", c="502"), True),
        (seen(b="ok", c="ok"), seen(a="silent", c="ok"), False),
        (seen(b="ok", c="ok"), seen(a="ok", c="silent"), True),
        (seen(b="ok", c="silent"), seen(c="silent"), False),
        (seen(b="refused"), seen(a="refused"), False),
        (seen(b="ok"), seen(a="not_sent"), False),
    ],
)
def test_a_port_is_lost_if_it_now_fails_for_all_or_for_the_same_node(
    before, after, is_lost
) -> None:
    assert bool(drill.lost_endpoints(before, after)) is is_lost


def test_a_missing_result_is_reported_as_not_verified() -> None:
    gaps = drill.gaps(BODY, seen(b="ok"), seen(), None)
    assert "fd00::1 on b, which no other node has reached" in gaps


def test_fencing_and_a_silent_router_are_reported_as_not_verified() -> None:
    gaps = " ".join(drill.gaps(BODY | {"two_node": {"mode": "fence"}}, seen(), seen(), None))
    assert "fence devices" in gaps
    assert "clients behind a router" in gaps


def test_only_web_ports_receive_a_request() -> None:
    assert [*drill.targets_for(BODY, [3306, 8080])] == ["3306", "8080", "http://[fd00::1]:8080/"]


@pytest.mark.parametrize(
    ("verdict", "pending", "is_doubtful"),
    [("up", "", False), ("up", "failing, 1 of 3", True), ("unknown", "", True), ("down", "", True)],
)
def test_a_check_must_pass_and_not_merely_be_undecided(verdict, pending, is_doubtful) -> None:
    body = normalize({"lifecheck": {"checks": [{"verdict": verdict, "pending": pending}]}})
    assert bool(drill.doubtful_check(body)) is is_doubtful


def reply(*problems, **fields):
    """Return a status in which b is the coordinator, and a could take over."""
    nodes = [{"name": name, "eligible": True, "reachable": True} for name in "ab"]
    failover = {"successors": ["a"], "problems": [*problems]}
    return normalize(BODY | {"nodes": nodes, "failover": failover} | fields)


def reached(*targets):
    return drill.by_endpoint(BODY, {"a": {"results": {f"ok {x}": "1" for x in targets}}})


@pytest.mark.parametrize(
    ("fields", "targets", "words"),
    [
        ({"coordinator_ready": False}, ["a"], "no coordinator is ready"),
        ({}, ["a", "b"], "b is the coordinator"),
        ({}, [], "no standby"),
        ({"nodes": [{"name": "b", "eligible": False}]}, ["a"], "could not take the service back"),
        ({"planned_work": [{"kind": "drain", "node": "b"}]}, ["a"], "b is drained"),
    ],
)
def test_a_drill_that_could_not_go_and_return_is_refused(fields, targets, words) -> None:
    assert words in drill.refusal(reply(**fields), targets)["text"]


def test_a_drained_standby_and_a_distant_switchover_do_not_interfere() -> None:
    work = [{"kind": "drain", "node": "c"}, {"kind": "switchover", "left_s": 3600.0}]
    assert drill.interference(reply(planned_work=work), "b") is None


def test_a_lost_role_is_explained_by_the_hook_then_a_new_problem_then_the_move() -> None:
    disk, hook = (
        {"node": "a", "code": code, "text": code, "severity": "problem"}
        for code in ("disk_hung", "hook_failed")
    )
    moved = reply(disk, last_move={"from": "a", "reason": "lease lost"})
    assert drill.stepped_down(reply(), reply(disk, hook), "a")["text"] == "hook_failed"
    assert drill.stepped_down(reply(), moved, "a")["text"] == "disk_hung"
    assert drill.stepped_down(reply(disk), moved, "a")["text"].endswith(": lease lost")


def test_an_early_answer_of_the_address_does_not_shorten_the_outage_of_a_server() -> None:
    body = reply(vips=[{"probes": [{"target": "address", "outage_s": 0.1}]}])
    assert drill.outage_s(body, reached("address"), 2.0) == 0.1
    assert drill.outage_s(body, reached("address", "80"), 2.0) == 2.0


@pytest.mark.parametrize(
    ("target", "error", "port", "remedy"),
    [
        ("router", "does not answer", None, "stale neighbour entry"),
        ("address", "does not answer", None, "check the network"),
        ("25", "refuses connections", 25, "--ignore-port 25"),
        ("https://[fd00::1]/", "has an expired certificate", 443, "current certificate"),
    ],
)
def test_the_remedy_for_a_lost_endpoint_fits_its_kind(target, error, port, remedy) -> None:
    found = drill.describe_loss("b", drill.Endpoint("fd00::1", target), error, port)
    assert "fd00::1" in found["text"]
    assert remedy in found["remedy"]


def test_the_evidence_names_who_verified_what() -> None:
    body = reply(external=[{"address": "192.0.2.1", "state": "here"}])
    assert drill.evidence(body, reached("router", "80", "address"), None) == [
        "verified on b: takeover",
        "verified by the provider: 192.0.2.1",
        "verified from a: fd00::1, port 80 at fd00::1, the gateway's replies to fd00::1",
    ]


@pytest.mark.parametrize(("target", "words"), [("80", "logins"), ("address", "no TCP port")])
def test_with_a_working_router_only_the_server_remains_unverified(target, words) -> None:
    answers = reached("router", target)
    (gap,) = drill.gaps(BODY, answers, answers, {})
    assert words in gap


def test_routed_and_surplus_vips_are_reported_as_not_verified() -> None:
    probes = [{"detail": drill.describe_outcome("routed")}]
    vips = [{"address": f"fd00::{x}/128", "probes": probes} for x in range(drill.VIPS_MAX + 1)]
    gaps = " ".join(drill.gaps(reply(vips=vips), {}, {}, {}))
    assert f"beyond the first {drill.VIPS_MAX} VIPs" in gaps
    assert "the route to the VIP" in gaps


@pytest.mark.parametrize(("kind", "remedy"), [("pause", "resume"), ("switchover", "--cancel")])
def test_a_pause_or_an_imminent_switchover_prevents_a_drill(kind, remedy) -> None:
    body = reply(planned_work=[{"kind": kind, "left_s": 60.0}])
    assert remedy in drill.refusal(body, ["a"])["remedy"]


def test_a_healthy_standby_is_visited_and_a_drained_one_is_left_out() -> None:
    body = reply(nodes=[*reply()["nodes"], {"name": "c", "drained": True}])
    assert drill.standbys(body, ()) == (["a"], ["c, which is drained"])
    assert drill.refusal(body, ["a"]) is None


def test_a_stored_remedy_is_ascii_and_does_not_refer_to_status() -> None:
    assert drill.lasting_remedy(drill.failure("b", "", "mount /caf\u00e9")) == "mount /caf?"
    assert drill.lasting_remedy(drill.unexplained("b", "", "reworded")) == ""


def test_no_problem_leaves_the_advice_to_move_or_to_look_again_after_a_drill() -> None:
    """If this fails, declare the `repair` of the condition."""
    for subject in catalog.SUBJECTS:
        for name, one in catalog.declared_in(subject).items():
            if one.code not in drill.RETESTED:
                problem = encoded(one.at("b", **subject.SAMPLES)) | {"severity": "outage"}
                kept = drill.lasting_remedy(drill.outage(reply(problem)))
                assert not re.search(f"^{network.MOVE_FIRST}|quorumdog (status|drill)", kept), name


CIRCULAR = "c cannot lead: see `quorumdog status`"


@pytest.mark.parametrize(
    "problem",
    [
        findings.problem("b", cluster.HANDOVER_FAILED, CIRCULAR),
        findings.of_alarm("b", "HANDOVER_FAILED", CIRCULAR, TEXT_ONLY),
        findings.of_alarm("b", "SWITCHOVER_FAILED", CIRCULAR, TEXT_ONLY),
        findings.verbatim("b", "of_a_newer_version", CIRCULAR, Severity.PROBLEM),
    ],
)
def test_a_circular_remedy_that_a_node_has_sent_is_reported_but_not_stored(problem) -> None:
    found = drill.new_problem(reply(), reply(encoded(problem)), "b")
    assert (found["remedy"], drill.lasting_remedy(found)) == ("see `quorumdog status`", "")


def test_the_repair_of_an_unreachable_vip_is_its_remedy_without_the_switchover() -> None:
    problem = encoded(network.VIP_UNANSWERED.at("b", repair="check the cable"))
    assert drill.lasting_remedy(drill.outage(reply(problem))) == "check the cable"


def test_a_variant_with_another_remedy_does_not_inherit_the_repair() -> None:
    assert network.VIP_UNREACHABLE.variant(remedy="wait").repair is None


def test_a_lost_port_is_also_described_without_its_node() -> None:
    lost = drill.describe_loss("b", drill.Endpoint("fd00::1", "80"), "is silent", None)
    for found in (lost, drill.missing_udp_port("b", {53}, {"udp_ports": []})):
        assert found["text"] == f"on b, {found['detail']}"


def test_only_a_service_failure_since_the_move_counts() -> None:
    before, after = (
        reply(services={"list": [{"name": "web", "nodes": {"b": {"fail_count": count}}}]})
        for count in (1, 2)
    )
    assert drill.failed_service(before, before, "b") == ""
    assert drill.failed_service(before, after, "b") == "service web failed on b"


def test_the_service_returns_to_a_proven_node_and_never_to_a_failed_one() -> None:
    assert drill.fallbacks(reply(), ["a"], ()) == ["a", "b"]
    assert drill.fallbacks(reply(), ["a"], {"a"}) == ["b"]


def test_one_unconfirmed_probe_makes_the_result_pending() -> None:
    assert not drill.is_pending(reply())
    assert drill.is_pending(reply(vips=[{"probes": [{"pending": False}, {"pending": True}]}]))


def test_without_a_vip_only_the_takeover_is_verified() -> None:
    body = reply(vips=[])
    assert drill.evidence(body, {}, None) == ["verified on b: takeover"]
    (gap,) = drill.gaps(body, {}, {}, {})
    assert "no VIP is configured" in gap


@pytest.mark.parametrize("forwards", [False, True])
def test_the_drill_of_a_router_says_that_it_has_forwarded_no_packet(forwards) -> None:
    gaps = drill.gaps(BODY, seen(), seen(), {"forwards": forwards, "has_fence": False})
    assert (drill.FORWARDING in gaps) is forwards


@pytest.mark.parametrize(("ports", "fails"), [([53, 67], False), ([67], True), (None, False)])
def test_a_udp_server_must_listen_on_each_node(ports, fails) -> None:
    assert bool(drill.missing_udp_port("b", {53}, {"udp_ports": ports})) is fails


def test_only_an_objection_to_stopping_a_server_refuses_a_drill() -> None:
    results = {"a": None, "b": {"objection": ""}}
    assert drill.objection(results) is None
    assert drill.objection(results | {"c": {"objection": "no key"}})["node"] == "c"


def test_a_failed_script_counts_against_its_own_node() -> None:
    body = reply({"node": "a", "code": "notify_failed"})
    assert (bool(drill.failed_script(body, "a")), drill.failed_script(body, "b")) == (True, None)


@pytest.mark.parametrize(("observer", "is_pending"), [("a", False), ("c", True)])
def test_a_drill_awaits_each_observer_but_not_the_turn_of_each_vip(observer, is_pending) -> None:
    rows = {"node": "a", "target": "80"}, {"node": observer, "target": "all", "pending": True}
    assert drill.is_pending(normalize({"vips": [{"probes": [row]} for row in rows]})) is is_pending


@pytest.mark.parametrize(("pending", "failing"), [("reworded", True), ("failing", False)])
def test_the_words_of_a_current_check_do_not_decide(pending, failing) -> None:
    check = {"verdict": "up", "pending": pending, "failing": failing}
    assert bool(drill.doubtful_check(normalize({"lifecheck": {"checks": [check]}}))) is failing
