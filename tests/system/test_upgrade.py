"""A running cluster of each release is upgraded node by node.

It runs PostgreSQL under write load, or only VIPs and a health check in the case of 0.1.0.
"""

import os
import signal

import pytest

from harness.cluster import run_cluster
from harness.deadlines import expect_no_timeout
from harness.release import RELEASES, V0_1_0, ReleasedNodes
from tests.nemesis.faults import Injection
from tests.nemesis.server_faults import signalled
from tests.nemesis.testbed import NemesisTestbed, Topology, opened
from tests.support import REPOSITORY
from tests.system.operator_actions import is_back, quorumdog, restart, switch_over
from watchdog.guardian.rules.supervisors import EXIT_REFUSED

PATIENCE_S = 90.0


def settle(testbed: NemesisTestbed) -> str:
    """Wait for commits and two standbys, then compare all rows. Returns the primary."""
    testbed.site.wait_commit(PATIENCE_S)
    testbed.site.wait_following(PATIENCE_S)
    leader = testbed.wait_healthy(PATIENCE_S)
    testbed.expect_safe()
    expect_no_timeout(testbed.site.is_compared, "the primary did not return its rows")
    return leader


def upgrade(testbed: NemesisTestbed, name: str) -> None:
    """Install the new version and restart the daemon."""
    testbed.released.upgrade(name)
    assert testbed.released.installed(name) == REPOSITORY
    assert testbed.cluster.stop(name, PATIENCE_S) == 0
    testbed.start(name)


def move_to(testbed: NemesisTestbed, target: str) -> None:
    """Switch over, unless the target has the primary already."""
    if (leader := settle(testbed)) != target:
        done = quorumdog(testbed.cluster, leader, "switchover", "--to", target, "--wait")
        assert done.returncode == 0, done.stdout + done.stderr
        assert settle(testbed) == target


def fail_over(testbed: NemesisTestbed, leader: str) -> None:
    """Kill the primary, and wait for a commit on its successor."""
    with signalled(signal.SIGKILL)(Injection(testbed, leader, (leader,), 0.0)):
        testbed.site.wait_commit(PATIENCE_S)


@pytest.mark.parametrize("release", RELEASES.values(), ids=list(RELEASES))
def test_a_cluster_of_a_release_upgrades_without_losing_a_row(release) -> None:
    """While versions are mixed, the primary fails over and switches over in both directions."""
    with opened(Topology(postgresql="sync", release=release.commit)) as testbed:
        first, second, third = testbed.names
        assert testbed.released.installed(first) == testbed.released.source
        move_to(testbed, first)

        upgrade(testbed, third)
        move_to(testbed, third)
        fail_over(testbed, third)  # both candidates are old

        settle(testbed)
        upgrade(testbed, second)
        move_to(testbed, second)
        move_to(testbed, first)
        fail_over(testbed, first)  # both candidates are new

        # The package is installed, but the old guardian still runs, and starts the new programs.
        settle(testbed)
        testbed.released.upgrade(first)
        logged = len(testbed.cluster.log(first))
        os.kill(testbed.cluster.helper_pid(first, release.keeper), signal.SIGKILL)
        testbed.wait(
            "the new keeper",
            lambda: "event=keeper_started" in testbed.cluster.log(first)[logged:],
            PATIENCE_S,
        )
        move_to(testbed, first)
        fail_over(testbed, first)

        move_to(testbed, first)
        upgrade(testbed, first)
        settle(testbed)
        assert not [name for name in testbed.names if "event=crashed" in testbed.cluster.log(name)]


def test_a_cluster_of_the_first_release_upgrades_with_one_vip_holder() -> None:
    """While versions are mixed, the VIPs fail over and switch over in both directions."""
    with run_cluster(start=False, tables='[check.file]\nfile = "/etc/passwd"') as cluster:
        released = ReleasedNodes(cluster.cluster, V0_1_0)
        first, second, third = cluster.names

        def wait(what, condition):
            cluster.cluster.interrupt.wait(what, condition, PATIENCE_S)

        def switch_to(target):
            wait("all nodes", lambda: all(is_back(cluster, name) for name in cluster.names))
            if cluster.wait_coordinator() != target:
                switch_over(cluster, target, "--wait", to=target, seconds=PATIENCE_S)
            wait(f"the VIPs on {target}", lambda: cluster.holding() == {target})
            wait(f"{target} is connected", lambda: is_back(cluster, target))

        def fail_over_from(name):
            switch_to(name)
            cluster.cut(name)
            wait("another holder", lambda: cluster.holding() - {name})
            cluster.heal(name)

        def upgrade_standby(name):
            switch_to(first)
            released.upgrade(name)
            restart(cluster, name)

        cluster.cluster.start_all()
        assert released.installed(first) == released.source
        upgrade_standby(third)
        fail_over_from(third)  # both candidates are old
        upgrade_standby(second)
        fail_over_from(first)  # both candidates are new

        # The package is installed, but the old guardian still runs. It can start a new lifecheck.
        released.upgrade(first)
        os.kill(cluster.lifecheck_pid(first), signal.SIGKILL)
        wait("the new lifecheck", lambda: cluster.log(first).count("event=lifecheck_started") > 1)
        switch_to(first)

        # A new node process cannot use its packets, so the daemon exits for systemd to restart it.
        cluster.kill(first)
        assert cluster.cluster.running[first].wait(PATIENCE_S) == EXIT_REFUSED
        cluster.start(first)
        cluster.wait_healthy(PATIENCE_S)
        cluster.expect_one_holder()
        for name in cluster.names:
            assert released.installed(name) == REPOSITORY
            assert "event=crashed" not in cluster.log(name)
            assert cluster.log(name).count("amnesiac=true") == 1, "the stored state did not open"
