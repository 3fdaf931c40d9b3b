"""What the coordinator has lost is its own problem, and leads to a standby that is better."""

import pytest

from tests.unit.watchdog.core.readiness.test_probes import SILENT, probed, problems
from tests.unit.watchdog.core.test_failover import PAIR, THREE, SelfTestedCluster
from watchdog.core.events import FactReported
from watchdog.core.readiness import drill, network
from watchdog.core.readiness.coordinator_network import REMEMBERED_ROUTES_MAX, Baseline
from watchdog.status import health
from watchdog.status.parse import converted, normalize

DEFAULT, ROUTER = "0.0.0.0/0", "10.0.0.1"
UNROUTED = {"routes": {}, "unrouted": [DEFAULT]}
NO_ROUTER = {"answering": [], "silent": [ROUTER]}


def link(**fields):
    healthy = {"vip": "10.0.0.100", "interface": "eth1", "mtu": 1500, "forwards": True}
    healthy |= {"routes": {DEFAULT: ROUTER}, "routers": [ROUTER], "answering": [ROUTER]}
    return converted(network.LinkFact, healthy | fields)


def reply(cluster, **differences):
    for name in cluster.names:
        encoded = network.encode(
            [link(address=name, **differences.get(name, {}))], is_partial=False
        )
        cluster.post(name, FactReported("network", encoded["network"]))
    body = {"coordinator": "a", "coordinator_ready": True, "quorum": {"ok": True}}
    return normalize(body | {"failover": cluster.verdict()})


def faults(body):
    return [(x["node"], x["code"]) for x in health.problems(body) if x["severity"] != "note"]


@pytest.mark.parametrize(
    ("now", "code"),
    [
        ({"arp_off": "arp_ignore"}, "arp_unanswered"),
        (NO_ROUTER, "router_silent"),
        ({"forwards": False}, "forwarding_off"),
        ({"mtu": 1400}, "mtu_smaller"),
        ({"discards": ["192.0.2.0/24"]}, "route_differs"),
        ({"rp_filter": True, "routes": {DEFAULT: "elsewhere"}}, "route_differs"),
    ],
)
def test_a_difference_counts_only_if_the_coordinator_had_it_and_a_standby_has_it(now, code):
    cluster = SelfTestedCluster(THREE)
    lost = now | {"lost": Baseline().including(link(is_router=True)).lost_by(link(**now))}
    never_had = now | {"lost": Baseline().including(link(**now)).lost_by(link(**now))}
    assert faults(reply(cluster, a=lost)) == [("a", code)]
    assert not faults(reply(cluster, a=never_had))
    assert not faults(reply(cluster, a=lost, b=now, c=now))


def test_a_lost_route_fails_the_status_and_a_drill_but_not_the_switchover():
    body = reply(SelfTestedCluster(THREE), a=UNROUTED)
    assert (health.exit_code(body), body["failover"]["state"]) == (1, "ready")
    assert health.switchover(body, "b") == ("b", [])
    assert "a has no IPv4 default route" in drill.refusal(body, ["b"])["text"]


@pytest.mark.parametrize(
    ("on_b", "commands", "start"),
    [
        ({}, "", "run `quorumdog switchover b`"),
        ({"routes": {}}, "", "run `quorumdog switchover c`"),
        ({"mtu": 1400}, "", "run `quorumdog switchover c`"),
        ({"routes": {}}, "drain c 100s; tick 100ms", "compare `ip route`"),
    ],
)
def test_the_remedy_names_only_a_standby_that_is_better_and_ready(on_b, commands, start):
    cluster = SelfTestedCluster(THREE)
    cluster.do(commands)
    (found,) = (x for x in health.problems(reply(cluster, a=UNROUTED, b=on_b)) if x["node"] == "a")
    assert found["remedy"].startswith(start)


def test_a_coordinator_that_hears_no_arp_does_not_make_the_standbys_unready():
    deaf = {"answering": [], "silent": [ROUTER, "b", "c"], "lost": ["routers"]}
    hearing = {"answering": [ROUTER, "a"]}
    body = reply(SelfTestedCluster(THREE), a=deaf, b=hearing, c=hearing)
    assert faults(body) == [("a", "router_silent")]


@pytest.mark.parametrize(("b_hears", "blamed"), [([ROUTER], "a"), ([], "b")])
def test_in_a_pair_a_coordinator_that_answers_no_arp_is_blamed_for_the_vip(b_hears, blamed):
    cluster = probed(PAIR, "", SILENT)
    body = reply(cluster, a={"answering": [ROUTER, "b"]}, b={"answering": b_hears, "silent": ["a"]})
    assert [one["node"] for one in problems(cluster)] == [blamed]
    assert ("the firewall of a" in problems(cluster)[0]["remedy"]) == (blamed == "a")
    assert (("a", "arp_unanswered") in faults(body)) == (blamed == "a")


def test_the_baseline_forgets_only_its_oldest_routes():
    baseline, networks = Baseline(), [f"10.{x}.0.0/16" for x in range(REMEMBERED_ROUTES_MAX)]
    for one in networks:
        baseline = baseline.including(link(routes={DEFAULT: ROUTER, one: ROUTER}))
    standby = link(routes=dict.fromkeys([DEFAULT, *networks], ROUTER))
    assert [*baseline.needed_routes([standby])] == [DEFAULT, *networks[1:]]


def test_routes_that_could_not_be_read_do_not_make_an_old_blackhole_look_new():
    usual = link(discards=["192.0.2.0/24"])
    baseline = Baseline().including(usual).including(link(), is_partial=True)
    assert baseline.lost_by(usual) == []
