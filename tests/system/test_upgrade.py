"""A running PostgreSQL cluster of the last release is upgraded node by node, under write load."""

import os
import signal

import pytest

from harness.deadlines import expect_in_time
from tests.nemesis.faults import Injection
from tests.nemesis.server_faults import signalled
from tests.nemesis.stage import Shape, Stage, opened
from tests.support import REPOSITORY
from tests.system.operating import quorumdog
from tests.system.releases import V0_2_0

pytestmark = pytest.mark.root
PATIENCE_S = 90.0


def settle(stage: Stage) -> str:
    """Wait for commits and two standbys, then compare all rows. Returns the primary."""
    stage.site.wait_commit(PATIENCE_S)
    stage.site.wait_following(PATIENCE_S)
    leader = stage.wait_healthy(PATIENCE_S)
    stage.expect_safe()
    expect_in_time(stage.site.is_compared, "the primary did not return its rows")
    return leader


def upgrade(stage: Stage, name: str) -> None:
    """Install the new version and restart the daemon."""
    stage.released.upgrade(name)
    assert stage.released.installed(name) == REPOSITORY
    assert stage.cluster.stop(name, PATIENCE_S) == 0
    stage.start(name)


def move_to(stage: Stage, target: str) -> None:
    """Switch over, unless the target has the primary already."""
    if (leader := settle(stage)) != target:
        done = quorumdog(stage.cluster, leader, "switchover", "--to", target, "--wait")
        assert done.returncode == 0, done.stdout + done.stderr
        assert settle(stage) == target


def fail_over(stage: Stage, leader: str) -> None:
    """Kill the primary, and wait for a commit on its successor."""
    with signalled(signal.SIGKILL)(Injection(stage, leader, (leader,), 0.0)):
        stage.site.wait_commit(PATIENCE_S)


def test_a_cluster_of_the_last_release_upgrades_without_losing_a_row() -> None:
    """While versions are mixed, the primary fails over and switches over in both directions."""
    with opened(Shape(postgresql="sync", release=V0_2_0)) as stage:
        first, second, third = stage.names
        assert stage.released.installed(first) == stage.released.source
        move_to(stage, first)

        upgrade(stage, third)
        move_to(stage, third)
        fail_over(stage, third)  # both candidates are old

        settle(stage)
        upgrade(stage, second)
        move_to(stage, second)
        move_to(stage, first)
        fail_over(stage, first)  # both candidates are new

        # The package is installed, but the old guardian still runs, and starts the new programs.
        settle(stage)
        stage.released.upgrade(first)
        logged = len(stage.cluster.log(first))
        os.kill(stage.cluster.helper_pid(first, b"watchdog.keeper"), signal.SIGKILL)
        stage.wait(
            "the new keeper",
            lambda: "event=keeper_started" in stage.cluster.log(first)[logged:],
            PATIENCE_S,
        )
        move_to(stage, first)
        fail_over(stage, first)

        move_to(stage, first)
        upgrade(stage, first)
        settle(stage)
        assert not [name for name in stage.names if "event=crashed" in stage.cluster.log(name)]
