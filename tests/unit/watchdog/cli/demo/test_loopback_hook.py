"""The hook of the loopback demo starts quickly, and reports which nodes' services run."""

import subprocess

import pytest

from watchdog.cli.demo import loopback_hook
from watchdog.cli.demo.observer import now_ns, read_journal


class Hooks:
    def __init__(self, folder):
        self.journal = folder / "journal"
        self.hook = folder / "hook"
        self.escalations = {}

    def run(self, node, event):
        """Return the line that the hook has recorded."""
        env = {"QUORUMDOG_NODE": node, "QUORUMDOG_EVENT": event, "QUORUMDOG_EPOCH": "7"}
        if event == "escalation":
            self.escalations[node] = started = subprocess.Popen(
                ["/bin/sh", self.hook], env=env, stdout=subprocess.PIPE
            )
            assert started.wait() == 0
        else:
            subprocess.run(["/bin/sh", self.hook], env=env, check=True)
        return read_journal(self.journal)[-1]

    def wait_for_exit(self, node):
        """The service has inherited the output of the hook."""
        self.escalations.pop(node).communicate(timeout=20)


@pytest.fixture
def hooks(tmp_path, monkeypatch):
    """The hook cannot load any module from disk. Every service must exit with the demo."""
    program = f"import sys; sys.path.clear(){loopback_hook.PROGRAM}"
    monkeypatch.setattr(loopback_hook, "PROGRAM", program)
    made = Hooks(tmp_path)
    with loopback_hook.installed(made.hook, made.journal, ("alpha", "beta")):
        yield made
    for node in list(made.escalations):
        made.wait_for_exit(node)


def test_the_hook_records_its_event_without_loading_a_module_from_disk(hooks):
    before = now_ns()
    seen = hooks.run("alpha", "escalation")
    assert before < seen.pop("t") < now_ns()
    assert seen.pop("running") == ["alpha"]
    assert seen == {"kind": "stamp", "node": "alpha", "event": "escalation", "epoch": "7"}


def test_an_escalation_lists_the_service_that_another_node_still_runs(hooks):
    hooks.run("alpha", "escalation")
    assert hooks.run("beta", "escalation")["running"] == ["alpha", "beta"]


def test_the_de_escalation_hook_stops_the_service_and_may_run_twice(hooks):
    hooks.run("alpha", "escalation")
    assert hooks.run("alpha", "de_escalation")["event"] == "de_escalation"
    hooks.wait_for_exit("alpha")
    assert hooks.run("alpha", "de_escalation")["event"] == "de_escalation"


def test_a_stop_request_that_a_killed_service_has_left_does_not_stop_the_next_one(hooks):
    with (hooks.hook.parent / "alpha.fifo").open("r+b", buffering=0) as fifo:
        fifo.write(b"x")
    hooks.run("alpha", "escalation")
    assert hooks.run("beta", "escalation")["running"] == ["alpha", "beta"]
