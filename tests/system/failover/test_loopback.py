"""A failover of real daemons that needs no privileges, so that `make test` has one everywhere."""

import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.safety import SafetyViolation
from watchdog.cli.demo import loopback_hook, main, scenario, timeline
from watchdog.cli.demo.lab import Interrupt
from watchdog.cli.demo.observer import read_journal
from watchdog.cli.setup.kernel import best_scheduling


@contextmanager
def on_loopback():
    """Yield the scene, and a list that has the observations afterwards."""
    seen = []
    with tempfile.TemporaryDirectory(prefix="quorumdog-test-", dir=main.choose()) as place:
        folder = Path(place)
        folder.chmod(0o755)
        with scenario.loopback_scene(
            folder, main.NAMES, best_scheduling(), Interrupt(()), print, enclosed=False
        ) as scene:
            try:
                yield scene, seen
            finally:
                if (found := timeline.holders(read_journal(scene.journal.path))).most > 1:
                    raise SafetyViolation(f"several holders at once: {', '.join(found.nodes)}")
        seen += read_journal(scene.journal.path)


@pytest.mark.needs
@pytest.mark.promise
def test_a_cluster_on_loopback_fails_over_with_one_holder_at_a_time():
    """The holders are counted from the runs of the hooks."""
    with on_loopback() as (scene, seen):
        scenario.kill_node_process(scene, scenario.kill_service(scene, scenario.begin(scene)))
    assert timeline.problems(seen) == []
    assert [outage.before != outage.after for outage in timeline.outages(seen)] == [True, True]


@pytest.mark.needs
def test_a_de_escalation_hook_that_times_out_leaves_no_second_holder(monkeypatch):
    """On a busy machine, the hook can be killed before its first statement."""
    hang = "import posix, time; time.sleep(60 * (b'de_escalation' in posix.environ.values()))"
    monkeypatch.setattr(loopback_hook, "PROGRAM", hang + loopback_hook.PROGRAM)
    with on_loopback() as (scene, seen):
        first = scenario.begin(scene)
        scene.services.kill(first)
        second = scene.cluster.wait_coordinator(other_than=first)
        scene.cluster.interrupt.wait(
            "the escalation hook",
            lambda: read_journal(scene.journal.path)[-1].get("node") == second,
            20,
        )
    changes = [(change.node, change.is_up, change.is_timed) for change in timeline.changes(seen)]
    assert changes[:3] == [(first, True, True), (first, False, False), (second, True, True)]
