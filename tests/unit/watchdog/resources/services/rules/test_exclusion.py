"""A DRBD primary writes alone only once its secondary cannot take over."""

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import choice, election, live
from tests.unit.watchdog.resources.services.rules.test_drbd import connected, plan
from tests.unit.watchdog.resources.services.rules.test_evidence import StampedCluster
from tests.unit.watchdog.resources.services.rules.test_record import WitnessedCluster
from tests.unit.watchdog.resources.services.rules.test_two_nodes import lose_a, pair, take_over
from watchdog.child.resource_api import PeerFence
from watchdog.resources.services.rules import drbd, exclusion
from watchdog.resources.services.rules.events import SettingsRead
from watchdog.resources.services.rules.state import PeerDisks


@pytest.fixture
def cluster():
    return connected(WitnessedCluster("drbd"))


def ask(cluster, node="a", after_ms=0):
    """Call the handler. The secondary keeps its score, as it does until its next monitor."""
    cluster.nodes[node].apply("db", PeerDisks.OUTDATED)
    cluster.settle(after_ms)
    return cluster.nodes[node].may_write_alone("db")


@pytest.mark.parametrize("away", ["", "b", "c"])
def test_the_secondary_does_not_replace_a_primary_that_dies_right_after_the_grant(cluster, away):
    cluster.away = {*away}
    assert ask(cluster)
    cluster.swap_servers()
    assert cluster.promoted() == ""
    cluster.away = set()
    assert cluster.promoted() == "a"


@pytest.mark.parametrize("slow", ["a", "bc"])
def test_the_grant_waits_for_the_disks_of_a_quorum(cluster, slow):
    cluster.hanging = {f"{node} save" for node in slow}
    assert not ask(cluster)
    assert not ask(cluster, after_ms=100_000)
    cluster.hanging = set()
    assert ask(cluster)


def test_only_the_primary_with_the_lease_gets_a_grant(cluster):
    assert not ask(cluster, "b")
    assert ask(cluster)
    cluster.election = cluster.election._replace(coordinator=None)
    assert not ask(cluster)


@pytest.mark.parametrize("has_reconnected", [False, True])
def test_a_new_runner_lists_the_secondary_only_after_its_own_query(cluster, has_reconnected):
    assert ask(cluster)
    cluster.restart("a")
    cluster.settle()
    if has_reconnected:
        connected(cluster)
    cluster.lose("a")
    assert cluster.promoted() == ("b" if has_reconnected else "")


@pytest.mark.parametrize("action", ["demote", "stop"])
def test_a_primary_that_is_being_stopped_can_finish_its_writes(cluster, action):
    cluster.hanging = {f"a {action} db"}
    if action == "demote":
        cluster.order("a", "stop", "db")
    else:
        cluster.crash("a", "db")
    cluster.settle()
    assert ask(cluster)
    assert "b" not in cluster.nodes["b"].promotion.choices["db"].admitted


def test_a_secondary_that_sees_only_the_demotion_does_not_get_the_last_generation(cluster):
    cluster.nodes["a"].apply("db", PeerDisks.OUTDATED)
    cluster.election = cluster.election._replace(is_leaving=True)
    cluster.step("a")
    cluster.step("a")
    cluster.settle()
    cluster.lose("a")
    assert cluster.promoted() == ""


def test_the_survivor_of_a_failover_gets_its_grant_without_another_write(cluster):
    cluster.hanging = {"b promote db"}
    cluster.lose("a")
    cluster.run_elections()
    cluster.hanging |= {"b save", "c save"}
    assert ask(cluster, "b")


def test_a_vote_that_overtakes_the_record_of_the_witness_promotes_nothing(cluster):
    old, cluster.away = cluster.payloads["c"], {"b"}
    assert ask(cluster)
    cluster.swap_servers()
    cluster.elect("b")
    cluster.payloads["c"] = old
    for _ in range(6):
        cluster.step("b")
    assert cluster.promoted() == ""


def test_a_witness_without_a_record_does_not_count():
    cluster = connected(StampedCluster("drbd"))
    cluster.election = cluster.election._replace(servers={"a": "::1", "b": "::2"})
    cluster.away = {"b"}
    assert not ask(cluster)
    assert ask(cluster, after_ms=20_000)


def test_the_secondary_of_a_pair_knows_of_its_exclusion():
    cluster = connected(pair(plan()))
    assert ask(cluster)
    lose_a(cluster)
    assert "b promote db" not in take_over(cluster, "fence")


@pytest.mark.parametrize("known", [{}, {"peer_exited": True}, {"declared_off": ("b",)}])
def test_the_primary_of_a_pair_waits_while_its_silent_peer_could_fence_it(known):
    cluster = connected(pair(plan()))
    cluster.election = cluster.election._replace(fence_timeout_ms=60_000, **known)
    cluster.away.add("b")
    assert ask(cluster) == ask(cluster, after_ms=65_000) == bool(known)
    assert ask(cluster, after_ms=10_000)


def test_a_peer_that_is_found_off_releases_only_the_writes_that_were_waiting():
    cluster = connected(pair(plan()))
    primary = cluster.nodes["a"]
    for _ in range(2):
        cluster.away.add("b")
        cluster.settle()
        assert not primary.exclusions_awaiting_peer
        assert not ask(cluster)
        waiting = primary.exclusions_awaiting_peer
        cluster.reboot("b")
        cluster.election = cluster.election._replace(peer_off_after=waiting)
        assert ask(cluster)
        assert not primary.exclusions_awaiting_peer
        cluster.away.remove("b")
        cluster.settle()
        connected(cluster)


@pytest.mark.parametrize(("took_ms", "has_written"), [(60_000, False), (80_000, True)])
def test_a_power_off_that_outlasts_the_wait_of_the_primary_promotes_nothing(took_ms, has_written):
    """The agent's `metadata` and `status` may precede it, each with its own timeout."""
    seen_by_a, seen_by_b = sides = connected(pair(plan())), connected(pair(plan()))
    for side in sides:
        side.election = side.election._replace(fence_timeout_ms=60_000)
        side.settle()
    seen_by_a.away.add("b")
    assert not ask(seen_by_a)
    assert ask(seen_by_a, after_ms=took_ms) == has_written

    lose_a(seen_by_b)
    seen_by_b.election = seen_by_b.election._replace(peer_fence=PeerFence(1, "off"))
    seen_by_b.settle()
    seen_by_b.settle(took_ms)
    seen_by_b.election = seen_by_b.election._replace(peer_fence=PeerFence(1))
    assert ("b promote db" in take_over(seen_by_b, "fence")) != has_written


def configure(cluster, **options):
    cluster.election = cluster.election._replace(**options)
    cluster.settle()


@pytest.mark.parametrize("has_restarted", [False, True])
def test_the_primary_waits_for_as_long_as_the_fence_options_of_its_peer_require(has_restarted):
    cluster = connected(pair(plan()))
    configure(cluster, fence_delay_ms=60_000)
    cluster.away.add("b")
    configure(cluster, fence_delay_ms=0)
    if has_restarted:
        cluster.restart("a")
        cluster.settle()
    assert not ask(cluster, after_ms=70_000)
    assert ask(cluster, after_ms=10_000)


@pytest.mark.parametrize("option", ["fence_delay_ms", "fence_timeout_ms"])
def test_a_reload_that_the_primary_has_missed_does_not_extend_the_takeover(option):
    cluster = connected(pair(plan()))
    lose_a(cluster)
    configure(cluster, peer_fence=PeerFence(1, "off"), **{option: 60_000})
    cluster.settle(30_000)
    assert "b promote db" not in take_over(cluster, "fence")


@pytest.mark.parametrize("obstacle", ["", "too late", "no handler", "older peer"])
def test_a_failed_power_off_is_repeated_while_the_primary_must_be_waiting(obstacle):
    cluster = connected(pair(plan()))
    configure(cluster, fence_timeout_ms=60_000)
    if obstacle == "no handler":
        cluster.nodes["b"].apply("db", SettingsRead(drbd.unsafe_settings(plan(), "")))
    elif obstacle == "older peer":
        cluster.payloads["a"] = cluster.payloads["a"]._replace(takeover_ms=0)
        cluster.step("b")
    lose_a(cluster)
    configure(cluster, peer_fence=PeerFence(1, "off"))
    cluster.settle(70_000 if obstacle == "too late" else 20_000)
    configure(cluster, peer_fence=PeerFence(1))
    configure(cluster, peer_fence=PeerFence(2, "off"))
    assert bool(cluster.nodes["b"].promotion.takeover_objection) == bool(obstacle)
    assert ("b promote db" in take_over(cluster, "fence")) == (not obstacle)


def test_a_crashed_primary_that_was_not_replaced_is_promoted_when_it_returns():
    cluster = connected(pair(plan()))
    lose_a(cluster)
    cluster.settle(100_000)
    cluster.reboot("a")
    cluster.away = {"c"}
    cluster.elect("a")
    assert "a promote db" in cluster.settle() + cluster.settle(10_000)


def test_a_crashed_primary_with_unsafe_settings_waits_for_the_operator():
    cluster = connected(pair(plan()))
    lose_a(cluster)
    cluster.settle(100_000)
    cluster.reboot("a")
    cluster.nodes["a"].apply("db", SettingsRead(drbd.unsafe_settings(plan(), "")))
    cluster.away = {"c"}
    cluster.elect("a")
    assert "a promote db" not in cluster.settle() + cluster.settle(10_000)


def test_a_pair_announces_its_takeover_time_if_any_one_service_needs_it():
    needs_it, plain = choice(live(), plan=plan()), choice(live())
    assert exclusion.announced_takeover_ms([plain, needs_it], election(pair_peer="b"))
    assert not exclusion.announced_takeover_ms([plain], election(pair_peer="b"))
    assert not exclusion.announced_takeover_ms([needs_it], election())
