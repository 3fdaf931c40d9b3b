"""The first promotion, when some servers have data from before they were managed."""

from dataclasses import replace
from random import Random

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import NAMES, Cluster, service
from watchdog.resources.services.rules.state import (
    ReplicationSample,
    ServerReading,
)

DB = service("db", kind="ocf", target="/redis", where="promoted", notify_timeout_ms=90_000)
HOUR_MS = 3_600_000


class AdoptedCluster(Cluster):
    def __init__(self, with_keys, agent="/redis"):
        super().__init__(replace(DB, target=agent))
        self.with_keys, self.unreadable = with_keys, set()
        self.positions, self.checksums = {}, {}

    def _run_job(self, name, instance):
        super()._run_job(name, instance)
        is_known = (
            self.nodes[name].services[instance.plan.name].is_up and name not in self.unreadable
        )
        is_empty = is_known and name not in self.with_keys
        position = self.positions.get(name, {})
        sample = ReplicationSample(
            position, position, is_known=is_known, is_final=True, is_empty=is_empty
        )._replace(tables=int(name in self.checksums), checksum=self.checksums.get(name, ""))
        self.nodes[name].apply(instance.plan.name, ServerReading(sample, self.now))

    def promotions(self, after_ms=HOUR_MS):
        done = [*self.run_elections(), *self.run_elections(after_ms)]
        return "".join(action[0] for action in done if action.split()[1] == "promote")


@pytest.mark.parametrize(
    ("with_keys", "promoted"), [("", "a"), ("a", "a"), ("c", "c"), ("bc", "b")]
)
@pytest.mark.parametrize("agent", ["/redis", "/mariadb", "/mysql"])
def test_a_server_with_keys_is_promoted_before_an_empty_one(with_keys, promoted, agent):
    assert AdoptedCluster(with_keys, agent).promotions() == promoted


@pytest.mark.parametrize("obstacle", ["away", "silent", "unreadable", "drained"])
def test_an_empty_server_waits_without_a_limit_for_one_that_may_have_keys(obstacle):
    cluster = AdoptedCluster("c")
    getattr(cluster, obstacle).add("c")
    assert cluster.promotions() == ""
    assert "service promote db" in cluster.nodes["a"].promotion.waiting.text
    getattr(cluster, obstacle).clear()
    assert cluster.promotions() == "c"


def test_an_empty_server_waits_for_a_node_that_has_not_reloaded_yet():
    cluster = AdoptedCluster("c")
    cluster.services = (service("other"),)
    del cluster.nodes["c"]
    cluster.restart("c")
    assert cluster.promotions() == ""


def test_a_server_with_keys_waits_for_one_that_may_have_others():
    cluster = AdoptedCluster("a")
    cluster.away.add("c")
    assert cluster.promotions() == ""
    cluster.away.clear()
    assert cluster.promotions() == "a"


@pytest.mark.parametrize("offset", [0, 5])
def test_an_operator_chooses_between_servers_with_unrelated_data(offset):
    cluster = AdoptedCluster("bc")
    cluster.positions = {"b": {"0-1": offset}, "c": {"0-2": offset}}
    assert cluster.promotions() == ""
    assert "existing data on c that b may lack" in cluster.nodes["b"].promotion.waiting.text
    assert cluster.order("c", "promote", "db")[0]
    assert cluster.promotions() == "c"


def test_the_server_that_has_the_history_of_all_others_is_promoted_first():
    cluster = AdoptedCluster("abc")
    cluster.positions = {"a": {"0-1": 4}, "b": {"0-1": 5}, "c": {"0-1": 5, "0-2": 6}}
    assert cluster.promotions() == "c"


@pytest.mark.parametrize("position", [{}, {"0-1": 5}])
@pytest.mark.parametrize(
    ("ours", "theirs", "promoted"),
    [("p x", "p x", "b"), ("p x", "p y", ""), ("p x", "q x", ""), ("p", "p", ""), ("", "", "")],
)
def test_servers_with_tables_must_have_the_same_rows(position, ours, theirs, promoted):
    cluster = AdoptedCluster("bc", "/mysql")
    cluster.positions, cluster.checksums = dict.fromkeys("bc", position), {"b": ours, "c": theirs}
    assert cluster.promotions() == promoted


def test_an_operator_can_promote_an_empty_server():
    cluster = AdoptedCluster("c")
    cluster.away.add("c")
    cluster.promotions()
    assert cluster.order("a", "promote", "db")[0]
    assert cluster.promotions() == "a"


def test_a_failover_of_an_empty_database_does_not_wait():
    cluster = AdoptedCluster("")
    cluster.promotions()
    cluster.away.add("a")
    assert cluster.promotions() == "b"


@pytest.mark.parametrize("seed", range(50))
def test_no_order_of_starts_and_faults_promotes_an_empty_server_first(seed):
    random = Random(seed)
    cluster, promoted = AdoptedCluster(random.choice(NAMES)), ""
    faults = cluster.away, cluster.unreadable, cluster.drained
    for is_faulty in (True, True, True, False):
        for nodes in faults:
            nodes.clear()
            nodes.update(x for x in NAMES if is_faulty and random.random() < 0.3)
        cluster.hanging = {f"{x} start db" for x in NAMES if is_faulty and random.random() < 0.3}
        promoted = promoted or cluster.promotions(random.choice((10, 5_000, HOUR_MS)))
    assert promoted[:1] == cluster.with_keys
