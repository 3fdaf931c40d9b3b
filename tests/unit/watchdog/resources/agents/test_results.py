"""The meaning of exit codes and outputs."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.resources.agents.test_calls import OCF, SCRIPT, UNIT
from watchdog.resources.agents.results import CallExit, result_of, unit_cgroup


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
