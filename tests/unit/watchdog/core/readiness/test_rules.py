"""Single readiness rules, applied to a sample status in which alpha leads and beta stands by."""

import pytest

from tests.unit.watchdog.shell.samples import core_status
from watchdog.conditions.catalog import received
from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.configuration import REMOVED
from watchdog.conditions.model import Impact
from watchdog.core import failover
from watchdog.core.members.roster import CALLED_DEAD_RANK
from watchdog.core.readiness import external, members, network, probes, workloads
from watchdog.core.readiness.evidence import Evidence, Workloads
from watchdog.status import facts
from watchdog.status.diagnosis import encoded
from watchdog.status.external import TOPIC, AddressRow, Holder, encode
from watchdog.status.postgresql import NodeProblem
from watchdog.status.reasons import ReasonCode
from watchdog.status.role import CHECKS, encode_checks


def evidence(*published, **fields):
    core = core_status()
    for row, own in zip(core["nodes"], published, strict=False):
        row["facts"] = own
    return Evidence(core, core["nodes"], Workloads(**fields))


def probed(vips, results):
    common = {"id": f"7 {probes.vips_digest(vips)}", "interfaces": {"eth0": "1"}}
    both = ({"offer": {}}, {"results": results})
    return evidence(*({probes.TOPIC: facts.encode(common | x)} for x in both), vips=vips)


@pytest.mark.parametrize("last", ["", "alpha", "beta"])
def test_a_failing_provider_suggests_a_return_only_to_another_last_holder(last) -> None:
    row = AddressRow(failure="misconfigured", is_leading=True, holder=Holder(1, last))
    found = next(external.problems(evidence({TOPIC: encode({"ip": row})})))
    assert (found.code, found.severity) == (Code.EXTERNAL_ABSENT, Severity.OUTAGE)
    assert (f"quorumdog switchover {last}" in str(found.remedy)) is (last == "beta")


def test_only_a_reachable_coordinator_defines_the_addresses_that_a_standby_needs() -> None:
    cluster = evidence({TOPIC: encode({"ip": AddressRow()})})
    assert [x[:2] for x in external.problems(cluster)] == [("beta", Code.VIPS_MISSING)]
    cluster.coordinator["reachable"] = False
    assert not [*external.problems(cluster)]


@pytest.mark.parametrize(("router", "remedy"), [("10.0.0.1", "switches"), ("10.0.0.2", "ip route")])
def test_a_silent_router_is_blamed_on_the_routes_if_they_differ(router, remedy) -> None:
    links = (
        {"vip": "10.0.0.100", "routers": ["10.0.0.1"], "answering": ["10.0.0.1"]},
        {"vip": "10.0.0.100", "routers": [router], "silent": [router]},
    )
    (found,) = network.problems(evidence(*(network.encode([x], is_partial=False) for x in links)))
    assert found[:2] == ("beta", Code.ROUTER_SILENT)
    assert remedy in str(found.remedy)


@pytest.mark.parametrize("cut_off", [0, 1])
def test_in_gateway_mode_the_node_without_a_gateway_is_blamed_for_a_silent_vip(cut_off) -> None:
    cluster = probed(["10.0.0.100"], {"silent address": "1"})
    cluster.core["two_node"] = {"mode": "gateway"}
    cluster.rows[cut_off]["alarms"] = ["GATEWAY_SILENT"]
    (found,) = probes.problems(cluster)
    assert found.node == cluster.rows[cut_off]["name"]
    assert "the router there" in str(found.text)


def test_each_of_many_vips_gets_only_its_share_of_the_probe_rows() -> None:
    vips = [f"10.0.1.{host}" for host in range(256)]
    cluster = probed(vips, {f"ok {port}": "1" for port in range(1, 20)})
    assert len(probes.status_rows(cluster.core, vips)[0]) == probes.ROWS_MAX // len(vips)


@pytest.mark.parametrize(("node", "impact"), [("alpha", Impact.FAILOVER), ("beta", Impact.LEAD)])
def test_a_restored_server_blocks_every_failover_only_on_the_coordinator(node, impact) -> None:
    (found,) = workloads.problems(evidence(postgresql=[NodeProblem(node, "restored", "why", "")]))
    assert found.impact is impact


def with_check(verdict, on_fail):
    check = {"name": "web", "verdict": verdict, "on_fail": on_fail, "when": "always"}
    encoded_checks = encode_checks([check | {"reason": "", "overdue": False}], is_silent=False)
    return {"facts": {CHECKS: encoded_checks}}


@pytest.mark.parametrize(
    ("fields", "impact"),
    [
        pytest.param({}, Impact.NONE, id="healthy"),
        pytest.param({"rank": (CALLED_DEAD_RANK, 0, 3, 0)}, Impact.FAILOVER, id="called dead"),
        pytest.param(with_check("down", "release"), Impact.FAILOVER, id="failed check"),
        pytest.param(with_check("up", "release"), Impact.NONE, id="passing check"),
        pytest.param(with_check("down", "report"), Impact.NONE, id="check that only reports"),
        pytest.param({"eligible": False}, Impact.FAILOVER, id="ineligible"),
        pytest.param(
            {"eligible": False, "reason_code": ReasonCode.DRAINED}, Impact.NONE, id="drained"
        ),
    ],
)
def test_a_failed_handover_prevents_failover_only_if_the_coordinator_has_failed(
    fields, impact
) -> None:
    cluster = evidence()
    cluster.coordinator.update(fields, findings=((Code.HANDOVER_FAILED, "b lags"),))
    (found,) = (one for one in members.problems(cluster) if one.code == Code.HANDOVER_FAILED)
    assert found.impact is impact


def test_an_outage_survives_the_truncation_of_a_long_list_of_problems() -> None:
    notes = [
        received(None, f"code_{x}", (str(x), ""), Severity.NOTE, Impact.NONE)
        for x in range(failover.PROBLEMS_MAX)
    ]
    outage = received(None, "last", ("down", ""), Severity.OUTAGE, Impact.NONE)
    listed = failover.assess(core_status(), Workloads(), [*notes, outage])["problems"]
    assert len(listed) == failover.PROBLEMS_MAX
    assert encoded(outage) in listed


def test_a_removed_node_does_not_judge_the_members() -> None:
    core = core_status() | {"coordinator": None}
    core["nodes"][1]["reachable"] = False
    removed = REMOVED.at("alpha")
    verdict = failover.assess(core, Workloads(), [removed])
    assert (verdict["state"], verdict["problems"]) == ("unknown", [encoded(removed)])


def test_three_nodes_with_an_indispensable_coordinator_are_not_sent_to_two_node() -> None:
    core = core_status() | {"votes": [{"alpha": 3, "beta": 1, "gamma": 1}]}
    (found,) = failover.assess(core, Workloads())["problems"]
    assert found["code"] == Code.NO_QUORUM
    assert "two_node" not in found["remedy"]


@pytest.mark.parametrize(
    ("leader", "standby", "codes"),
    [
        ({"mtu": 1500}, {"vip": "10.0.9.100", "mtu": 1280}, []),
        ({"discards": ["10.9.0.0/16"]}, {"discards": ["10.9.0.0/16"]}, []),
        (
            {"routes": {"10.0.0.0/24": "direct"}, "silent": ["b"], "answering": ["c"]},
            {"address": "b", "rp_filter": True, "detours": {"10.0.0.0/24": "eth1"}},
            [Code.ROUTE_DIFFERS],
        ),
    ],
)
def test_only_the_cause_of_a_difference_on_the_same_link_is_reported(
    leader, standby, codes
) -> None:
    links = ({"vip": "10.0.0.100"} | one for one in (leader, standby))
    cluster = evidence(*(network.encode([x], is_partial=False) for x in links))
    assert [one.code for one in network.problems(cluster)] == codes


def test_an_incomplete_comparison_is_noted_only_while_there_is_a_coordinator() -> None:
    cluster = evidence({}, network.encode([{"vip": "10.0.0.100"}], is_partial=True))
    assert [x[:2] for x in network.problems(cluster)] == [("beta", Code.NETWORK_UNVERIFIED)]
    cluster.core["coordinator"] = None
    assert not [*network.problems(cluster)]


@pytest.mark.parametrize("detours", [{}, {"0.0.0.0/0": "eth1"}])
def test_strict_rp_filter_with_a_default_route_elsewhere_is_reported_once(detours) -> None:
    leader = {"vip": "10.0.0.100", "routes": {"0.0.0.0/0": "10.0.0.1" if detours else "elsewhere"}}
    standby = leader | {"rp_filter": True, "routes": {"0.0.0.0/0": "elsewhere"}, "detours": detours}
    cluster = evidence(*(network.encode([x], is_partial=False) for x in (leader, standby)))
    (found,) = network.problems(cluster)
    assert (found.code, bool(found.impact)) == (Code.ROUTE_DIFFERS, bool(detours))


def test_links_that_exceed_one_topic_continue_in_the_next() -> None:
    links = [{"vip": f"10.0.{x}.1", "arp_off": "x" * (facts.SIZE_MAX // 2)} for x in range(2)]
    encoded = network.encode(links, is_partial=False)
    assert [*map(bool, encoded.values())] == [True, True, False]
    assert [*network.links_of(encoded)] == ["10.0.0.1", "10.0.1.1"]


def test_probe_results_that_fit_are_all_sent() -> None:
    results = {probes.ProbeKey(0, "80"): "ok", probes.ProbeKey(1, "80"): "refused"}
    assert probes.unpack(probes.pack(results, facts.SIZE_MAX), 2) == results
