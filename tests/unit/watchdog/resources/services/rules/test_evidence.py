"""Only data that supports its rank is promoted."""

import json

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import NAMES, Cluster, service
from watchdog.observation import Unknown
from watchdog.plan.services import CATCH_UP_MS
from watchdog.resources.services.rules import events, payload, summary
from watchdog.resources.services.rules.evidence import (
    BEHIND_MS,
    LAG_MAX_MS,
    LagLimit,
    Mark,
    ReceiptTimes,
    ReplicaProgress,
)
from watchdog.resources.services.rules.lifecycle import step
from watchdog.resources.services.rules.payload import DataRank, ServicesPayload
from watchdog.resources.services.rules.state import (
    DataStamp,
    ReplicationSample,
    ServerReading,
    ServiceState,
)

HOUR_MS = 3_600_000


def at(count, **more):
    return ReplicationSample({"0-1": count}, {"0-1": count}, is_known=True, **more)


class StampedCluster(Cluster):
    """Servers a and b, and a witness c of version 0.4.0. Only the test changes their positions."""

    def __init__(self, agent, **options):
        super().__init__(service("db", kind="ocf", target=f"/{agent}", where="promoted", **options))
        self.witnesses, self.silent = {"c"}, {"c"}
        self.samples = dict.fromkeys(NAMES, at(10, tables=2, checksum="same rows"))
        self.stamps: dict[str, DataStamp | Unknown] = dict.fromkeys(NAMES, DataStamp(1))
        self.settle()
        self.stamp("ab")

    def _run_job(self, name, instance):
        super()._run_job(name, instance)
        choice = self.nodes[name].promotion.choices.get("db")
        sample = self.samples[name]._replace(is_final=not (choice and choice.promoted))
        sample = sample if self.nodes[name].services["db"].is_up else ReplicationSample()
        self.nodes[name].apply("db", ServerReading(sample, self.now))
        self.nodes[name].apply("db", self.stamps[name])

    def rank(self, node):
        return self.nodes[node].promotion.ranks["db"]

    def stamp(self, nodes):
        for node in nodes:
            rank = self.rank(node)
            self.stamps[node] = DataStamp(rank.stamp + 1, rank.generation, rank.is_source)
        self.settle()

    def wipe(self, node):
        self.stamps[node], self.samples[node] = DataStamp(), at(0, is_empty=True)

    def blackout(self):
        for node in "ab":
            self.reboot(node)

    def lose(self, node):
        self.reboot(node)
        self.away.add(node)

    def promoted(self):
        for after_ms in (0, HOUR_MS, HOUR_MS):
            self.run_elections(after_ms)
        return self.data["db"].promoted


@pytest.fixture(params=["redis", "mysql"])
def cluster(request):
    return StampedCluster(request.param)


def test_the_generation_of_the_stamp_is_stored_but_not_sent(cluster):
    stored = summary.stored_of(cluster.nodes["a"]).ranks["db"]
    assert stored.stamp_generation == stored.generation > 0
    assert not summary.payload_of(cluster.nodes["a"], 0).ranks["db"].stamp_generation


@pytest.mark.parametrize("order", ["ab", "ba"])
@pytest.mark.parametrize("loss", ["directory", "files", "backup", "snapshot"])
def test_a_primary_that_returns_without_its_data_is_not_promoted(cluster, loss, order):
    old_stamp, old_state = cluster.stamps["a"], cluster.payloads["a"]
    cluster.stamp("a")
    if loss == "directory":
        cluster.wipe("a")
    elif loss == "files":
        cluster.samples["a"] = at(0, is_empty=True)
    else:
        cluster.stamps["a"] = old_stamp
    if loss == "snapshot":
        cluster.payloads["a"] = old_state
    cluster.blackout()
    cluster.away = {order[1]}
    assert cluster.promoted() == ""
    cluster.away = set()
    assert cluster.promoted() == ""
    assert "a may have gone on without its replicas" in cluster.nodes["b"].waiting
    assert cluster.order("b", "promote", "db")[0]
    assert cluster.promoted() == "b"


def test_a_replica_replaces_a_primary_that_lost_its_data_after_a_clean_stop(cluster):
    cluster.order("a", "stop", "db")
    cluster.settle()
    cluster.blackout()
    cluster.wipe("a")
    cluster.settle()
    cluster.order("a", "start", "db")
    assert cluster.promoted() == "b"


def test_a_primary_that_returns_with_its_data_is_promoted_again(cluster):
    cluster.blackout()
    assert cluster.promoted() == "a"


def test_the_only_server_restarts_in_place(cluster):
    cluster.lose("b")
    cluster.settle()
    cluster.crash("a", "db")
    assert cluster.promoted() == "a"


def test_a_primary_that_its_clients_have_emptied_keeps_its_rank(cluster):
    cluster.samples["a"] = at(11, is_empty=True)
    cluster.settle()
    cluster.blackout()
    assert cluster.promoted() == "a"


def test_without_any_data_only_an_operator_ends_the_wait(cluster):
    cluster.blackout()
    cluster.wipe("a")
    cluster.wipe("b")
    assert cluster.promoted() == ""
    assert "lost or replaced" in cluster.nodes["a"].waiting
    assert cluster.order("b", "promote", "db")[0]
    assert cluster.promoted() == "b"


def test_an_outdated_replica_waits_until_the_disk_of_the_primary_is_mounted_again(cluster):
    cluster.lose("b")
    cluster.settle()
    cluster.stamp("a")
    disk = cluster.stamps["a"], cluster.samples["a"]
    cluster.blackout()
    cluster.wipe("a")
    cluster.away.clear()
    assert cluster.promoted() == ""
    assert "the newest data of db was lost" in cluster.nodes["b"].waiting
    cluster.reboot("a")
    cluster.stamps["a"], cluster.samples["a"] = disk
    assert cluster.promoted() == "a"


def test_data_keeps_its_rank_when_the_state_file_is_lost(cluster):
    cluster.lose("a")
    assert cluster.promoted() == "b"
    cluster.stamp("b")
    cluster.payloads["b"] = None
    cluster.blackout()
    cluster.away.clear()
    assert cluster.promoted() == "b"


def test_an_unreadable_stamp_neither_proves_nor_voids_a_rank(cluster):
    cluster.blackout()
    stamp, cluster.stamps["a"] = cluster.stamps["a"], Unknown("the stamp", "I/O error")
    assert cluster.promoted() == ""
    assert "cannot read the stamp" in cluster.nodes["a"].waiting
    cluster.stamps["a"] = stamp
    assert cluster.promoted() == "a"


def upgrade_while_stopped(cluster):
    for node in "ab":
        stored = json.loads(ServicesPayload().text) | {"ranks": {"db": cluster.rank(node)[:8]}}
        cluster.payloads[node], cluster.stamps[node] = (
            payload.read(json.dumps(stored)),
            DataStamp(1),
        )
    cluster.blackout()


def test_a_rank_of_version_0_4_needs_no_stamp(cluster):
    upgrade_while_stopped(cluster)
    assert cluster.promoted() == "a"


def test_disks_that_are_unmounted_before_their_first_stamp_are_waited_for(cluster):
    upgrade_while_stopped(cluster)
    disks, cluster.samples = cluster.samples, dict.fromkeys("ab", at(0, is_empty=True))
    assert cluster.promoted() == ""
    cluster.samples, cluster.stamps = disks, dict.fromkeys("ab", DataStamp())
    cluster.blackout()
    assert cluster.promoted() == "a"


def test_a_replica_that_was_emptied_before_its_first_stamp_needs_all_tables():
    cluster = StampedCluster("mysql")
    upgrade_while_stopped(cluster)
    cluster.samples["b"] = at(10, tables=1)
    assert (cluster.promoted(), cluster.rank("b").is_syncing) == ("a", True)


@pytest.mark.parametrize("options", [{"data_dir": "/srv"}, {"params": {"datadir": "/srv"}}])
@pytest.mark.parametrize(("lost", "promoted"), [("", "a"), ("a", ""), ("b", "a"), ("ab", "")])
def test_the_stamp_protects_any_agent_with_a_known_data_directory(options, lost, promoted):
    cluster = StampedCluster("other", **options)
    cluster.blackout()
    cluster.stamps |= dict.fromkeys(lost, DataStamp())
    assert cluster.promoted() == promoted


@pytest.mark.parametrize(
    ("sample", "promoted"),
    [
        (at(9, tables=2), ""),
        (at(10, tables=1), ""),
        (at(10, tables=2, is_detached=True), ""),
        (at(10, tables=2)._replace(applied={"0-1": 3}), ""),
        (at(10, tables=2, is_rewriting=True), ""),
        (at(10, tables=2, skipped_id=1), ""),
        (at(10, tables=2, skipped_id=1, own_logged=10), "b"),
        (at(10, tables=2, skipped_id=2), "b"),
        (at(10, tables=2), "b"),
    ],
)
def test_a_reinstalled_replica_takes_over_only_with_all_data(sample, promoted):
    cluster = StampedCluster("mysql")
    cluster.reboot("b")
    cluster.stamps["b"], cluster.samples["b"] = DataStamp(), sample
    cluster.promoted()
    assert bool(cluster.nodes["b"].ineligible) == (not promoted)
    cluster.lose("a")
    assert cluster.promoted() == promoted


@pytest.mark.parametrize(("is_repaired", "promoted"), [(False, ""), (True, "b")])
def test_a_replica_that_has_stopped_receiving_does_not_take_over(is_repaired, promoted):
    cluster = StampedCluster("mysql")
    cluster.samples |= {"a": at(200), "b": at(10, is_detached=True)}
    cluster.settle()
    cluster.settle(BEHIND_MS)
    assert cluster.nodes["b"].ineligible
    if is_repaired:
        cluster.samples["b"] = at(200)
    cluster.settle()
    cluster.lose("a")
    assert cluster.promoted() == promoted


def test_a_primary_that_lost_its_last_commits_in_a_crash_yields_to_its_replica():
    cluster = StampedCluster("mysql")
    cluster.blackout()
    cluster.samples["a"] = at(9)
    assert cluster.promoted() == "b"


@pytest.mark.parametrize(("lag_ms", "generation"), [(1_000, 7), (CATCH_UP_MS + 1_000, 0)])
def test_under_load_a_replica_must_reach_a_recent_position(lag_ms, generation):
    progress, reached = ReplicaProgress(is_redis=False), []
    for now in range(10_000, 60_000, 250):
        progress = progress.after(at(now - lag_ms), Mark(7, at(now), now), is_syncing=True)
        reached.append(progress.reached(at(now - lag_ms), DataRank()))
    assert max(reached) == generation


def test_a_relay_log_of_unknown_extent_does_not_excuse_a_lagging_replica():
    limit, replicas = LagLimit(), {"b": at(5, has_uncounted=True), "c": at(9, has_uncounted=True)}
    limit = limit.after(at(9), replicas, 0)
    limit = limit.after(at(12), replicas, LAG_MAX_MS)
    assert limit.lagging == {"b"}


@pytest.mark.parametrize(
    ("output", "received", "reached_ms"),
    [
        pytest.param((1, 2, 3, 4), (9, 9, 9, 9), 11_000, id="it serves, and the link is dead"),
        pytest.param((1, 2, 3, 4), (9, 9, 10, 11), 11_000, id="the link may be slow"),
        pytest.param((1, 2, 3, 4), (5, 6, 7, 8), 0, id="the replica receives old writes"),
        pytest.param((1, 2, 2, 2), (9, 9, 9, 9), 30_000, id="it is frozen"),
        pytest.param((1, 2, 2, 2), (8, 8, 8, 8), 0, id="it is frozen ahead of the replica"),
        pytest.param((1, 2, 3, 3), (9, 9, 9, 9), 11_000, id="it serves, then freezes"),
        pytest.param((1, 1, 1, 1), (9, 9, 9, 9), 11_000, id="the counter never moves"),
        pytest.param((1, 2, None, None), (9, 9, 9, 9), 11_000, id="the counter is unreadable"),
    ],
)
def test_an_old_position_of_the_primary_counts_only_with_evidence(output, received, reached_ms):
    receipts, primary = ReceiptTimes(), ServiceState(service("db"))
    primary = step(primary, ServerReading(at(9), 10_000))
    for now, size, count in zip((10_000, 11_000, 20_000, 30_000), output, received, strict=True):
        primary = step(primary, events.OutputCounted(size, now))
        receipts = receipts.after(primary, {"b": at(count)}, now)
    assert receipts.reached_ms.get("b", 0) == reached_ms


def test_a_replica_that_does_not_answer_keeps_its_position():
    receipts, primary = ReceiptTimes(), ServiceState(service("db"))
    for now, replica in ((10_000, at(9)), (30_000, ReplicationSample())):
        primary = step(primary, ServerReading(at(9), now))
        receipts = receipts.after(primary, {"b": replica}, now)
    assert receipts.reached_ms == {"b": 30_000}


@pytest.mark.parametrize(("is_frozen", "promoted"), [(True, "b"), (False, "")])
def test_a_detached_replica_replaces_a_silent_primary_only_if_that_was_frozen(is_frozen, promoted):
    cluster = StampedCluster("mysql")
    cluster.samples |= {"a": ReplicationSample(), "b": at(10, is_detached=True)}
    cluster.nodes["a"].apply("db", events.OutputCounted(0, cluster.now))
    for _ in range(25):
        cluster.nodes["a"].apply(
            "db", events.OutputCounted(1 if is_frozen else cluster.now, cluster.now)
        )
        cluster.settle(900)
    cluster.lose("a")
    assert cluster.promoted() == promoted


@pytest.mark.parametrize(
    ("replies", "reached_ms"),
    [
        pytest.param((16_000, 17_000, 18_000, 22_000), 22_000, id="one script"),
        pytest.param((16_000, 17_000, 23_000, 24_000), 17_000, id="a second script"),
        pytest.param((18_000, 19_000), 11_000, id="it began long after the last position"),
        pytest.param((17_000,), 17_000, id="it began two readings after the last position"),
    ],
)
def test_the_last_position_of_redis_stays_current_during_one_script(replies, reached_ms):
    primary = ServiceState(service("db"), reading=ServerReading(at(9), 10_000))
    receipts = ReceiptTimes().after(primary, {"b": at(9)}, 11_000)
    for now in replies:
        busy = ServerReading(sampled_ms=now, script_ms=now - 5_000)
        receipts = receipts.after(primary._replace(reading=busy, wrote_ms=now), {"b": at(9)}, now)
    assert receipts.reached_ms == {"b": reached_ms}


@pytest.mark.parametrize(("now", "reached_ms"), [(18_000, 18_000), (18_001, 11_000)])
def test_a_script_counts_as_running_for_two_readings_after_the_last_reply(now, reached_ms):
    primary = ServiceState(service("db"), reading=ServerReading(at(9), 10_000))
    receipts = ReceiptTimes().after(primary, {"b": at(9)}, 11_000)
    busy = primary._replace(reading=ServerReading(sampled_ms=16_000, script_ms=11_000))
    assert receipts.after(busy, {"b": at(9)}, now).reached_ms == {"b": reached_ms}


@pytest.mark.parametrize(("is_redis", "generation"), [(False, 0), (True, 7)])
def test_a_diverged_replica_can_catch_up_only_if_it_is_redis(is_redis, generation):
    """Redis replaces its data with a full copy. MariaDB keeps its errant transactions."""
    progress, mark = ReplicaProgress(is_redis), Mark(7, at(9), 10_000)
    progress = progress.after(at(8, is_diverged=True), mark, is_syncing=True)
    assert progress.reached(at(9), DataRank()) == generation
