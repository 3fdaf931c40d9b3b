"""The guardian's runner for the restart actions of checks."""

import sys
from types import SimpleNamespace

from tests.integration.plans import changed, plan_for
from tests.unit.watchdog.guardian.hooks.test_repeater import FakeHooks, FakeLoop
from watchdog.child.packets import RestartEnded, RestartWanted
from watchdog.guardian.hooks.restarts import RestartRunner
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.programs.reaper import Reaper
from watchdog.plan.model import CheckPlan, LifecheckPlan, OnFail


def test_a_restart_action_never_runs_twice_concurrently():
    """The second run would stop the service that the first one is starting."""
    action = OnFail("restart", argv=("/restart",), restarts=9, within_ms=60_000, timeout_ms=60_000)
    check = CheckPlan("web", "escalated", action, ())
    lifecheck = LifecheckPlan(True, "none", "ignore", 1, checks=(check,))
    plan = changed(plan_for("alpha", ("alpha",), 9000), lifecheck=lifecheck)
    hooks, starter, replies = FakeHooks(), SimpleNamespace(is_crowded=False), []
    log = GuardianLog(sys.stderr.fileno(), is_json=False, node="alpha")
    runner = RestartRunner(plan, FakeLoop(), Reaper(), log, hooks, starter, "test")
    runner.is_settled = lambda: True

    runner.run(RestartWanted(1, "web"), replies.append)
    runner.run(RestartWanted(2, "web"), replies.append)
    assert len(hooks.started) == 1
    assert replies == [RestartEnded(2, ok=False, detail="it runs already")]

    hooks.end(0)
    runner.run(RestartWanted(3, "web"), replies.append)
    assert len(hooks.started) == 2
    assert [(reply.ticket, reply.ok) for reply in replies] == [(2, False), (1, True)]
