"""The expiry of a claim, the lifetime of its addresses, and the policy of a plan.

Deadlines measured by two clocks, and when their timer fires.
"""

from typing import Any

from tests.integration.plans import changed, plan_for
from tests.support import at
from watchdog.guardian.rules.policy import Claim, Due, Policy, needs_restart, policy_of, wake_ns
from watchdog.plan.model import CheckPlan, HookPlan, LifecheckPlan, OnFail, Plan, PostgresqlPlan
from watchdog.plan.services import FencePlan, ServicePlan
from watchdog.timing.instant import MS, SECOND


def test_a_deadline_expires_by_the_faster_clock() -> None:
    """The guardian holds a lease, so it must err on the early side."""
    due = Due(at(100), 50 * MS)
    assert not due.is_past(at(149, 140))
    assert due.is_past(at(150, 101))
    assert due.is_past(at(101, 150))
    assert due.left_ns(at(120, 130)) == 20 * MS


def test_the_wake_up_is_early_and_never_in_the_past() -> None:
    """BOOTTIME may run up to 10 % slower than RAW. So the timer is set to 0.9 of what remains."""
    now = at(1000)
    assert wake_ns(now, []) is None
    assert wake_ns(now, [Due(now, 100 * MS), Due(now, 200 * MS)]) == at(1090).boot_ns
    assert wake_ns(now, [Due(now, MS // 2)]) == at(1000.5).boot_ns
    assert wake_ns(now, [Due(at(0), 1)]) == now.boot_ns


def test_repeated_early_wake_ups_converge() -> None:
    """Each wake-up leaves a tenth, until the rest is waited for in one go."""
    now, due, looks = at(0), Due(at(0), 10_000 * MS), 0
    while not due.is_past(now):
        wake = wake_ns(now, [due])
        assert wake is not None
        assert wake > now.boot_ns
        now = at(wake / MS)
        looks += 1
    assert looks < 10


def claim(hard_ms: int) -> Claim:
    """A claim that counts from 100 ms."""
    return Claim(1, 1, 1, 1, at(100), 900 * MS, hard_ms * MS)


def test_the_soft_deadline_counts_from_when_the_round_was_sent() -> None:
    """Not after its arrival: delays may only shorten a lease."""
    assert not claim(1200).soft.is_past(at(999))
    assert claim(1200).soft.is_past(at(1000))


def test_the_lifetime_of_an_address_is_beyond_hard_in_whole_seconds() -> None:
    """It is only a backstop, so it must not end before `hard`."""
    assert claim(1000).lifetime_s == 2
    assert claim(1001).lifetime_s == 3
    assert claim(180).lifetime_s == 2


def test_either_hook_counts_as_having_hooks() -> None:
    """Their processes must then have exited before teardown is confirmed."""
    for up, down in ((False, False), (True, False), (False, True), (True, True)):
        policy = Policy(1, 1, 1, 1, 1, SECOND, False, has_escalation=up, has_de_escalation=down)
        assert policy.has_hooks == (up or down)
    policy = Policy(1, 1, 1, 1, 1, SECOND, False, False, False, has_escalated_restarts=True)
    assert policy.has_hooks


def test_a_stop_may_take_longer_with_a_database_server() -> None:
    """The server shuts down cleanly, and a standby takes over."""
    plain = plan_for("alpha", ("alpha",), 9000)
    server = PostgresqlPlan("/pg", 26, takes_over=True, drain_ms=5_000)
    assert policy_of(plain).stop_timeout_ns == 10 * SECOND
    assert policy_of(changed(plain, postgresql=server)).stop_timeout_ns == 75 * SECOND


RESTART = OnFail("restart", argv=("/etc/restart",), restarts=3, within_ms=1, timeout_ms=1)


def plan_with(*checks: CheckPlan, **changes: Any) -> Plan:
    """A plan with these checks."""
    lifecheck = LifecheckPlan(True, "none", "ignore", 1, checks=checks)
    return changed(plan_for("alpha", ("alpha",), 9000), lifecheck=lifecheck, **changes)


def test_the_policy_takes_its_numbers_from_the_plan() -> None:
    """Not from packets of the node process, which may be wrong."""
    hooks = HookPlan(escalation=("/etc/hook",), is_first=True)
    policy = policy_of(plan_with(hooks=hooks))
    assert (policy.soft_ns, policy.hard_ns) == (900 * MS, 1200 * MS)
    assert (policy.deesc_ns, policy.drop_ns, policy.slack_ns) == (0, 100 * MS, 100 * MS)
    assert policy.escalation_timeout_ns == 10 * SECOND
    assert (policy.has_vips, policy.has_escalation, policy.has_de_escalation) == (True, True, False)
    assert policy.is_hook_first


def test_a_witness_has_neither_vips_nor_hooks() -> None:
    """Its guardian needs no privileges."""
    policy = policy_of(plan_with(is_witness=True))
    assert not policy.has_vips
    assert not policy.has_hooks


def test_an_escalated_restart_action_counts_as_a_hook() -> None:
    """Its processes must be killed at teardown."""
    always, escalated = (CheckPlan("a", when, RESTART, ()) for when in ("always", "escalated"))
    released = CheckPlan("b", "escalated", OnFail("release"), ())
    assert policy_of(plan_with(always, escalated)).has_hooks
    assert not policy_of(plan_with(always, released)).has_hooks


def test_a_reload_may_add_the_service_runner_but_not_remove_it():
    """The runner may still have services to stop."""
    app, web = (ServicePlan(name, "/agent", "ocf", "/agent") for name in ("app", "web"))
    plain, with_app = plan_with(), plan_with(services=(app,))
    with_server = plan_with(postgresql=PostgresqlPlan("/pg", 26, takes_over=True))
    with_fence = changed(with_server, fence=FencePlan(("/fence",)))
    for without, with_runner in ((plain, with_app), (with_server, with_fence)):
        assert needs_restart(without, with_runner) == ""
        assert "service runner" in needs_restart(with_runner, without)
    assert needs_restart(with_app, plan_with(services=(app, web))) == ""
