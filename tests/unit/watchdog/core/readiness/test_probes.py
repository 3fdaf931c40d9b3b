"""The results of all observers become an outage, or a problem of the node that has the fault."""

import pytest

from tests.unit.watchdog.core.test_failover import PAIR, THREE, WITNESSED, SelfTestedCluster
from watchdog.core.events import FactReported
from watchdog.core.readiness import probes
from watchdog.core.readiness.evidence import Workloads
from watchdog.core.readiness.probes import ProbeKey, mask_of, pack, unpack
from watchdog.status import facts

VIP = ("10.0.0.100",)
OK, SILENT = "ok address", "silent address"
ROUTED, ALONE = f"{SILENT}, ok router", f"{SILENT}, silent router"
CODES = ("vip_unreachable", "vip_network", "service_unreachable", "service_unverified")


def publish(cluster, node, results, vips=VIP, epoch=1, **more) -> None:
    mask = mask_of(range(len(vips)))
    fact = {
        "id": f"{epoch} {probes.vips_digest(vips)}",
        "offer": {} if node == "a" else None,
        "results": dict.fromkeys((x for x in results.split(", ") if x and "router" not in x), mask),
        "interfaces": {"eth1": mask},
    }
    cluster.post(node, FactReported(probes.TOPIC, facts.encode(fact | more)))
    if "router" in results:
        link = {"vip": vips[0], "interface": "eth1", "address": node, "routers": ["10.0.0.1"]}
        link["answering" if "ok router" in results else "silent"] = link["routers"]
        cluster.post(node, FactReported("network", facts.encode({"links": [link]})))


def probed(shape, *results, vips=VIP):
    cluster = SelfTestedCluster(shape)
    for node, found in zip("abc", results, strict=False):
        publish(cluster, node, found, vips)
    return cluster


def problems(cluster, vips=VIP):
    return [x for x in cluster.verdict(Workloads(vips=vips))["problems"] if x["code"] in CODES]


@pytest.mark.parametrize(
    ("shape", "results", "blamed", "words"),
    [
        (THREE, ("", SILENT, OK), "b problem", "eth1 on b cannot reach 10.0.0.100, although c can"),
        (THREE, ("", "other_interface address", OK), "b problem", "connected to another network"),
        (THREE, ("", SILENT, SILENT), "a outage", "b and c cannot reach 10.0.0.100 on a"),
        (THREE, ("ok router", ROUTED, ROUTED), "a outage", "b and c cannot reach"),
        (THREE, ("ok router", ALONE, ALONE), "b problem, c problem", "nor the router"),
        (THREE, ("silent router", ROUTED, OK), "a outage", "answers b but not a"),
        (WITNESSED, ("", SILENT, OK), "b problem", "although c can"),
        (WITNESSED, ("", SILENT, SILENT), "a outage", "b and c cannot reach"),
        (WITNESSED, ("", SILENT, "no_link address"), "b problem", "one of the two nodes"),
        (PAIR, ("", SILENT), "b problem", "one of the two nodes"),
        (PAIR, ("silent router", ALONE), "b problem", "one of the two nodes"),
        (PAIR, ("ok router", ALONE), "b problem", "nor the router"),
        (PAIR, ("silent router", ROUTED), "a outage", "answers b but not a"),
        (PAIR, ("", f"{SILENT}, silent 80"), "b problem", "one of the two nodes"),
        (PAIR, ("", f"{OK}, silent 80"), "a outage", "does not answer, as seen from b"),
        (PAIR, ("", "refused postgresql"), "a outage", "PostgreSQL at 10.0.0.100 on a refuses"),
        (PAIR, ("", "refused 80"), "a outage", "port 80 at 10.0.0.100 on a refuses"),
        (PAIR, ("", "503 http://10.0.0.100/"), "a outage", "0.100/ on a returns HTTP status 503"),
        (THREE, ("", "silent 80", "silent 80"), "a outage", "as seen from b and c"),
        (THREE, ("", "routed address, undelivered 80"), "a outage", "does not answer"),
        (THREE, ("", "silent 80", "ok 80"), "b note", "works for another node"),
        (PAIR, ("", "refused 25, refused /up"), "a outage", "(URL /up and port 25) on a refuses"),
        (PAIR, ("", "never_open postgresql"), "None warning", "never accepted a connection from b"),
        (PAIR, ("", "no_path 80"), "b note", "may have no route"),
    ],
)
def test_a_failure_is_attributed_by_a_third_party(shape, results, blamed, words) -> None:
    found = problems(probed(shape, *results))
    assert ", ".join(f"{one['node']} {one['severity']}" for one in found) == blamed
    assert words in found[0]["text"]
    assert found[0]["blocking"] == ("problem" in blamed)


@pytest.mark.parametrize(
    "results",
    [
        (OK, OK),
        (OK, SILENT),
        ("", SILENT),
        ("ok 80", "refused 80"),
        (SILENT, "changing address"),
        ("changing address, silent 80", ""),
        ("no_path address", "no_link address"),
        ("proxied address", "a_later_outcome address"),
        ("suspended 80, unused postgresql", "no_path 80"),
    ],
)
def test_an_inconclusive_probe_is_not_reported_as_a_problem(results) -> None:
    assert not problems(probed(WITNESSED, "", *results))


def test_many_vips_with_one_fault_are_one_problem() -> None:
    vips = [f"10.0.1.{host}" for host in range(256)]
    (found,) = problems(probed(THREE, "", SILENT, SILENT, vips=vips), vips)
    assert "10.0.1.2 and 253 more on a" in found["text"]


def test_results_do_not_outlive_a_move_or_a_change_of_the_vips() -> None:
    cluster = probed(THREE, "", ROUTED)

    def rows():
        (found,) = probes.status_rows(cluster.status("c"), VIP)
        return [(x["node"], x["target"], x["ok"], x["pending"], x["outage_s"]) for x in found]

    assert rows() == [("b", "address", False, False, None)]
    assert not problems(cluster, ["10.0.0.101"])
    publish(cluster, "a", "", epoch=2)
    assert not problems(cluster)
    assert rows() == [("b", "all", None, True, None)]
    publish(cluster, "b", OK, epoch=2, outage={"vip": 0, "target": "address", "ms": 250})
    assert rows() == [("b", "address", True, False, 0.25)]


def test_failures_are_kept_when_the_results_do_not_fit() -> None:
    results = {ProbeKey(vip, str(8000 + vip)): "ok" for vip in range(255)}
    results[ProbeKey(255, "9000")] = "refused"
    packed = pack(results, 500)
    assert 400 < len(facts.encode(packed)) <= 500
    assert unpack(packed, 256).items() <= results.items()
    assert ProbeKey(255, "9000") in unpack(packed, 256)
    assert not unpack({OK: "not a mask"}, 256)


def test_a_vip_that_waits_for_its_first_turn_is_pending() -> None:
    vips = ["10.0.0.100", "10.0.0.101"]
    cluster = probed(THREE, "", vips=vips)
    publish(cluster, "b", "", vips, queued=mask_of([1]))
    rows = probes.status_rows(cluster.status("c"), vips)
    assert [[row["pending"] for row in vip] for vip in rows] == [[], [True]]


def test_a_certificate_that_all_observers_see_ending_is_one_warning() -> None:
    cluster = probed(THREE, "")
    for node in "bc":
        publish(cluster, node, OK, certificate={"target": "https://shop/"})
    found = cluster.verdict(Workloads(vips=VIP))["problems"]
    assert [(x["code"], x["severity"]) for x in found] == [("certificate_expiring", "warning")]


@pytest.mark.parametrize("promotes", [True, False])
def test_a_stop_is_advised_for_a_blocked_primary_only_if_a_promotion_follows(promotes) -> None:
    found = probed(PAIR, "", "silent postgresql").verdict(Workloads(vips=VIP, promotes=promotes))
    assert any("stop quorumdog on a" in one["remedy"] for one in found["problems"]) == promotes
