"""A running lifecheck applies a reloaded plan."""

from pathlib import Path

from lifecheck.probes import ProbeOutcome
from tests.integration.lifecheck_rig import LifecheckRig, play
from tests.unit.lifecheck.checks import RESTART, plan, probe, process

SELDOM = probe(fails=1, every_ms=3_600_000, timeout_ms=60_000)


def test_an_unchanged_probe_does_not_run_again_but_a_changed_one_does(tmp_path: Path) -> None:
    """A shorter interval must not wait for the end of the old one."""
    rig = LifecheckRig(tmp_path, (plan("web", SELDOM),))

    async def story() -> None:
        await rig.until_said("alive")
        rig.outcome = ProbeOutcome(ok=False, detail="refused")
        rig.reload(*rig.checks)
        await rig.ask(verb="details")
        assert rig.runs == 1
        rig.reload(plan("web", probe(fails=1)))
        await rig.until_said("dead")

    play(rig, story)


def test_a_missing_process_stays_missing_under_a_new_watch(tmp_path: Path) -> None:
    """No report in between may differ, and the replaced watch is ignored."""
    rig = LifecheckRig(tmp_path, (plan("db", process()),))

    async def story() -> None:
        former = rig.watch
        former.see(0)
        await rig.until_said("dead")
        before = len(rig.node.verdicts)
        rig.reload(*rig.checks, plan("more", process(options={"min_count": 2})))
        former.see(1)
        await rig.ask(verb="details")
        assert rig.watch is not former
        assert set(rig.node.verdicts[before:]) == {"dead"}
        rig.reload(plan("web", SELDOM))
        former.see(0)
        await rig.until_said("alive")

    play(rig, story)


def test_a_restart_that_is_running_is_not_asked_for_again(tmp_path: Path) -> None:
    """The probes of its check stay paused, also new ones."""
    rig = LifecheckRig(
        tmp_path, (plan("web", SELDOM, on_fail=RESTART),), ProbeOutcome(False, "refused")
    )

    async def story() -> None:
        await rig.until_asked()
        rig.reload(plan("web", probe("http", fails=1), on_fail=RESTART))
        await rig.ask(verb="details")
        assert (rig.runs, rig.log.events.count("restart_wanted")) == (1, 1)

    play(rig, story)


def test_a_shorter_deadtime_counts_at_once(tmp_path: Path) -> None:
    """The report is repeated without a wait for the old interval."""
    rig = LifecheckRig(tmp_path, (plan("web", SELDOM),))

    async def story() -> None:
        await rig.until_said("alive")
        rig.reload(*rig.checks, on_loss="release", deadtime_ms=300)
        await rig.ask(verb="details")
        await rig.ask(verb="details")
        assert [report["valid_ms"] for report in rig.node.said("report")[-2:]] == [150, 150]

    play(rig, story)
