"""Handovers and failovers of a service whose replicas lag."""

from random import Random

import pytest

from tests.unit.watchdog.resources.services.rules.cluster import NAMES, Cluster, service
from watchdog.child.resource_api import ElectionView
from watchdog.conditions.services import SERVICE_REPLICATION
from watchdog.plan.services import CATCH_UP_AT_STOP_MS, CATCH_UP_MS
from watchdog.resources.services.rules import summary
from watchdog.resources.services.rules.candidates import SETTLE_MS
from watchdog.resources.services.rules.catch_up import OVERDUE_BLOCK_MS
from watchdog.resources.services.rules.state import (
    Obstacle,
    ReplicationSample,
    ServerReading,
)
from watchdog.status import findings

DB = service("db", kind="ocf", target="/mariadb", where="promoted", notify_timeout_ms=90_000)
APP = service("app", after=("db",))


class LaggingCluster(Cluster):
    """Each instance has received and applied some transactions; only the test changes that."""

    def __init__(self, **options) -> None:
        super().__init__(DB, APP, **options)
        self.received, self.applied = dict.fromkeys(NAMES, 10), dict.fromkeys(NAMES, 10)
        self.older, self.unreadable, self.can_block = set(), set(), True
        self.settle()

    def step(self, name):
        planner = self.nodes[name]
        db, choice = planner.services["db"], planner.promotion.choices.get("db")
        sample = ReplicationSample(
            {"0-1": self.received[name]},
            {"0-1": self.applied[name]},
            is_known=name not in self.unreadable,
            is_final=not (choice and choice.promoted),
        )
        is_blocked = planner.catch_up.must_block("db") and self.can_block
        planner.apply(
            "db", db.reading._replace(sample=sample, sampled_ms=self.now, is_blocked=is_blocked)
        )
        super().step(name)
        if name in self.older:
            self.payloads[name] = self.payloads[name]._replace(replication={})

    def power_off(self, node):
        self.crash(node, "app")
        self.away.add(node)

    def reach(self, nodes, count):
        for node in nodes:
            self.received[node] = self.applied[node] = count

    def leave(self, to="", *, must=False):
        self.election = self.election._replace(
            is_leaving=True, preparation=1, successor=to, must_leave=must
        )
        return self.settle()

    def leave_with_a_write_before(self, action, *, must=False):
        self.hanging = {action}
        self.leave("b", must=must)
        self.reach("a", 11)
        self.hanging = set()
        return self.settle()

    @property
    def report(self):
        fit = tuple(x for x in "bc" if x not in self.away)
        view = ElectionView(preparation=1, successor=self.election.successor, fit=fit)
        return summary.report_of(self.nodes["a"], self.payloads["a"], view).handover

    @property
    def is_blocked(self):
        return self.nodes["a"].catch_up.must_block("db")

    def promoted(self, after_ms=0):
        self.run_elections(after_ms)
        self.run_elections(SETTLE_MS)
        return self.data["db"].promoted


@pytest.fixture
def cluster():
    return LaggingCluster()


@pytest.mark.parametrize("received", [10, 12])
def test_a_lagging_target_is_refused_before_anything_stops(cluster, received):
    cluster.reach("ac", 12)
    cluster.received["b"] = received
    assert (cluster.leave("b"), cluster.is_blocked, cluster.report.done) == ([], False, 0)
    assert "2 transactions behind" in cluster.nodes["a"].waiting
    assert cluster.settle(CATCH_UP_MS) == []
    assert (cluster.report.done, cluster.report.failure) == (1, "db on b is 2 transactions behind")


@pytest.mark.parametrize("node", "ab")
def test_an_unknown_position_refuses_the_handover(cluster, node):
    cluster.unreadable.add(node)
    assert cluster.leave("b") + cluster.settle(CATCH_UP_MS) == []
    assert "position of db" in cluster.report.failure


@pytest.mark.parametrize(("to", "must"), [("", False), ("b", True)])
def test_a_drain_or_stop_chooses_the_replica_that_has_everything(cluster, to, must):
    cluster.reach("ac", 12)
    assert cluster.leave(to, must=must) == ["a stop app", "a demote db"]
    assert cluster.report[2:5] == (1, "c", "")


@pytest.mark.parametrize("to", ["", "c"])
def test_every_replica_that_postgresql_may_choose_must_catch_up(to):
    cluster = LaggingCluster(has_database=True)
    cluster.reach("ac", 12)
    assert ("a demote db" in cluster.leave(to)) == bool(to)


def test_replication_that_stays_broken_raises_an_alarm(cluster):
    cluster.nodes["b"].apply("db", ServerReading(broken_ms=cluster.now))
    assert not summary.alarms_of(cluster.nodes["b"])
    cluster.settle(summary.BROKEN_MS)
    assert "SERVICE_REPLICATION" in summary.alarms_of(cluster.nodes["b"])


@pytest.mark.parametrize(
    ("obstacle", "cause", "remedy"),
    [
        (Obstacle("not here", "see x"), "not here", "see x"),
        (None, "not here; see x", "repair the replication on b"),
    ],
)
def test_the_alarm_about_replication_is_shown_from_its_fields(cluster, obstacle, cause, remedy):
    sample, broken_ms = (
        ReplicationSample(why="not here; see x"),
        cluster.nodes["b"].now - summary.BROKEN_MS,
    )
    cluster.nodes["b"].apply("db", ServerReading(sample, broken_ms=broken_ms, obstacle=obstacle))
    alarm = summary.alarms_of(cluster.nodes["b"])["SERVICE_REPLICATION"]
    assert alarm.text.endswith("here, which can block a failover: not here; see x")
    shown = findings.problem("b", SERVICE_REPLICATION, "ignored", alarm.occurrence)
    assert str(shown.text) == f"db reports no position on b, which can block a failover: {cause}"
    assert str(shown.remedy) == remedy


def test_the_last_writes_of_a_dependent_service_are_awaited(cluster):
    assert cluster.leave_with_a_write_before("a stop app") == ["a stop app"]
    assert cluster.is_blocked
    cluster.reach("b", 11)
    assert cluster.settle() == ["a demote db"]
    assert cluster.report[2:5] == (1, "b", "")


def test_the_primary_resumes_if_the_target_dies_while_the_writes_are_blocked(cluster):
    cluster.leave_with_a_write_before("a stop app")
    cluster.away.add("b")
    assert "a start app" in cluster.settle(CATCH_UP_MS)
    assert (cluster.data["db"].promoted, cluster.is_blocked) == ("a", False)
    assert cluster.report.failure == "b can no longer take over db"


def test_a_write_that_gets_past_the_block_fails_the_handover(cluster):
    cluster.leave_with_a_write_before("a demote db")
    assert not cluster.report.done
    assert "a promote db" in cluster.settle(CATCH_UP_MS)
    assert "after the demotion" in cluster.report.failure


def test_a_score_that_rises_after_the_demotion_does_not_overrule_the_target(cluster):
    cluster.scores = dict.fromkeys(NAMES, 1)
    cluster.settle(60_000)
    cluster.leave("b")
    cluster.scores["c"], rival = 3600, cluster.nodes["c"]
    rival.apply("db", rival.services["db"].agent._replace(score=3600))
    cluster.step("c")
    cluster.elect("b")
    assert cluster.promoted() == "b"


def test_a_new_runner_checks_the_replica_again(cluster):
    cluster.leave_with_a_write_before("a stop app")
    cluster.restart("a")
    cluster.hanging.add("a monitor db")
    cluster.settle()
    cluster.hanging.clear()
    assert "a demote db" not in cluster.settle() + cluster.settle(CATCH_UP_MS)
    assert cluster.report.failure == "db on b is 1 transaction behind"


def test_the_demoted_primary_returns_if_its_successor_dies_and_the_other_replica_lags(cluster):
    cluster.reach("ab", 12)
    cluster.leave("b")
    cluster.away.add("b")
    cluster.elect("c")
    assert cluster.promoted() == "a"


def test_a_stop_serves_for_a_bounded_time_and_reports_the_loss(cluster):
    cluster.reach("a", 13)
    assert cluster.leave(must=True) + cluster.settle(CATCH_UP_MS) == []
    assert cluster.settle(CATCH_UP_AT_STOP_MS) == ["a stop app"]
    assert cluster.settle(OVERDUE_BLOCK_MS) == ["a demote db"]
    assert cluster.report[2:5] == (1, "", "")
    ((_, why),) = cluster.nodes["a"].catch_up.warnings
    assert "3 transactions behind" in why
    assert cluster.nodes["b"].promotion.choices["db"].source_position == {"0-1": 13}


def test_a_stop_without_a_replica_is_not_delayed(cluster):
    cluster.reach("a", 13)
    cluster.leave(must=True)
    cluster.away |= {"b", "c"}
    assert cluster.settle() == ["a stop app", "a demote db"]


def test_a_stop_does_not_wait_for_the_demotion_of_a_server_whose_commits_hang(cluster):
    cluster.can_block = False
    assert cluster.leave(must=True) + cluster.settle(CATCH_UP_MS) == ["a stop app"]
    assert "cannot block the writes" in cluster.report.failure


def test_a_restart_of_the_service_waits_for_a_replica(cluster):
    cluster.reach("a", 13)
    cluster.order("a", "restart", "db")
    assert "a demote db" not in cluster.settle()
    cluster.reach("c", 13)
    assert cluster.promoted() == "c"


def test_an_older_peer_takes_over_with_a_warning(cluster):
    cluster.older.add("b")
    cluster.settle()
    assert "a demote db" in cluster.leave("b")
    assert "older quorumdog" in cluster.nodes["a"].catch_up.warnings[0][1]


def test_an_older_peer_is_judged_by_what_it_has_acknowledged_to_the_primary(cluster):
    cluster.older.add("b")
    cluster.nodes["a"].apply("db", ServerReading(acknowledged={"::2": {"0-1": 7}}))
    assert cluster.settle() + cluster.leave("b") + cluster.settle(CATCH_UP_MS) == []
    assert cluster.report.failure == "db on b is 3 transactions behind"


@pytest.mark.parametrize("forced", ["", "b", "c"])
def test_a_failover_waits_for_the_replica_that_has_received_most(cluster, forced):
    cluster.reach("b", 12)
    cluster.received["c"] = 15
    cluster.power_off("a")
    assert not cluster.promoted() + cluster.promoted(3_600_000)
    assert "db on c has applied 5 transactions" in cluster.nodes["c"].waiting
    if forced:
        assert cluster.order(forced, "promote", "db")[0]
    else:
        cluster.reach("c", 15)
    assert cluster.promoted() == (forced or "c")


def test_a_failover_does_not_wait_for_a_backlog_that_another_replica_has_applied(cluster):
    cluster.reach("c", 15)
    cluster.received["b"] = 15
    cluster.power_off("a")
    assert cluster.promoted() == "c"


def test_a_failover_waits_for_a_position_that_is_unknown(cluster):
    cluster.unreadable.add("c")
    cluster.power_off("a")
    assert not cluster.promoted()
    assert "position of db on c" in cluster.nodes["b"].waiting


@pytest.mark.parametrize("seed", range(20))
def test_under_random_lag_a_handover_ends_and_its_successor_has_every_write(cluster, seed):
    random = Random(seed)
    cluster.reach("a", 11)
    cluster.leave(random.choice(["", "b"]))
    for _ in range(1000):
        node, db = random.choice(NAMES), cluster.nodes["a"].services["db"]
        if (
            node == "a"
            and db.state == "promoted"
            and (not db.reading.is_blocked or random.random() < 0.3)
        ):
            cluster.reach("a", cluster.applied["a"] + 1)
        elif random.random() < 0.3:
            cluster.reach(node, cluster.applied["a"])
        cluster.now += random.randrange(300)
        cluster.step(node)
        if node == "a" and cluster.report.done:
            break
    report = cluster.report
    assert report.done
    assert report.failure or {cluster.applied[x] for x in report.successor or "bc"} == {
        cluster.applied["a"]
    }
