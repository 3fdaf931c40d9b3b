"""What a check does when a real service fails: a restart, a lower priority, or only a report.

One cluster: each node has a Redis that is restarted after a failure, and an nginx with two pages.
One page lowers the priority, the other one only makes a log line.
"""

import os
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.fleet import Fleet
from tests.system.fleet import check, comes_back, moved_once, nothing_moves, served_by, started
from tests.system.observers import Scenario, scenario
from tests.system.operator_actions import quorumdog
from tests.system.programs import Nginx, put_redis_script, redis_fleet, redis_pid

RESTARTS: Final = 2
CHECKS: Final = f"""
[check.redis]
on_fail = "restart"
restart = ["{{home}}/restart"]
restarts = {RESTARTS}
[[check.redis.probe]]
kind = "process"
pidfile = "{{home}}/redis.pid"
[[check.redis.probe]]
kind = "tcp"
tcp = "127.0.0.1:6379"
send = "PING\\r\\n"
expect = '^\\+PONG'
every = "1s"
timeout = "1s"

[check.health]
http = "http://127.0.0.1/health"
every = "1s"
timeout = "1s"
fails = 2
rises = 1
on_fail = "priority:-2"

[check.report]
http = "http://127.0.0.1/report"
every = "1s"
timeout = "1s"
fails = 2
rises = 1
on_fail = "report"
"""


@dataclass(frozen=True)
class CheckedCluster:
    """A cluster whose nodes run both programs."""

    cluster: SystemCluster
    redis: Fleet
    nginx: Nginx


@pytest.fixture(scope="module")
def site() -> Iterator[CheckedCluster]:
    """Three nodes with equal priority. Every test leaves them healthy."""
    equal = dict.fromkeys(("alpha", "beta", "gamma"), "priority = 5")
    with run_cluster(3, start=False, nodes=equal, tables=CHECKS) as cluster:
        redis, nginx = redis_fleet(cluster), Nginx(cluster)
        for name in cluster.names:
            put_redis_script(cluster, name, "restart")
        with started(cluster, redis, nginx.fleet):
            yield CheckedCluster(cluster, redis, nginx)
            cluster.expect_one_holder()


def test_a_dead_redis_is_restarted_in_place_until_the_limit_is_reached(
    site: CheckedCluster,
) -> None:
    """A restart does not move the VIP. After the last one it moves."""
    cluster, redis = site.cluster, site.redis
    with scenario(cluster) as run:
        sick = run.leader
        for count in range(1, RESTARTS + 1):
            _kill(run, sick)
            run.wait("a restart", partial(_has_restarted, run, sick, count))
            run.wait("the check is up", lambda: check(cluster, sick, "redis")["verdict"] == "up")
            served_by(run, redis, sick)
            assert cluster.wait_healthy() == sick
            nothing_moves(run)
        _kill(run, sick)
        following = cluster.wait_coordinator(other_than=sick)
        served_by(run, redis, following)
        assert _has_restarted(run, sick, RESTARTS)
        assert f"(after {RESTARTS} restarts)" in cluster.status(sick)["unfit"]
        redis.start(sick)
        comes_back(run, sick, following)
        moved_once(run, sick, following)
        assert quorumdog(cluster, sick, "check", "reset", "redis").returncode == 0


def test_a_failure_that_lowers_priority_moves_the_vip_and_recovery_does_not(
    site: CheckedCluster,
) -> None:
    """The node stays eligible, but another one is preferred."""
    cluster, nginx = site.cluster, site.nginx
    with scenario(cluster) as run:
        worse = run.leader
        mend = nginx.fleet.killed(worse)
        try:
            following = cluster.wait_coordinator(other_than=worse)
            served_by(run, nginx.fleet, following)
            assert cluster.status(following)["last_move"]["reason_code"] == "priority_lowered"
            assert cluster.status(worse)["unfit"] == ""
        finally:
            mend()
        comes_back(run, worse, following)
        moved_once(run, worse, following)


def test_a_failure_that_is_only_reported_never_moves_the_vip(site: CheckedCluster) -> None:
    """It is in `status` and in the log."""
    cluster, nginx = site.cluster, site.nginx
    with scenario(cluster) as run:
        name = run.leader
        nginx.answers(name, report=500)
        try:
            run.wait(
                "the check is down", lambda: check(cluster, name, "report")["verdict"] == "down"
            )
            shown = quorumdog(cluster, name, "status")
            assert shown.returncode == 1
            assert "/report answered 500" in shown.stdout
            run.wait("it is logged", lambda: "event=check_down" in run.log(name))
            nothing_moves(run)
        finally:
            nginx.answers(name)
        assert cluster.wait_healthy() == name
        nothing_moves(run)


def _kill(run: Scenario, name: str) -> None:
    pid = redis_pid(run.cluster, name)
    assert pid is not None
    run.cluster.mark(f"{name}: SIGKILL redis")
    os.kill(pid, signal.SIGKILL)


def _has_restarted(run: Scenario, name: str, count: int) -> bool:
    return run.log(name).count("event=restart_started") == count
