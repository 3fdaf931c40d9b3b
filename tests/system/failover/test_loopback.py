"""A failover of real daemons that needs no privileges, so that `make test` has one everywhere."""

import tempfile
from pathlib import Path

import pytest

from harness.safety import SafetyViolation
from watchdog.cli.demo import main, scenario, timeline
from watchdog.cli.demo.lab import Interrupt
from watchdog.cli.demo.observer import read_journal
from watchdog.cli.setup.kernel import best_scheduling


@pytest.mark.needs
@pytest.mark.promise
def test_a_cluster_on_loopback_fails_over_with_one_holder_at_a_time():
    """The holders are counted from the runs of the hooks."""
    with tempfile.TemporaryDirectory(prefix="quorumdog-test-", dir=main.choose()) as place:
        folder = Path(place)
        folder.chmod(0o755)
        with scenario.loopback_scene(
            folder, main.NAMES, best_scheduling(), Interrupt(()), print, enclosed=False
        ) as scene:
            try:
                scenario.kill_node_process(
                    scene, scenario.kill_service(scene, scenario.begin(scene))
                )
            finally:
                if (found := timeline.holders(read_journal(scene.journal.path))).most > 1:
                    raise SafetyViolation(f"several holders at once: {', '.join(found.nodes)}")
        seen = read_journal(scene.journal.path)
    assert timeline.problems(seen) == []
    assert [outage.before != outage.after for outage in timeline.outages(seen)] == [True, True]
