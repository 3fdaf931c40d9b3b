"""A record without the names of its replicas does not claim that there are none."""

import json

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import choice, live
from tests.unit.watchdog.resources.services.rules.test_record import WitnessedCluster
from watchdog.resources.services.rules import summary
from watchdog.resources.services.rules.absence import ABSENT_MS
from watchdog.resources.services.rules.admission import by_record
from watchdog.resources.services.rules.payload import DataRank, ServiceRecord, ServiceRow, read
from watchdog.resources.services.rules.rank import LOGGED_AFTER_MS, Instance
from watchdog.resources.services.rules.recorder import GRACE_MS


class CrampedCluster(WitnessedCluster):
    """Every heartbeat and state file is shortened."""

    def step(self, name):
        super().step(name)
        if sent := self.payloads[name]:
            self.payloads[name] = read(sent.shortened(0).text)


class MixedCluster(WitnessedCluster):
    released = ""
    """The nodes that send and store records as version 0.5.0 does when it is short of space."""

    def step(self, name):
        super().step(name)
        if name in self.released and (sent := self.payloads[name]):
            found = json.loads(sent.text)
            for record, *_ in found["records"].values():
                record[4:] = [[], *record[5:8]]
            self.payloads[name] = read(json.dumps(found))


@pytest.fixture
def cluster():
    cluster = CrampedCluster("redis")
    cluster.run(LOGGED_AFTER_MS)
    return cluster


def test_a_restarted_primary_waits_for_a_replica_that_may_have_later_writes(cluster):
    cluster.away = {"b"}
    cluster.reboot("a")
    assert "a promote db" not in cluster.run_elections()
    assert not cluster.nodes["a"].promotion.choices["db"].is_sole_holder
    assert "a promote db" in cluster.run_elections(ABSENT_MS)


def test_a_primary_that_really_had_no_replica_restarts_at_once(cluster):
    cluster.write_without_b()
    cluster.reboot("a")
    assert "a promote db" in cluster.run_elections()


def test_a_primary_also_waits_if_version_0_5_0_has_shortened_the_record():
    cluster = MixedCluster("redis")
    cluster.released = "abc"
    cluster.run(LOGGED_AFTER_MS)
    cluster.away = {"b"}
    cluster.reboot("a")
    assert "a promote db" not in cluster.run_elections()
    assert not cluster.nodes["a"].promotion.choices["db"].is_sole_holder
    assert "a promote db" in cluster.run_elections(ABSENT_MS)


def test_a_restarted_runner_does_not_take_such_a_record_for_proof_that_it_is_alone():
    cluster = MixedCluster("redis")
    cluster.released = "abc"
    cluster.run(LOGGED_AFTER_MS)
    cluster.away = {"b"}
    cluster.restart("a")
    cluster.settle()
    assert cluster.nodes["a"].promotion.recorders["db"].stored.may_list("b")
    cluster.run(GRACE_MS)
    assert not cluster.nodes["a"].promotion.recorders["db"].stored.may_list("b")


def test_a_witness_of_version_0_5_0_does_not_delay_a_primary_that_had_no_replica():
    cluster = MixedCluster("redis")
    cluster.released = "c"
    cluster.write_without_b()
    serial = cluster.record.serial
    cluster.settle()
    assert cluster.record.serial == serial
    cluster.reboot("a")
    assert "a promote db" in cluster.run_elections()


def test_a_complete_replica_takes_over(cluster):
    cluster.lose("a")
    assert cluster.promoted() == "b"


def test_a_restarted_runner_names_the_replicas_again(cluster):
    cluster.restart("a")
    cluster.run(GRACE_MS)
    assert cluster.nodes["a"].promotion.recorders["db"].stored.replicas == ("b",)


def test_status_shows_only_real_nodes(cluster):
    status = summary.status_of(cluster.nodes["b"], cluster.payloads["b"], 0, {})
    assert status["list"][0]["record"]["replicas"] == []


def test_the_copy_that_knows_more_takes_precedence():
    whole = ServiceRecord(5, 2, 5, "a", ("0",))
    shortened_by_0_5_0 = whole._replace(replicas=())
    assert whole > whole.shortened() > shortened_by_0_5_0


@pytest.mark.parametrize(
    ("present", "generation", "saved", "expected"),
    [("ab", 5, 4, "ab"), ("ab", 4, 4, "a"), ("ab", 5, 6, "a"), ("b", 5, 4, "")],
)
def test_a_claim_admits_a_recent_live_replica_only_beside_its_primary(
    present, generation, saved, expected
):
    claim = ServiceRecord(99, 2, 5, "a", ("b",), is_claim=True).shortened()
    ranks = {"a": DataRank(6), "b": DataRank(generation, is_live=True)}
    instances = {node: Instance(ServiceRow("running"), ranks[node]) for node in present}
    assert by_record(choice(live(saved=saved), record=claim)._replace(instances=instances)) == {
        *expected
    }
