"""What one node knows of a service that may still run on another survives, and reaches the rest."""

import json

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import Cluster, running, service
from watchdog.resources.services.rules import payload, summary
from watchdog.resources.services.rules.payload import ServicesPayload
from watchdog.resources.services.rules.strays import ENDED_MAX


def with_stray_on_c(*, has_fence=True, cut="") -> Cluster:
    cluster = running(service("app"), has_fence=has_fence)
    cluster.cut = set(cut)
    cluster.real["c", "app"] = "running"
    cluster.failing.add("c stop app")
    cluster.nodes["c"].fencing.has_stray = True
    assert cluster.settle(30_000) == ["c stop app"]
    return cluster


def stop_the_stray(cluster: Cluster) -> list[str]:
    cluster.failing.clear()
    done = cluster.settle(60_000)
    cluster.nodes["c"].fencing.has_stray = False
    return done + cluster.settle()


def reboot(cluster: Cluster, names: str) -> None:
    for name in names:
        cluster.payloads[name] = payload.read(summary.stored_of(cluster.nodes[name]).text)
        cluster.reboot(name)


def is_c_fenced_before_a_restart(cluster: Cluster) -> bool:
    cluster.away, cluster.real["c", "app"] = {"c"}, "stopped"
    cluster.crash("a", "app")
    has_started = "a start app" in cluster.settle()
    assert has_started == (cluster.nodes["a"].fencing.target is None)
    return not has_started


@pytest.mark.parametrize("has_fence", [False, True])
def test_a_stray_instance_is_remembered_after_all_others_have_rebooted(has_fence):
    cluster = with_stray_on_c(has_fence=has_fence)
    cluster.away = {"c"}
    reboot(cluster, "ab")
    cluster.elect("b")
    assert cluster.settle() + cluster.settle(9_000) == []
    cluster.real["c", "app"] = "stopped"
    if has_fence:
        cluster.nodes["b"].fencing.ended("", cluster.now)
    assert cluster.settle(1_000) == ["b start app"]


@pytest.mark.parametrize("has_fence", [False, True])
def test_a_coordinator_hears_of_a_stray_instance_and_its_stop_through_a_peer(has_fence):
    cluster = with_stray_on_c(has_fence=has_fence, cut="ac")
    cluster.crash("a", "app")
    assert "a start app" not in cluster.settle() + cluster.settle(60_000)
    assert stop_the_stray(cluster) == ["c stop app", "a start app"]
    assert cluster.nodes["a"].fencing.target is None


def test_a_node_that_missed_the_stop_of_a_stray_instance_does_not_fence():
    cluster = with_stray_on_c()
    cluster.away = {"a"}
    stop_the_stray(cluster)
    assert not is_c_fenced_before_a_restart(cluster)


def test_an_outdated_report_does_not_clear_a_stray_instance():
    cluster = with_stray_on_c(cut="ac")
    cluster.cut = set()
    cluster.payloads["c"] = running(service("app"), has_fence=True).payloads["c"]
    cluster.step("a")
    assert is_c_fenced_before_a_restart(cluster)


@pytest.mark.parametrize("is_probed", [False, True])
def test_a_rebooted_node_clears_its_record_only_after_a_probe(is_probed):
    cluster = with_stray_on_c()
    cluster.hanging = set() if is_probed else {"c monitor app"}
    reboot(cluster, "c")
    cluster.settle()
    assert is_c_fenced_before_a_restart(cluster) != is_probed


def test_late_news_of_a_fence_does_not_clear_a_newer_stray_instance():
    cluster = with_stray_on_c()
    assert is_c_fenced_before_a_restart(cluster)
    cluster.nodes["a"].fencing.ended("", cluster.now)
    cluster.away = {"a"}
    cluster.settle()
    assert is_c_fenced_before_a_restart(cluster)


def test_the_peers_clear_the_record_of_a_downgraded_node():
    cluster = with_stray_on_c()
    cluster.payloads["c"] = ServicesPayload(machine="c@::3")
    cluster.step("b")
    assert not is_c_fenced_before_a_restart(cluster)


@pytest.mark.parametrize(
    "field", [{"strays": {"c": "1"}}, {"strays": {"c": -1}}, {"unstopped": [["app"]]}]
)
def test_a_payload_with_invalid_suspects_is_refused(field):
    assert payload.read(json.dumps(json.loads(ServicesPayload().text) | field)) is None


def reboot_c_with_a_new_stray(cluster: Cluster) -> None:
    reboot(cluster, "c")
    cluster.real["c", "app"] = "running"
    cluster.nodes["c"].fencing.has_stray = True
    cluster.settle()


def test_a_new_stray_instance_outranks_a_fence_that_its_only_observer_has_missed():
    cluster = with_stray_on_c()
    for away in ("bc", "b"):  # only `a` counts this return
        cluster.away = set(away)
        cluster.step("a")
    assert is_c_fenced_before_a_restart(cluster)
    cluster.nodes["b"].fencing.strays.serials = {}
    cluster.nodes["a"].fencing.ended("", cluster.now)
    cluster.away = {"a"}
    reboot_c_with_a_new_stray(cluster)
    assert is_c_fenced_before_a_restart(cluster)


def test_a_slow_fence_agent_does_not_clear_an_instance_from_after_the_reboot():
    cluster = with_stray_on_c(cut="ac")
    assert is_c_fenced_before_a_restart(cluster)
    cluster.away = set()
    reboot_c_with_a_new_stray(cluster)
    cluster.nodes["a"].fencing.ended("", cluster.now)
    assert is_c_fenced_before_a_restart(cluster)
    cluster.nodes["a"].fencing.ended("", cluster.now)
    assert cluster.settle() == ["a start app"]


def hear_of_a_stray_on_c_without_its_runner(cluster: Cluster, away: str) -> None:
    cluster.silent, cluster.stuck, cluster.with_stray = {"c"}, {"c"}, {"c"}
    cluster.away = set(away)
    cluster.settle()


@pytest.mark.parametrize("is_agent_slow", [False, True])
def test_an_old_fence_does_not_clear_a_new_stray_instance_whose_runner_hangs(is_agent_slow):
    cluster = with_stray_on_c()
    assert is_c_fenced_before_a_restart(cluster)
    cluster.nodes["b"].fencing.strays.serials = {}  # it has missed the first instance
    if not is_agent_slow:
        cluster.nodes["a"].fencing.ended("", cluster.now)
    hear_of_a_stray_on_c_without_its_runner(cluster, away="a")
    assert is_c_fenced_before_a_restart(cluster)
    if is_agent_slow:
        cluster.nodes["a"].fencing.ended("", cluster.now)
        assert is_c_fenced_before_a_restart(cluster)
    cluster.nodes["a"].fencing.ended("", cluster.now)
    assert cluster.settle() == ["a start app"]


def test_an_observer_that_has_stalled_during_a_fence_reports_the_stray_instance_again():
    cluster = running(service("app"), has_fence=True)
    hear_of_a_stray_on_c_without_its_runner(cluster, away="")
    cluster.silent.add("b")
    assert is_c_fenced_before_a_restart(cluster)
    cluster.nodes["a"].fencing.ended("", cluster.now)
    cluster.election = cluster.election._replace(has_stalled=True)
    hear_of_a_stray_on_c_without_its_runner(cluster, away="a")
    assert is_c_fenced_before_a_restart(cluster)


def test_a_runner_that_resumes_clears_what_the_peers_have_heard_in_its_place():
    cluster = with_stray_on_c()
    hear_of_a_stray_on_c_without_its_runner(cluster, away="")
    cluster.silent, cluster.stuck, cluster.with_stray = set(), set(), set()
    stop_the_stray(cluster)
    assert not is_c_fenced_before_a_restart(cluster)


def test_a_node_that_was_fenced_before_storing_its_serial_does_not_use_it_again():
    cluster = with_stray_on_c()
    assert is_c_fenced_before_a_restart(cluster)
    cluster.nodes["a"].fencing.ended("", cluster.now)
    cluster.nodes["b"].fencing.strays.serials = cluster.nodes["c"].fencing.strays.serials = {}
    cluster.away = {"a", "c"}
    cluster.step("b")
    cluster.away, cluster.now = {"a"}, cluster.now + 10_000
    reboot_c_with_a_new_stray(cluster)
    assert is_c_fenced_before_a_restart(cluster)


@pytest.mark.parametrize("has_returned", [False, True])
def test_a_takeover_clears_no_stray_instance_of_a_peer_that_was_heard_since(has_returned):
    cluster = running(service("app"), has_fence=True)
    hear_of_a_stray_on_c_without_its_runner(cluster, away="b")
    cluster.election = cluster.election._replace(
        vote_source="fence", declared_off=("c",), peer_returned=has_returned
    )
    assert is_c_fenced_before_a_restart(cluster) == has_returned


def test_a_stop_is_awaited_that_a_peer_has_heard_of_but_not_its_runner():
    cluster = running(service("app"))
    cluster.away = {"c"}
    cluster.election = cluster.election._replace(relayed_stops=(("c", "b"),))
    cluster.crash("a", "app")
    assert "a start app" not in cluster.settle()
    cluster.election = cluster.election._replace(relayed_stops=())
    assert cluster.settle() == ["a start app"]


@pytest.mark.parametrize("is_runner_hung", [False, True])
def test_an_old_fence_clears_no_report_of_nodes_that_lost_their_state_and_time(is_runner_hung):
    cluster = with_stray_on_c()
    if is_runner_hung:
        hear_of_a_stray_on_c_without_its_runner(cluster, away="")
    assert is_c_fenced_before_a_restart(cluster)
    cluster.nodes["a"].fencing.ended("", cluster.now)
    now, cluster.now, cluster.away = cluster.now, 1, {"a"}
    cluster.nodes["b"].fencing.strays.serials = cluster.nodes["c"].fencing.strays.serials = {}
    reboot(cluster, "b")
    reboot_c_with_a_new_stray(cluster)
    cluster.now = now
    assert is_c_fenced_before_a_restart(cluster)
    cluster.nodes["a"].fencing.ended("", cluster.now)
    assert cluster.settle() == ["a start app"]


def test_the_records_stay_small_however_often_a_runner_restarts():
    cluster = with_stray_on_c()
    for _ in range(2 * ENDED_MAX):
        cluster.restart("b")
        cluster.settle()
    assert {len(x.strays) for x in cluster.payloads.values()} == {ENDED_MAX + 1}
    stop_the_stray(cluster)
    assert not is_c_fenced_before_a_restart(cluster)


def test_an_outdated_payload_with_many_reports_causes_only_one_fence():
    cluster = running(service("app"), has_fence=True)
    reports = {f"c/{number}": 1 for number in range(2 * ENDED_MAX)}
    cluster.nodes["b"].fencing.strays.merge(reports)
    assert is_c_fenced_before_a_restart(cluster)
    cluster.nodes["a"].fencing.ended("", cluster.now)
    for _ in range(3):
        cluster.step("a")
        assert cluster.nodes["a"].fencing.target is None


def test_a_runner_that_names_one_stop_does_not_hide_that_of_a_service_which_it_lacks():
    cluster = running(service("app"), service("other"))
    cluster.reload(service("other"), on="b")
    cluster.cut = set("ac")
    for name in ("app", "other"):
        cluster.real["c", name] = "running"
        cluster.failing.add(f"c stop {name}")
    cluster.settle(30_000)
    cluster.election = cluster.election._replace(relayed_stops=(("c", "b"),))
    cluster.crash("a", "app")
    assert "a start app" not in cluster.settle()
    stop_the_stray(cluster)
    cluster.election = cluster.election._replace(relayed_stops=())
    assert cluster.settle() == ["a start app"]
