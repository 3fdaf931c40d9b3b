"""The whole lifecheck process with a simulated machine: what it reports, and when."""

import asyncio
from pathlib import Path

import pytest

from lifecheck.probes import ProbeOutcome
from tests.integration.lifecheck_node import eventually
from tests.integration.lifecheck_rig import FAST, FINE, LifecheckRig, play
from tests.unit.lifecheck.checks import RESTART, plan, probe, process
from watchdog.child.packets import RestartEnded, pack
from watchdog.plan.model import OnFail


def test_a_process_exit_is_reported_before_the_callback_returns(tmp_path: Path) -> None:
    """No other task runs between the process watch and the socket."""
    rig = LifecheckRig(tmp_path, (plan("postgres", process()),))

    async def story() -> None:
        rig.watch.see(1)
        await rig.until_said("alive")
        rig.node.frames.clear()
        rig.watch.see(0)
        # No other task has run since, and the report is already in the node's socket.
        own = await rig.until_said("dead")
        assert own["reason"] == "postgres: no process matches `postgres -D`"

    play(rig, story)
    assert rig.log.events[-2:] == ["check_down", "stopped"]


def test_a_process_that_has_begun_to_exit_is_reported_as_dead(tmp_path: Path) -> None:
    """The failover can begin while the kernel still frees the memory of a large process."""
    rig = LifecheckRig(tmp_path, (plan("postgres", process()),))

    async def story() -> None:
        rig.watch.see(1)
        await rig.until_said("alive")
        rig.watch.see(1, exiting=1)
        await rig.until_said("dead")

    play(rig, story)


def test_a_probe_is_repeated_before_it_counts(tmp_path: Path) -> None:
    """With fails = 3, two failures are not enough."""
    rig = LifecheckRig(tmp_path, (plan("web", probe(**FAST)),))
    rig.outcome = ProbeOutcome(ok=False, detail="refused")

    async def story() -> None:
        own = await rig.until_said("dead")
        assert own["reason"] == "web: refused"
        assert rig.runs == 3
        rig.outcome = FINE
        await rig.until_said("alive")

    play(rig, story)


def test_only_changes_are_reported(tmp_path: Path) -> None:
    """Not every probe may wake the node's core."""
    rig = LifecheckRig(tmp_path, (plan("web", probe(**FAST)),))

    async def story() -> None:
        await eventually(lambda: rig.runs >= 5)

    play(rig, story)
    assert rig.node.verdicts in (["unknown", "alive"], ["alive"])


def test_an_escalated_check_counts_where_and_while_it_is_armed(tmp_path: Path) -> None:
    """On a standby its probes do not run, and it does not count."""
    rig = LifecheckRig(tmp_path, (plan("db", probe(fails=1, **FAST), when="escalated"),))
    rig.outcome = ProbeOutcome(ok=False, detail="refused")

    async def story() -> None:
        await asyncio.sleep(0.06)
        assert (rig.runs, rig.node.verdicts) == (0, ["alive"])
        rig.node.push("q", {"event": "armed", "epoch": 5})
        own = await rig.until_said("dead")
        assert own["epoch"] == 5
        rig.node.push("q", {"event": "disarmed"})
        await rig.until_said("alive")
        before = rig.runs
        await asyncio.sleep(0.06)
        assert rig.runs == before

    play(rig, story)
    assert rig.log.events.count("check_armed") == rig.log.events.count("check_disarmed") == 1


def test_a_service_that_has_just_been_started_is_rescanned_first(tmp_path: Path) -> None:
    """The escalation hook has just started it, so earlier results do not count."""
    rig = LifecheckRig(tmp_path, (plan("db", process(), when="escalated"),))

    async def story() -> None:
        rig.watch.see(0)
        rig.watch.found = 1
        rig.node.push("q", {"event": "armed", "epoch": 5})
        await eventually(lambda: "check_up" in rig.log.events)

    play(rig, story)
    assert "dead" not in rig.node.verdicts


def test_a_service_is_restarted_before_the_vip_moves(tmp_path: Path) -> None:
    """Twice within the window. At the third time the VIP moves."""
    rig = LifecheckRig(tmp_path, (plan("db", process(), on_fail=RESTART),))

    async def story() -> None:
        rig.watch.see(0)
        for number in (1, 2):
            assert await rig.until_asked() == number
            assert "dead" not in rig.node.verdicts
            rig.guardian.send(pack(RestartEnded(number, False, "exit 1")))
        own = await rig.until_said("dead")
        assert own["reason"].endswith("(after 2 restarts, restart failed: exit 1)")

    play(rig, story)


def test_a_successful_restart_does_not_move_the_vip(tmp_path: Path) -> None:
    rig = LifecheckRig(tmp_path, (plan("db", process(), on_fail=RESTART),))

    async def story() -> None:
        rig.watch.see(1)
        rig.watch.see(0)
        ticket = await rig.until_asked()
        rig.watch.see(1)
        rig.guardian.send(pack(RestartEnded(ticket, True, "")))
        await rig.until_said("alive")

    play(rig, story)
    assert "dead" not in rig.node.verdicts


def test_a_node_that_comes_back_gets_a_whole_report(tmp_path: Path) -> None:
    """A new node process has none of the earlier reports."""
    rig = LifecheckRig(tmp_path, (plan("gateway", process(), on_fail=OnFail("veto")),))

    async def story() -> None:
        rig.watch.see(0)
        await rig.node.until(lambda: bool(rig.node.said("report")[-1]["own"]["veto"]))
        await rig.node.stop()
        rig.node.frames.clear()
        await rig.node.start()
        await rig.node.until(lambda: len(rig.node.said("report")) > 0)
        assert rig.node.said("report")[0]["own"]["veto"].startswith("gateway: ")

    play(rig, story)


def test_a_callback_that_raises_ends_the_process(tmp_path: Path) -> None:
    """A half working lifecheck is worse than none, because the guardian starts a new one."""
    rig = LifecheckRig(tmp_path, (plan("db", process()),))

    async def story() -> None:
        rig.watch._counts = 1  # type: ignore[assignment]
        rig.node.push("q", {"event": "request", "rid": 1, "verb": "check_reset", "name": "db"})
        await asyncio.sleep(5)

    with pytest.raises(ExceptionGroup) as caught:
        play(rig, story)
    assert caught.group_contains(AttributeError)


def test_an_unknown_push_is_ignored(tmp_path: Path) -> None:
    """A newer node may send more kinds."""
    rig = LifecheckRig(tmp_path, ())

    async def story() -> None:
        rig.node.push("q", {"event": "sung"})
        rig.node.push("q", {"event": "armed", "epoch": "x"})
        await eventually(lambda: rig.log.events.count("push_not_known") == 2)

    play(rig, story)
