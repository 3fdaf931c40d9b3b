"""Requests of an operator to a running lifecheck: details, other settings, a reset."""

from pathlib import Path

import pytest

from lifecheck.probes import ProbeOutcome
from tests.integration.lifecheck_node import eventually
from tests.integration.lifecheck_rig import FINE, LifecheckRig, play
from tests.unit.lifecheck.checks import plan, probe, process


def test_details_contain_checks_and_accelerators(tmp_path: Path) -> None:
    rig = LifecheckRig(tmp_path, (plan("db", process()), plan("web", probe())))

    async def story() -> None:
        answer = await rig.ask(verb="details")
        assert answer["ok"] is True
        assert [row["name"] for row in answer["body"]["checks"]] == ["db", "web"]
        assert answer["body"]["accelerators"] == ["process_connector"]

    play(rig, story)


def test_a_running_check_can_be_changed(tmp_path: Path) -> None:
    """`check set`: interval and timeout change at once, the counts from the next outcome on."""
    rig = LifecheckRig(tmp_path, (plan("db", process()), plan("web", probe(every_ms=60_000))))

    async def story() -> None:
        await eventually(lambda: rig.runs == 1)
        answer = await rig.ask(verb="check_set", name="db", settings={"every": "5s"})
        assert answer["ok"] is True
        assert rig.watch.paces == [(0, 5000)]
        settings = {"every": "50ms", "timeout": "50ms"}
        assert (await rig.ask(verb="check_set", name="web", settings=settings))["ok"] is True
        await eventually(lambda: rig.runs >= 4)

    play(rig, story)


@pytest.mark.parametrize(
    ("request_", "words"),
    [
        ({"verb": "check_set", "name": "nope", "settings": {"every": "1s"}}, "there are: web"),
        ({"verb": "check_set", "name": "web", "settings": {"every": "soon"}}, "needs a duration"),
        ({"verb": "check_reset", "name": 7}, "does not know"),
        ({"verb": "check_dance"}, "does not know the command 'check_dance'"),
    ],
)
def test_an_impossible_request_is_refused(
    tmp_path: Path, request_: dict[str, object], words: str
) -> None:
    rig = LifecheckRig(tmp_path, (plan("web", probe()),))

    async def story() -> None:
        answer = await rig.ask(**request_)
        assert answer["ok"] is False
        assert words in answer["body"]["MESSAGE"]

    play(rig, story)


def test_a_reset_probes_again_immediately(tmp_path: Path) -> None:
    """The operator has repaired the service and is waiting."""
    rig = LifecheckRig(tmp_path, (plan("web", probe(fails=1, every_ms=60_000)),))
    rig.outcome = ProbeOutcome(ok=False, detail="refused")

    async def story() -> None:
        await rig.until_said("dead")
        rig.outcome = FINE
        await rig.ask(verb="check_reset", name="web")
        await rig.until_said("alive")

    play(rig, story)


def test_a_change_expires(tmp_path: Path) -> None:
    """A limit that was raised for a restart must not stay raised."""
    rig = LifecheckRig(tmp_path, (plan("web", probe(fails=1, every_ms=60_000)),))
    rig.outcome = ProbeOutcome(ok=False, detail="refused")

    async def story() -> None:
        await rig.until_said("dead")
        settings = {"on_fail": "report", "for": "1s"}
        answer = await rig.ask(verb="check_set", name="web", settings=settings)
        assert answer["body"] == {"changed": "on_fail=report", "changed_left_s": 1.0}
        await rig.until_said("alive")
        await rig.until_said("dead")
        details = (await rig.ask(verb="details"))["body"]
        assert details["checks"][0]["changed"] == ""

    play(rig, story)
