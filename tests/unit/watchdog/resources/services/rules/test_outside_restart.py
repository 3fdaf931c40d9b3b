"""A restart by an administrator or a package is awaited for a limited time; a crash is not."""

import pytest

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.systemd import UnitStatus
from watchdog.resources.services.rules.outside_restart import (
    UPGRADE_MS,
    OutsideEvidence,
    OutsideStep,
    OutsideWait,
    evidence_of,
)

PLAN = ServicePlan("app", "systemd:app.service", "systemd", "app.service")
BEFORE = UnitStatus("active", pid=7, started_us=10)
NONE, BUSY, STOPPED, BACK, DEPENDENCY = OutsideEvidence
WAIT, ADOPT, START, FAIL = OutsideStep


def unit(state, result="success", *, started=10, left=50, exited=60, more="") -> UnitStatus:
    times = {"InactiveExit": started, "ActiveEnter": 20, "ActiveExit": left, "ExecMainExit": exited}
    lines = "".join(f"{name}TimestampMonotonic={value}\n" for name, value in times.items())
    return UnitStatus.parse(f"ActiveState={state}\nResult={result}\n{lines}{more}")


@pytest.mark.parametrize(
    ("status", "evidence"),
    [
        (unit("failed", "signal", exited=40), NONE),
        (unit("inactive", exited=40), NONE),
        (unit("deactivating", "exit-code", exited=40), NONE),
        (unit("failed", "watchdog"), NONE),
        (unit("failed", "oom-kill"), NONE),
        (unit("failed", "exit-code", started=70), NONE),
        (unit("active", more="MainPID=7"), NONE),
        (unit("active", started=70, more="MainPID=8\nNRestarts=1"), NONE),
        (UnitStatus(), NONE),
        (unit("activating", more="Job=12"), BUSY),
        (unit("deactivating", exited=0, more="MainPID=7"), BUSY),
        (unit("inactive"), STOPPED),
        (unit("failed", "exit-code"), STOPPED),
        (unit("inactive", exited=15, more="RemainAfterExit=yes"), STOPPED),
        (unit("active", started=70), BACK),
        (unit("active", more="MainPID=8"), BACK),
    ],
)
def test_recovery_waits_only_if_someone_has_requested_the_stop(status, evidence) -> None:
    assert evidence_of(status, BEFORE) is evidence


@pytest.mark.parametrize(
    "steps",
    [
        [(0, BUSY, "", WAIT), (100_000, BUSY, "", WAIT), (100_001, BACK, "", ADOPT)],
        [(0, BUSY, "", WAIT), (120_000, BUSY, "", FAIL)],
        [(0, BUSY, "", WAIT), (1, NONE, "", FAIL)],
        [(0, STOPPED, "", WAIT), (29_999, STOPPED, "", WAIT), (30_000, STOPPED, "", FAIL)],
        [(60_000, STOPPED, "upgrade", WAIT), (60_001, STOPPED, "", START)],
        [(0, STOPPED, "upgrade", WAIT), (UPGRADE_MS, STOPPED, "upgrade", START)],
        [(10**8, STOPPED, "pause", WAIT), (10**8 + 1, STOPPED, "", START)],
        [(0, DEPENDENCY, "upgrade", WAIT), (1, NONE, "upgrade", START)],
    ],
)
def test_every_wait_for_an_outside_restart_has_a_time_limit(steps) -> None:
    wait = OutsideWait(PLAN, 0)
    for now, evidence, during, step in steps:
        found = wait.decide(
            evidence, now, is_upgrading=during == "upgrade", is_paused=during == "pause"
        )
        assert found is step
