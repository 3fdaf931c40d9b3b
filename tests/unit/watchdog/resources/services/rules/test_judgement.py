"""When a Redis or MariaDB that does not serve is kept, hands over, is killed or tries again."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.resources.services.rules.test_evidence import StampedCluster, at
from watchdog.plan.services import ServicePlan
from watchdog.resources.services.rules import health_report, judgement, phases, summary
from watchdog.resources.services.rules.health import CONFIRM_MS, Health, Verdict, Vitals
from watchdog.resources.services.rules.judgement import Failure, Findings, Others
from watchdog.resources.services.rules.state import AgentJob, ServerReading, ServiceState
from watchdog.status.legacy_problems import split_remedy

PLAN = ServicePlan("db", "", "builtin", "redis", where="promoted", hung_ms=6_000)
REDIS = ServiceState(PLAN, 1, phases.Promoted())
MARIADB = REDIS._replace(plan=replace(PLAN, target="mariadb"))
DEMOTING = MARIADB._replace(phase=phases.Demoting(), job=AgentJob("demote"))
OCF = REDIS._replace(plan=replace(PLAN, kind="ocf", hung_ms=None))
REPLICA = ServiceState(PLAN, phase=phases.Running())
READY = Others(has_copy=True, has_successor=True, has_every_write=True)
SILENT = Findings(Health.SERVING, unanswered_ms=5_000, is_logged=True)
STALLED = Findings(Health.SERVING, disk_wait_ms=5_000, is_logged=True)
FULL = Findings(Health.CANNOT_PERSIST)
DEADLOCKED = Findings(Health.DEADLOCKED, is_working=True, is_logged=True)


def fate(service, found, others, *, is_paused=False, times=range(0, 310_000, 500)):
    """Return how many seconds after its first symptom the server is killed, or why it is not."""
    for now in times:
        vitals = judgement.judged(service, found, others, now, is_paused=is_paused)
        service = service._replace(vitals=vitals)
        if vitals.verdict is Verdict.KILL:
            return (now - vitals.began_ms) // 1000
    return service.vitals.verdict


FATES = {
    "frozen": (REDIS, SILENT, READY, 6),
    "frozen and alone": (REDIS, SILENT, Others(), 6),
    "frozen without a log": (REDIS, SILENT._replace(is_logged=False), READY, 6),
    "the only copy": (REDIS, SILENT._replace(is_logged=False), Others(), Verdict.ONLY_COPY),
    "no hang_timeout": (OCF, SILENT, READY, Verdict.AGENT_DECIDES),
    "frozen replica": (REPLICA, SILENT, READY, 30),
    "frozen replica that writes wait for": (REPLICA, SILENT, Others(awaits_replica=True), 6),
    "overload": (REDIS, SILENT._replace(is_working=True), READY, 308),
    "shared stall": (REDIS, SILENT, Others(are_stalled=True), 308),
    "hung disk": (MARIADB, STALLED, READY, 6),
    "hung disk and alone": (MARIADB, STALLED, Others(), Verdict.NO_SUCCESSOR),
    "Redis serves beside a hung disk": (REDIS, STALLED, READY, Verdict.NO_SYMPTOM),
    "replica with a hung disk": (REPLICA, STALLED, READY, Verdict.NO_SUCCESSOR),
    "full, and no handover": (OCF, FULL, READY, 6),
    "full, and ahead": (OCF, FULL, READY._replace(has_every_write=False), Verdict.COUNTING),
    "full and alone": (REDIS, FULL, Others(), Verdict.NO_SUCCESSOR),
    "deadlocked": (MARIADB, DEADLOCKED, READY, 5),
    "deadlocked, without a successor or hang_timeout": (OCF, DEADLOCKED, Others(), 5),
    "deadlocked, and its fallback does not help": (
        MARIADB._replace(plan=replace(MARIADB.plan, synchronous_fallback=True)),
        DEADLOCKED,
        READY,
        15,
    ),
    "deadlocked during a demotion": (DEMOTING, DEADLOCKED, READY, Verdict.COUNTING),
    "full during a demotion": (DEMOTING, FULL, READY, Verdict.COUNTING),
    "wrong password": (REDIS, Findings(Health.UNKNOWN), READY, Verdict.NO_SYMPTOM),
}


@pytest.mark.parametrize(("service", "found", "others", "expected"), FATES.values(), ids=FATES)
def test_a_server_is_killed_only_if_that_can_help(service, found, others, expected):
    assert fate(service, found, others) == expected


@pytest.mark.parametrize(
    "health", [x for x in Health if x.is_symptom and not x.is_unfit and x is not Health.DEADLOCKED]
)
def test_a_server_whose_trouble_would_follow_its_clients_is_kept(health):
    assert fate(REDIS, Findings(health), READY) is Verdict.MOVE_IS_FUTILE


@pytest.mark.parametrize(
    ("found", "after_ms"), [(SILENT, 4_000), (DEADLOCKED, 5_000), (FULL, 6_000)]
)
def test_a_server_is_killed_as_soon_as_its_time_is_up(found, after_ms):
    """A hang is noticed after 2 s, which count toward its limit of 6 s."""
    assert fate(MARIADB, found, READY, times=range(0, after_ms, 250)) is Verdict.COUNTING
    assert isinstance(fate(MARIADB, found, READY, times=range(0, after_ms + 1, 250)), int)


def test_only_an_answer_from_after_the_limit_kills_a_deadlocked_server():
    """While a slow request delays the next question, the deadlock may have ended."""
    service = MARIADB
    for now in range(0, 20_000, 500):
        found = DEADLOCKED._replace(answer_age_ms=max(0, now - 4_500))
        vitals = judgement.judged(service, found, READY, now, is_paused=False)
        assert vitals.verdict is Verdict.COUNTING
        service = service._replace(vitals=vitals)
    assert fate(service, DEADLOCKED, READY, times=[20_000]) == 20


def test_a_long_overload_shortens_no_wait_for_a_later_symptom():
    crowded = REDIS._replace(vitals=Vitals(Health.TOO_MANY_CLIENTS, lasted_ms=3_600_000))
    assert fate(crowded, SILENT._replace(is_working=True), READY) >= 300
    vitals = judgement.judged(crowded, FULL, READY, 500, is_paused=False)
    assert (vitals.is_confirmed, vitals.is_unfit) == (True, False)


def test_nothing_is_killed_during_a_pause():
    assert fate(REDIS, SILENT, READY, is_paused=True) is Verdict.PAUSED
    assert fate(MARIADB, DEADLOCKED, READY, is_paused=True) is Verdict.PAUSED


def test_a_stall_of_the_runner_does_not_count_against_the_server():
    assert fate(REDIS, SILENT, READY, times=(0, 250, 60_000, 60_250)) is Verdict.COUNTING


def test_every_symptom_and_verdict_has_a_text():
    assert health_report.TEXTS.keys() == {x for x in Health if x.is_symptom}
    assert health_report.OUTLOOKS.keys() == {*Verdict} - {Verdict.NO_SYMPTOM}
    assert all(split_remedy("; ".join(x)) == x for x in health_report.TEXTS.values())


MONITOR, PROBE = AgentJob("monitor"), AgentJob("monitor", probe_request="1.1")


@pytest.mark.parametrize(
    ("service", "job", "health", "first", "much_later"),
    [
        (OCF, MONITOR, Health.TOO_MANY_CLIENTS, "IGNORED", "IGNORED"),
        (OCF, MONITOR, Health.CANNOT_PERSIST, "IGNORED", "IGNORED"),
        (OCF, MONITOR, Health.SILENT, "COUNTS", "COUNTS"),
        (REDIS, MONITOR, Health.SILENT, "IGNORED", "IGNORED"),
        (REDIS, MONITOR, Health.NOT_LISTENING, "COUNTS", "COUNTS"),
        (OCF, MONITOR, Health.SERVING, "RETRIED", "COUNTS"),
        (REDIS, replace(MONITOR, monitor=PLAN.monitors[0]), Health.SERVING, "RETRIED", "IGNORED"),
        (ServiceState(PLAN, 1), MONITOR, Health.BUSY, "RETRIED", "RETRIED"),
        (REPLICA, PROBE, Health.BUSY, "RETRIED", "COUNTS"),
        (REPLICA, AgentJob("promote"), Health.TOO_MANY_CLIENTS, "RETRIED", "COUNTS"),
        (REPLICA, AgentJob("promote"), Health.SERVING, "COUNTS", "COUNTS"),
    ],
)
def test_an_agent_that_is_turned_away_proves_neither_a_failure_nor_a_role(
    service, job, health, first, much_later
):
    for took_ms, expected in ((0, first), (600_000, much_later)):
        found = judgement.after_failure(service, job, health, took_ms, is_repeated=took_ms > 0)
        assert found is Failure[expected]


def others_of(planner):
    instances = planner.promotion.choices["db"].instances
    return judgement.others_of(
        planner.services["db"], instances, planner.election, planner.successors
    )


def afflicted(**healths):
    cluster = StampedCluster("redis")
    for _ in range(2 + CONFIRM_MS // 500):
        for node, health in healths.items():
            planner = cluster.nodes[node]
            facts = planner.services["db"], Findings(health), others_of(planner), cluster.now
            planner.apply("db", judgement.judged(*facts, is_paused=False))
        cluster.settle(500)
    return cluster


def test_a_primary_with_a_full_disk_reports_an_outage_and_gives_way():
    primary = afflicted(a=Health.CANNOT_PERSIST).nodes["a"]
    assert primary.ineligible
    assert [*summary.alarms_of(primary)] == ["SERVICE_NOT_SERVING"]


def test_the_primary_stays_if_the_disk_of_its_replica_is_full_too():
    nodes = afflicted(a=Health.CANNOT_PERSIST, b=Health.CANNOT_PERSIST).nodes
    assert (bool(nodes["a"].ineligible), bool(nodes["b"].ineligible)) == (False, True)
    assert [*summary.alarms_of(nodes["b"])] == ["SERVICE_UNFIT"]


def test_a_replica_with_a_full_disk_is_promoted_if_no_other_server_is_left():
    cluster = afflicted(b=Health.CANNOT_PERSIST)
    cluster.lose("a")
    assert cluster.promoted() == "b"


def test_a_silent_replica_keeps_its_relay_log_while_its_primary_is_lost():
    cluster = StampedCluster("mysql")
    replica = REPLICA._replace(plan=MARIADB.plan)
    assert fate(replica, SILENT, others_of(cluster.nodes["b"])) == 30
    cluster.lose("a")
    cluster.settle()
    assert fate(replica, SILENT, others_of(cluster.nodes["b"])) is Verdict.ONLY_COPY
    facts = replica._replace(vitals=Vitals(Health.SILENT)), PROBE, Health.SILENT, 600_000
    assert judgement.after_failure(*facts, is_repeated=True, is_alone=True) is Failure.RETRIED


def test_the_primary_learns_that_its_replica_hangs_too():
    cluster = afflicted(b=Health.SILENT)
    assert others_of(cluster.nodes["a"]) == Others(are_stalled=True)
    cluster.nodes["b"].apply("db", Vitals(Health.SERVING))
    cluster.settle()
    assert others_of(cluster.nodes["a"]) == READY


@pytest.mark.parametrize("flushed", [None, at(10).received])
def test_no_replica_needs_the_commits_that_wait_for_the_disk_of_the_primary(flushed):
    primary = StampedCluster("mysql").nodes["a"]
    primary.apply("db", ServerReading(at(11), flushed=flushed))
    assert others_of(primary).has_every_write == bool(flushed)


@pytest.mark.parametrize("repaired", "ab")
def test_a_service_that_is_banned_everywhere_returns_on_the_node_that_works_again(repaired):
    cluster = StampedCluster("mysql")
    cluster.failing = {"a promote db", "b promote db"}
    cluster.crash("a", "db")
    for _ in range(4):
        cluster.run_elections(4_000)
    assert all(cluster.nodes[node].banned for node in "ab")
    cluster.failing.remove(f"{repaired} promote db")
    for _ in range(10):
        cluster.run_elections(4_000)
    assert cluster.data["db"].promoted == repaired


def test_a_primary_that_stays_down_raises_an_alarm_for_the_witness():
    cluster = StampedCluster("redis")
    cluster.crash("a", "db")
    cluster.settle()
    cluster.settle(CONFIRM_MS)
    assert "SERVICE_NOT_SERVING" in summary.alarms_of(cluster.nodes["a"])


def test_every_server_shows_a_hold():
    cluster = StampedCluster("redis")
    cluster.blackout()
    for node in "ab":
        cluster.wipe(node)
    assert cluster.promoted() == ""
    for planner in map(cluster.nodes.get, "ab"):
        (row,) = summary.status_of(planner, summary.payload_of(planner, 0), 0, {})["list"]
        assert "quorumdog service promote db" in row["hold"]


def test_a_ban_is_shown_only_until_the_early_retry():
    cluster = StampedCluster("mysql")
    cluster.failing = {f"{node} {verb} db" for node in "ab" for verb in ("promote", "start")}
    cluster.crash("a", "db")
    for _ in range(6):
        cluster.run_elections(4_000)
    for planner in (cluster.nodes["a"], cluster.nodes["b"]):
        assert planner.banned
        assert summary.payload_of(planner, 0).rows["db"].barred_until_ms <= planner.now + 30_000
