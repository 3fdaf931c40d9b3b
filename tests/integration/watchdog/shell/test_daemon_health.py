"""The whole node process with lifechecks at its socket: real core, server and client.

A cluster of one node leads by itself, so no peers are needed for arming, reports, losses and
pushes.
"""

import asyncio
import os
import time
from contextlib import ExitStack
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from ipc.client import (
    RefusedError,
    Subscription,
    UnreachableError,
    call,
    inform,
    nodes,
    subscribe,
    variable,
)
from tests.integration.plans import changed
from tests.integration.ports import free_port
from tests.integration.watchdog.shell.test_daemon import (
    DaemonRig,
    _signals,
    lonely_plan,
    play,
    stop,
)
from watchdog.conditions.daemon_warnings import NO_LIFECHECK
from watchdog.plan.model import LifecheckPlan, Plan
from watchdog.shell.handlers import health

__all__ = ["_signals"]

PUSH_S = 5.0
EXPECTED = LifecheckPlan(is_expected=True, method="heartbeat", on_loss="ignore", deadtime_ms=1000)


@pytest.fixture
def plan(tmp_path: Path) -> Plan:
    """A cluster of one node that expects a lifecheck."""
    return changed(lonely_plan(tmp_path, free_port()), lifecheck=EXPECTED)


def row(body: dict[str, Any]) -> dict[str, Any]:
    """The row of the only node in a status."""
    (found,) = body["nodes"]
    return dict(found)


async def registered(plan: Plan) -> Subscription:
    """Register as the built-in lifecheck as soon as the daemon answers."""
    for _ in range(500):
        try:
            return await asyncio.to_thread(subscribe, plan.node.ipc.path, "lifecheck", native=True)
        except UnreachableError:
            await asyncio.sleep(0.01)
    return pytest.fail("the daemon never came up")


def report(line: Subscription, verdict: str, reason: str = "", valid_ms: int = 15_000) -> None:
    """Report the health of this node."""
    fields = {"own": {"verdict": verdict, "reason": reason}, "peers": {}, "valid_ms": valid_ms}
    line.call("report", fields)


def next_push(line: Subscription):
    """Wait for `PUSH_S` on the daemon's virtual clock."""
    end = time.monotonic() + PUSH_S
    while (push := line.wait(0.5)) is None and time.monotonic() < end:
        pass
    return push


def until_pushed(line: Subscription, event: str) -> dict[str, Any]:
    """Wait for a push with this event."""
    for _ in range(50):
        push = next_push(line)
        assert push is not None, f"never pushed: {event}"
        if event in (push.body.get("Event"), push.body.get("event")):
            return push.body
    pytest.fail(f"50 pushes without {event}")


def test_pgpools_requests_are_served(plan: Plan) -> None:
    """List, variables, and a verdict on a node."""

    def talk() -> None:
        body = nodes(plan.node.ipc.path)
        assert body["LeaderNodeName"] == "alpha"
        assert variable(plan.node.ipc.path, "WDState") == 4
        assert variable(plan.node.ipc.path, "Escalated") is True
        inform(plan.node.ipc.path, 0, "alive")
        with pytest.raises(RefusedError, match="no node has the id 1"):
            inform(plan.node.ipc.path, 1, "dead")

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        await asyncio.to_thread(talk)
        await stop(rig)

    assert play(plan, story)[0] == 0


@pytest.mark.slow
def test_a_registered_client_gets_every_change_of_a_node(plan: Plan) -> None:
    """Armed as coordinator, disarmed when reported dead, then armed again."""

    def talk(line: Subscription) -> list[str]:
        with line:
            first = next_push(line)
            assert first is not None
            # The first push is the state at the registration, which may be late on a busy machine.
            armed = first.body if "epoch" in first.body else until_pushed(line, "armed")
            assert armed["event"] == "armed"
            assert armed["epoch"], "a number above 0"
            report(line, "dead", "no process")
            until_pushed(line, "disarmed")
            lost = until_pushed(line, "coordinator")
            assert lost["LeaderNodeName"] == "Not Set"
            body = call(plan.node.ipc.path, "status")
            found = [str(row(body)["reason"]), str(body["called_dead"])]
            report(line, "alive")
            until_pushed(line, "armed")
            return found

    async def story(rig: DaemonRig) -> None:
        line = await registered(plan)
        reason, called = await asyncio.to_thread(talk, line)
        assert reason == "no process"
        assert called == "{'lifecheck': {'alpha': 'no process'}}"
        await stop(rig)

    assert play(plan, story)[0] == 0


@pytest.mark.slow
def test_verdicts_of_a_lost_lifecheck_are_withdrawn(plan: Plan) -> None:
    """The node leads again when the lifecheck that called it dead has gone or is silent."""

    def fall(valid_ms: int) -> Subscription:
        line = subscribe(plan.node.ipc.path, "lifecheck", native=True)
        report(line, "dead", "no process", valid_ms)
        return line

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        line = await asyncio.to_thread(fall, 15_000)
        await rig.until("off", lambda body: not body["escalated"])
        line.close()
        await rig.until_escalated()
        line = await asyncio.to_thread(fall, 300)
        await rig.until("off", lambda body: not body["escalated"])
        await rig.until_escalated()
        line.close()
        await stop(rig)

    code, rig = play(plan, story)
    assert code == 0
    assert 'why="its connection has ended"' in rig.log()
    assert 'why="it has not reported for 0.3 s"' in rig.log()


def test_status_shows_the_checks_and_warns_when_the_lifecheck_is_gone(
    plan: Plan, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The lifecheck is asked at that moment, over its own connection."""
    monkeypatch.setattr(health, "START_S", 0.0)
    check = {"name": "db", "verdict": "up", "reason": "", "since_boot_s": 1.0, "probes": []}

    def answer_once(line: Subscription) -> None:
        request = until_pushed(line, "request")
        assert request["verb"] == "details"
        line.call("answer", {"rid": request["rid"], "ok": True, "body": {"checks": [check]}})

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        body: Any = await asyncio.to_thread(call, plan.node.ipc.path, "status")
        assert NO_LIFECHECK.cause in body["warnings"]
        line = await registered(plan)
        await asyncio.to_thread(report, line, "alive")
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(asyncio.to_thread(answer_once, line))
            asked = tasks.create_task(asyncio.to_thread(call, plan.node.ipc.path, "status"))
        found: Any = asked.result()
        assert row(found)["checks"]["db"]["verdict"] == "up"
        assert found["lifecheck"]["running"] is True
        assert found["lifecheck"]["verdict"] == "alive"
        assert found["warnings"] == body["warnings"][:-1]
        line.close()
        await stop(rig)

    assert play(plan, story)[0] == 0


@pytest.mark.slow
def test_on_loss_release_makes_a_node_without_lifecheck_step_down(plan: Plan) -> None:
    """After `deadtime`, and not while lifecheck restarts."""
    released = changed(plan, lifecheck=replace(EXPECTED, on_loss="release"))

    async def story(rig: DaemonRig) -> None:
        line = await registered(plan)
        await asyncio.to_thread(report, line, "alive")
        await rig.until_escalated()
        line.close()
        await rig.until("off", lambda body: not body["escalated"])
        line = await registered(plan)
        await asyncio.to_thread(report, line, "alive")
        await stop(rig)
        line.close()

    assert play(released, story)[0] == 0


def test_a_bug_in_a_readiness_rule_is_reported_and_the_node_keeps_its_vips(plan, monkeypatch):
    monkeypatch.setattr("watchdog.core.failover.RULES", (lambda _: 1 / 0,))

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        body: Any = await asyncio.to_thread(call, plan.node.ipc.path, "status")
        assert (body["escalated"], body["failover"]["state"]) == (True, "unknown")
        assert body["failover"]["problems"][0]["code"] == "internal_error"
        await stop(rig)

    assert play(plan, story)[0] == 0
    assert "ZeroDivisionError" in (Path(plan.node.data_dir) / "log").read_text()


@pytest.mark.parametrize(
    "faulty",
    [
        "watchdog.status.diagnosis.of_reply",
        "watchdog.shell.monitors.serving.ServingMonitor._save",
        "watchdog.shell.probes.prober.Prober._refresh",
    ],
)
def test_a_bug_in_a_prediction_is_reported_and_keeps_the_coordinator(plan, monkeypatch, faulty):
    def has_bug(body):
        return "internal_error" in [one["code"] for one in body["failover"]["problems"]]

    async def story(rig):
        await rig.until("serving with a bug", lambda body: body["escalated"] and has_bug(body))
        bug.undo()
        await rig.until("recovered", lambda body: body["escalated"] and not has_bug(body))
        await stop(rig)

    monkeypatch.setattr("watchdog.shell.containment.RESTART_S", 0.5)
    with monkeypatch.context() as bug:
        bug.setattr(faulty, None)
        code, rig = play(plan, story)
    assert code == 0
    assert "status_crashed" in rig.log()


def test_lifecheck_registers_although_its_user_has_no_registration_left(plan: Plan) -> None:
    def talk() -> None:
        path = plan.node.ipc.path
        with ExitStack() as held:
            for _ in range(64):
                held.enter_context(subscribe(path, native=True, lease=True))
            for _ in range(14 if os.geteuid() == 0 else 6):
                held.enter_context(subscribe(path))
            with pytest.raises(RefusedError, match="too many"):
                subscribe(path, "other", native=True)
            with subscribe(path, "lifecheck", native=True):
                assert call(path, "ping")

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        await asyncio.to_thread(talk)
        await stop(rig)

    assert play(plan, story)[0] == 0


@pytest.mark.slow
def test_an_idle_daemon_pushes_each_renewal_before_the_lease_expires(tmp_path: Path) -> None:
    plan = lonely_plan(tmp_path, free_port())

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        with await asyncio.to_thread(subscribe, plan.node.ipc.path, lease=True) as line:
            await asyncio.sleep(5)
            pushes = [push.body for push in iter(lambda: line.wait(0), None)]
        ends = [push["until_boottime_ns"] for push in pushes if push.get("event") == "armed"]
        assert max(new - old for old, new in pairwise(ends)) < plan.timing.soft_ns
        await stop(rig)

    assert play(plan, story)[0] == 0
