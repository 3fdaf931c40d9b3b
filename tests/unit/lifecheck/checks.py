"""Plans of checks for tests, with default values for everything that a test does not set."""

from typing import Any

from lifecheck.check import CheckState
from watchdog.plan.model import CheckPlan, OnFail, ProbePlan, When

SECOND = 1000


def probe(kind: str = "tcp", **fields: Any) -> ProbePlan:
    """Return a probe that runs every 5 s; 3 failures or 2 successes change its verdict."""
    known: dict[str, Any] = {
        "every_ms": 5000,
        "timeout_ms": 2000,
        "fails": 3,
        "rises": 2,
        "window_ms": 0,
        "start_delay_ms": 0,
        "options": {},
    }
    return ProbePlan(kind=kind, **{**known, **fields})


def process(**fields: Any) -> ProbePlan:
    """Return a process probe; one outcome changes its verdict."""
    options = {
        "prefixes": ["/usr/bin/postgres -D"],
        "pidfile": None,
        "exe": None,
        "unit": None,
        "absent_for_ms": 0,
        "min_count": 1,
    }
    known: dict[str, Any] = {"every_ms": 2000, "fails": 1, "rises": 1}
    options |= fields.pop("options", {})
    return probe("process", **{**known, **fields, "options": options})


def plan(
    name: str = "web",
    *probes: ProbePlan,
    on_fail: OnFail | None = None,
    when: When = "always",
) -> CheckPlan:
    """Return the plan of a check, by default with on_fail = "release"."""
    return CheckPlan(name, when, on_fail or OnFail("release"), probes or (probe(),))


def check(*args: Any, **fields: Any) -> CheckState:
    """Return a check of this plan that started at time 0."""
    return CheckState(plan(*args, **fields), 0)


def quick(name: str = "web", **fields: Any) -> CheckState:
    """Return a check with one probe, whose verdict follows each outcome."""
    return check(name, probe(fails=1, rises=1), **fields)


RESTART = OnFail("restart", restarts=2, within_ms=600 * SECOND, timeout_ms=30 * SECOND)
