"""What a check keeps when a reload gives it another plan."""

from dataclasses import replace

import pytest

from lifecheck.check import CheckImpact, reconcile
from lifecheck.detector import CheckVerdict
from tests.unit.lifecheck.checks import RESTART, check, plan, probe, quick
from tests.unit.lifecheck.test_check import fail, succeed
from watchdog.plan.model import CheckPlan

OTHERS = [
    plan("web", probe(fails=100, start_delay_ms=60_000)),
    plan("web", probe(options={"port": 81}, start_delay_ms=60_000)),
    plan("web", probe("http"), probe()),
    plan("renamed"),
    plan("web", when="escalated"),
]


@pytest.mark.parametrize("new", OTHERS)
@pytest.mark.parametrize("is_ok", [True, False])
def test_a_reload_alone_changes_no_health(new: CheckPlan, is_ok: bool) -> None:
    """A failing node must not get the VIP, and a healthy one must not lose it."""
    old = quick()
    old.record(0, 0, ok=is_ok, detail="seen")
    (subject,) = reconcile([old], [new], 5, 7)
    assert subject.impact().is_dead != is_ok


def test_a_corrected_probe_is_up_at_its_first_success() -> None:
    """`rises` is for a service that has failed, not for a wrong port in the file."""
    subject = quick()
    fail(subject)
    subject.apply_plan(1, plan("web", probe(options={"port": 81}, rises=9)), 0)
    succeed(subject)
    assert subject.verdict is CheckVerdict.UP


def test_a_reload_keeps_failures_and_drops_overrides() -> None:
    """Frequent reloads must not keep a failing check UP."""
    subject = check()
    subject.set(0, {"fails": "100", "on_fail": "report"})
    for _ in range(3):
        fail(subject)
        subject.apply_plan(1, plan(), 0)
    assert subject.impact().is_dead
    assert str(subject.overrides) == ""


def test_a_reload_keeps_the_restart_count() -> None:
    """Otherwise each reload would restart a broken service again."""
    subject = quick(on_fail=replace(RESTART, restarts=1))
    subject.restarts.started(0, 1)
    subject.restart_ended(1, 1, ok=True, detail="")
    fail(subject, 2)
    assert not subject.restart_is_due(2)
    subject.apply_plan(3, subject.plan, 0)
    assert subject.impact().is_dead


def test_a_new_check_of_the_coordinator_is_armed_only_there() -> None:
    """The node process sends the epoch only when it changes."""
    new = plan("web", probe(fails=1), when="escalated")
    for epoch, impact in ((7, CheckImpact(is_dead=True, epoch=7)), (0, CheckImpact())):
        (subject,) = reconcile([], [new], 0, epoch)
        fail(subject)
        assert subject.impact() == impact
