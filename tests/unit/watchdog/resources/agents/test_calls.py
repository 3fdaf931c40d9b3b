"""Command lines and environments of actions."""

from dataclasses import replace

from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.agents.calls import AgentContext, call_for
from watchdog.resources.agents.clones import CloneEvent

SITE = AgentContext("beta", {"alpha": "10.0.0.1", "beta": "10.0.0.2"}, "/run/s")
OCF = ServicePlan("db", "ocf:p:T", "ocf", "/usr/lib/ocf/resource.d/p/T", {"port": "1"})
SCRIPT = ServicePlan("db", "/db", "program", "/db", {"PORT": "1"})
UNIT = ServicePlan("db", "systemd:db", "systemd", "db.service")


def test_each_kind_is_monitored_in_its_own_way() -> None:
    """Only OCF calls it `monitor`."""
    words = [call_for(service, SITE, "monitor").argv[1] for service in (OCF, SCRIPT, UNIT)]
    assert words == ["monitor", "status", "show"]


def test_an_ocf_agent_can_tell_a_probe_from_a_repeated_monitor() -> None:
    """In a probe it accepts that its files are missing."""
    repeated = call_for(OCF, SITE, "monitor", MonitorPlan(10, 5000, 700))
    assert (repeated.timeout_ms, repeated.env["OCF_CHECK_LEVEL"]) == (700, "10")
    assert repeated.env["OCF_RESKEY_CRM_meta_interval"] == "5000"
    assert call_for(OCF, SITE, "monitor").env["OCF_RESKEY_CRM_meta_interval"] == "0"


def test_only_a_promotable_service_gets_clone_attributes() -> None:
    """The agents of databases replicate only then."""
    assert "OCF_RESKEY_CRM_meta_master_max" not in call_for(OCF, SITE, "start").env
    env = call_for(
        replace(OCF, where="promoted", notify_timeout_ms=1),
        SITE,
        "notify",
        event=CloneEvent("post", "promote", "alpha"),
    ).env
    assert env["OCF_RESKEY_CRM_meta_clone_max"] == "2"
    assert env["OCF_RESKEY_CRM_meta_notify_promote_uname"] == "alpha"
    assert env["QUORUMDOG_PROMOTED_ADDRESS"] == "10.0.0.1"
