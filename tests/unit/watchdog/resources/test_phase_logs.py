"""The keeper and the runner log their phases, and how long their workloads were down."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.machine import situations as keepers
from tests.unit.watchdog.resources.services.rules.cluster import Cluster, service
from watchdog.resources.postgresql.phase_log import KeeperPhaseLog
from watchdog.resources.postgresql.rules.machine import events, phases
from watchdog.resources.postgresql.rules.server import DiskState, Unanswered
from watchdog.resources.postgresql.rules.space import Space
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy
from watchdog.resources.services.phase_log import RunnerPhaseLog
from watchdog.resources.services.rules.events import Died

HUNG = keepers.SILENT._replace(unanswered=Unanswered(5000))


class Log(list):
    def info(self, event, **fields):
        self.append((event, *fields.values()))


def change(watch, old, new, now_ms):
    watch.observe(old, new, events.ClusterChanged(new.view.cluster), now_ms)


@pytest.mark.parametrize(
    ("polls", "down_ms"),
    [
        ([HUNG, HUNG, keepers.CRASHED], [35_000]),
        ([HUNG, keepers.PRIMARY, keepers.CRASHED], [10_000]),
        ([keepers.PRIMARY._replace(disk=DiskState(stalled_ms=20_000))], [50_000]),
        ([keepers.PRIMARY._replace(disk=DiskState(space=Space.FULL))] * 2, [30_000]),
        ([HUNG, keepers.PRIMARY], []),
    ],
)
def test_only_a_failure_that_lasts_to_the_end_of_the_lease_is_logged(polls, down_ms):
    log, state = Log(), keepers.leader()
    watch = KeeperPhaseLog(log, 1000)
    for number, server in enumerate(polls, 7):
        watch.observe(state, state, events.Polled(server, 0), number * 10_000)
    change(watch, state, keepers.orphan()._replace(phase=phases.AwaitingKill(0)), 100_000)
    assert log[0] == ("keeper_phase", "awaiting_kill", "primary")
    assert log[1:] == [("primary_was_down", "a", ms) for ms in down_ms]


def test_a_standby_logs_for_how_long_it_has_known_of_a_hung_primary():
    log, hung = Log(), keepers.standby(a={"is_hung": True})
    watch = KeeperPhaseLog(log, 1000)
    change(watch, keepers.standby(), hung, 1000)
    change(watch, hung, keepers.orphan(), 8000)
    assert log == [("primary_was_down", "a", 7000)]


@pytest.mark.parametrize("waits", [False, True])
@pytest.mark.parametrize("relief", [{"senders": ("b",)}, {"names_override": ""}])
def test_a_new_primary_logs_when_its_commits_stop_waiting(waits, relief):
    log, server = Log(), keepers.PRIMARY._replace(policy=CommitPolicy("b", waits))
    watch, state = KeeperPhaseLog(log, 1000), keepers.leader(server=server)
    change(watch, state._replace(confirmed=None), state, 0)
    watch.observe(state, state, events.Polled(server, 0), 1000)
    watch.observe(state, state, events.Polled(server._replace(**relief), 0), 1300)
    assert log == ([("commits_awaited",), ("commits_possible", 300)] if waits else [])


def test_the_runner_logs_each_phase_once():
    log, cluster = Log(), Cluster(service("db", where="promoted"))
    RunnerPhaseLog(cluster.nodes["a"], log)
    for _ in range(3):
        cluster.settle(10_000)
    entered = [phase for event, _, phase, _ in log if event == "service_phase"]
    assert entered == ["stopped", "starting", "running", "promoting", "promoted"]
    assert log[-1] == ("service_record_phase", "db", "serving", "claiming")


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_service_counts_as_down_from_its_failed_monitor_until_its_restart(is_restarted):
    log, cluster = Log(), Cluster(service("app"))
    watch = RunnerPhaseLog(cluster.nodes["a"], log)
    cluster.settle()
    cluster.nodes["a"].apply("app", Died("timed out", cluster.now, is_paused=False))
    watch.backdate("app", cluster.now - 20_000)
    if is_restarted:
        cluster.settle()
    log.clear()
    watch.observe(0, cluster.now + 1000)
    assert log == ([] if is_restarted else [("service_was_down", "a", "app", 21_000)])
