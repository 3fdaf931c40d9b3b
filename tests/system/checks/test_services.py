"""nginx and Redis behind the VIP: killed, stopped and badly configured on the coordinator.

Each fault is found by the probe that a user would configure for it, at a faster pace. The kernel
still accepts connections for a stopped service. Only the missing answer shows it.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.fleet import Fleet, Mend
from tests.system.fleet import comes_back, moves, served_by, started
from tests.system.observers import Scenario, scenario
from tests.system.operator_actions import quorumdog
from tests.system.programs import Nginx, redis_fleet, redis_locked

CHECKS: Final = """
[check.nginx]
http = "http://127.0.0.1/health"
body = "^[a-z]+$"
every = "1s"
timeout = "1s"
fails = 2
rises = 1

[check.redis]
tcp = "127.0.0.1:6379"
send = "PING\\r\\n"
expect = '^\\+PONG'
every = "1s"
timeout = "1s"
fails = 2
rises = 1
"""


@dataclass(frozen=True)
class CheckedCluster:
    """A cluster whose nodes run both programs, and the faulty configuration of each."""

    cluster: SystemCluster
    nginx: Fleet
    redis: Fleet
    nginx_broken: Callable[[str], Mend]
    redis_broken: Callable[[str], Mend]


@pytest.fixture(scope="module")
def site() -> Iterator[CheckedCluster]:
    """Three nodes, each with an nginx and a Redis. Every test leaves them healthy."""
    with run_cluster(3, start=False, tables=CHECKS) as cluster:
        nginx, redis = Nginx(cluster), redis_fleet(cluster)
        with started(cluster, nginx.fleet, redis):
            yield CheckedCluster(
                cluster, nginx.fleet, redis, nginx.broken, partial(redis_locked, cluster)
            )
            cluster.expect_one_holder()


@pytest.mark.parametrize("fault", ["killed", "stopped", "broken"])
def test_an_nginx_that_does_not_serve_loses_the_vip_to_one_that_does(
    site: CheckedCluster, fault: str
) -> None:
    """SIGKILL, SIGSTOP, and a reload to a configuration that answers 500."""
    fleet = site.nginx
    faults = {"killed": fleet.killed, "stopped": fleet.stopped, "broken": site.nginx_broken}
    with scenario(site.cluster) as run:
        moves(run, fleet, faults[fault], "nginx: ")


@pytest.mark.parametrize("fault", ["killed", "stopped", "broken"])
def test_a_redis_that_does_not_answer_loses_the_vip_to_one_that_does(
    site: CheckedCluster, fault: str
) -> None:
    """SIGKILL, SIGSTOP, and a password that the clients do not have."""
    fleet = site.redis
    faults = {"killed": fleet.killed, "stopped": fleet.stopped, "broken": site.redis_broken}
    with scenario(site.cluster) as run:
        moves(run, fleet, faults[fault], "redis: ")


def test_no_node_leads_while_the_service_works_nowhere(site: CheckedCluster) -> None:
    """A VIP without a service is useless. The first node with a working service leads."""
    cluster, fleet = site.cluster, site.redis
    with scenario(cluster) as run:
        for name in (*run.others, run.leader):
            fleet.kill(name)
        run.wait("nobody leads", lambda: all(_says_why(run, name) for name in cluster.names))
        run.wait("the VIPs are removed", lambda: run.holding() == set())
        for name in cluster.names:
            shown = quorumdog(cluster, name, "status")
            assert shown.returncode == 1, shown.stdout
            assert "connection refused by 127.0.0.1:6379" in shown.stdout
        first = run.others[-1]
        fleet.start(first)
        assert cluster.wait_coordinator() == first
        served_by(run, fleet, first)
        for name in cluster.names:
            if name != first:
                fleet.start(name)
        for name in cluster.names:
            if name != first:
                comes_back(run, name, first)


def _says_why(run: Scenario, name: str) -> bool:
    body = run.cluster.status(name)
    return body["coordinator"] is None and body["unfit"].startswith("redis: connection refused")
