"""A running lifecheck applies a reloaded plan."""

from pathlib import Path

from lifecheck.probes import ProbeOutcome
from tests.integration.lifecheck_stage import Stage, play
from tests.unit.lifecheck.checks import RESTART, plan, probe, process

SELDOM = probe(fails=1, every_ms=3_600_000, timeout_ms=60_000)


def test_an_unchanged_probe_does_not_run_again_but_a_changed_one_does(tmp_path: Path) -> None:
    """A shorter interval must not wait for the end of the old one."""
    stage = Stage(tmp_path, (plan("web", SELDOM),))

    async def story() -> None:
        await stage.until_said("alive")
        stage.outcome = ProbeOutcome(ok=False, detail="refused")
        stage.reload(*stage.checks)
        await stage.ask(verb="details")
        assert stage.runs == 1
        stage.reload(plan("web", probe(fails=1)))
        await stage.until_said("dead")

    play(stage, story)


def test_a_missing_process_stays_missing_under_a_new_watch(tmp_path: Path) -> None:
    """No report in between may differ, and the replaced watch is ignored."""
    stage = Stage(tmp_path, (plan("db", process()),))

    async def story() -> None:
        former = stage.watch
        former.see(0)
        await stage.until_said("dead")
        before = len(stage.node.verdicts)
        stage.reload(*stage.checks, plan("more", process(options={"min_count": 2})))
        former.see(1)
        await stage.ask(verb="details")
        assert stage.watch is not former
        assert set(stage.node.verdicts[before:]) == {"dead"}
        stage.reload(plan("web", SELDOM))
        former.see(0)
        await stage.until_said("alive")

    play(stage, story)


def test_a_restart_that_is_running_is_not_asked_for_again(tmp_path: Path) -> None:
    """The probes of its check stay paused, also new ones."""
    stage = Stage(tmp_path, (plan("web", SELDOM, on_fail=RESTART),), ProbeOutcome(False, "refused"))

    async def story() -> None:
        await stage.until_asked()
        stage.reload(plan("web", probe("http", fails=1), on_fail=RESTART))
        await stage.ask(verb="details")
        assert (stage.runs, stage.log.events.count("restart_wanted")) == (1, 1)

    play(stage, story)


def test_a_shorter_deadtime_counts_at_once(tmp_path: Path) -> None:
    """The report is repeated without a wait for the old interval."""
    stage = Stage(tmp_path, (plan("web", SELDOM),))

    async def story() -> None:
        await stage.until_said("alive")
        stage.reload(*stage.checks, on_loss="release", deadtime_ms=300)
        await stage.ask(verb="details")
        await stage.ask(verb="details")
        assert [report["valid_ms"] for report in stage.node.said("report")[-2:]] == [150, 150]

    play(stage, story)
