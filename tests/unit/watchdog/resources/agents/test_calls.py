"""Agent calls: command lines, environments, clone variables, and the meaning of their results."""

from dataclasses import replace

import pytest

from watchdog.plan.services import MonitorPlan, ServicePlan
from watchdog.resources.agents.calls import (
    AgentContext,
    CallExit,
    CloneEvent,
    StatusText,
    call_for,
    clone_attributes,
    notify_attributes,
    result_of,
)
from watchdog.resources.agents.systemd import unit_cgroup

SITE = AgentContext("beta", {"alpha": "10.0.0.1", "beta": "10.0.0.2"}, "/run/s")
OCF = ServicePlan("db", "ocf:p:T", "ocf", "/usr/lib/ocf/resource.d/p/T", {"port": "1"})
SCRIPT = ServicePlan("db", "/db", "program", "/db", {"PORT": "1"})
UNIT = ServicePlan("db", "systemd:db", "systemd", "db.service")


def test_each_kind_of_agent_has_its_own_monitor_command() -> None:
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


@pytest.mark.parametrize(
    ("service", "code", "output", "state"),
    [
        (OCF, 0, "", "running"),
        (OCF, 7, "", "stopped"),
        (OCF, 8, "", "promoted"),
        (OCF, 1, "", "failed"),
        (SCRIPT, 1, "", "stopped"),
        (SCRIPT, 3, "", "stopped"),
        (SCRIPT, 4, "", "failed"),
        (SCRIPT, -9, "", "failed"),
        (UNIT, 0, "ActiveState=active", "running"),
        (UNIT, 0, "ActiveState=failed", "stopped"),
        (UNIT, 0, "ActiveState=deactivating", "failed"),
        (UNIT, 1, "Failed to connect to bus", "failed"),
    ],
)
def test_a_service_is_stopped_only_if_its_agent_reports_it(service, code, output, state) -> None:
    """Only then may it start on another node."""
    assert result_of(service, "monitor", CallExit(code, output, 1)).state == state


def test_a_failure_includes_the_exit_reason_of_the_agent() -> None:
    """The last line is often a less useful one."""
    result = result_of(OCF, "start", CallExit(5, "ocf-exit-reason:no redis-cli\nINFO: bye\n", 1))
    assert result.text == "exit code 5 (not installed): no redis-cli"
    assert (result.ok, result.is_hard) == (False, True)


def test_secrets_are_hidden() -> None:
    """Agents quote the command that failed."""
    service = replace(OCF, params={"passwd": "one two\nthree"}, secrets=("passwd",))
    exited = CallExit(1, "ERROR: mount -o password=x1,ro -p one two\nthree", 1)
    assert result_of(service, "start", exited).text.endswith("mount -o password=***,ro -p ***")


def test_the_cgroup_of_a_unit_is_known_before_its_start() -> None:
    """The lease may end while it starts."""
    facts = {"Id": "a@b.service", "Slice": "system-a.slice", "ControlGroup": ""}
    assert unit_cgroup(facts) == "/system.slice/system-a.slice/a@b.service"
    assert not unit_cgroup({})


def read(answers, script="", mode="auto"):
    """Return the results of one script's answers, each an exit code and a text."""
    reader = StatusText(mode, script)
    ends = [CallExit(code, text, 1) for code, text in answers]
    return [reader.read(exited, result_of(SCRIPT, "monitor", exited)) for exited in ends]


@pytest.mark.parametrize(
    ("answers", "state"),
    [
        ([(0, "")], "running"),
        ([(0, "running, 0 workers stopped")], "running"),
        ([(0, "app is not running")], "stopped"),
        ([(0, "NOT OK")], "stopped"),
        ([(0, "stopped")], "stopped"),
        ([(0, "OK"), (0, "")], "stopped"),
        ([(3, ""), (0, "OK"), (0, "")], "running"),
        ([(1, "running")], "failed"),
        ([(1, "not running")], "stopped"),
        ([(0, "  Loaded: loaded\n  Active: active (exited)\nStopped app")], "running"),
    ],
)
def test_the_text_decides_if_the_exit_code_is_uninformative(answers, state) -> None:
    """A silent script with proper exit codes must work, too."""
    assert read(answers)[-1].state == state


def test_the_script_source_decides_what_empty_output_means() -> None:
    """Otherwise the service would seem to run on every node at the first start."""
    assert read([(0, "")], "status) [ -e $f ] && echo running ;;")[0].state == "stopped"
    assert read([(0, "")], "status) [ -e $f ] ;;\nstart) echo OK ;;")[0].state == "running"


def test_a_mismatch_is_reported_once() -> None:
    first, second = read([(0, "stopped")] * 2)
    assert "exit with 3" in first.advice
    assert not second.advice


def test_the_status_option_overrides_the_detection() -> None:
    assert [row.ok for row in read([(1, "OK"), (0, "")], mode="text")] == [True, False]
    assert read([(0, "stopped")], mode="exit")[0].ok


PLAN = ServicePlan("db", "ocf:p:T", "ocf", "/p/T", where="promoted", notify_timeout_ms=1)


@pytest.mark.parametrize("phase", ["pre", "", "post"])
def test_the_lists_describe_the_instances_before_the_operation(phase) -> None:
    states = {"a": "promoted", "b": "running", "c": "running"}
    found = notify_attributes(PLAN, CloneEvent(phase, "start", "c"), "dcba", states)
    wanted = {
        "start_uname": "c",
        "start_resource": "db:2",
        "stop_uname": " ",
        "active_uname": "a b",
        "inactive_resource": "db:2 db:3",
        "master_uname": "a",
        "promoted_uname": "a",
        "slave_resource": "db:1",
        "unpromoted_resource": "db:1",
        "available_uname": "a b c",
        "all_uname": "a b c d",
        "type": phase or None,
    }
    assert {key: found.get(f"notify_{key}") for key in wanted} == wanted


def test_a_service_that_runs_everywhere_is_a_clone_only_if_it_is_notified() -> None:
    plan = replace(PLAN, where="everywhere")
    found = clone_attributes(plan, "b", "abc")
    assert (found["clone"], found["clone_max"], "promotable" in found) == (1, 3, False)
    assert not clone_attributes(replace(plan, notify_timeout_ms=0), "b", "abc")
    assert not clone_attributes(replace(plan, where="coordinator"), "b", "abc")
