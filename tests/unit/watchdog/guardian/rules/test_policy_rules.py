"""Which workloads a plan binds to the lease, and which of its changes need a restart."""

import pytest

from tests.integration.plans import changed, plan_for
from watchdog.guardian.rules.policy import needs_restart, policy_of
from watchdog.plan.model import HookPlan, PostgresqlPlan
from watchdog.plan.services import ServicePlan
from watchdog.timing.instant import MS

PLAN = plan_for("alpha", ("alpha",), 9000)


@pytest.mark.parametrize("takes_over", [True, False])
def test_only_a_managed_server_is_bound_to_the_lease(takes_over):
    server = PostgresqlPlan("/pg", 26, takes_over=takes_over)
    assert policy_of(changed(PLAN, postgresql=server)).has_server is takes_over


def test_a_witness_runs_no_services():
    services = (ServicePlan("app", "/agent", "ocf", "/agent"),)
    assert not policy_of(changed(PLAN, services=services, is_witness=True)).has_services


def test_an_advance_ticket_is_usable_shortly_before_the_next_heartbeat():
    assert policy_of(PLAN).lead_ns == 150 * MS


def test_adding_a_de_escalation_hook_needs_a_restart():
    new = changed(PLAN, hooks=HookPlan(de_escalation=("/etc/hook",)))
    assert needs_restart(PLAN, new).startswith("adding or removing hooks.de_escalation")


@pytest.mark.parametrize(("device", "timeout_ms"), [("/dev/watchdog", 5000), ("", 0)])
def test_a_claim_waits_for_the_watchdog_only_if_a_device_is_configured(device, timeout_ms):
    plan = changed(PLAN, watchdog_device=device, watchdog_timeout_ms=5000)
    assert policy_of(plan).watchdog_ns == timeout_ms * MS
