"""`Agent`, tested with shell scripts as resource agents.

The trial, with scripts that have the usual mistakes.
"""

import asyncio

import pytest

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.agent import Agent, AgentTrial
from watchdog.resources.agents.calls import AgentContext
from watchdog.resources.agents.systemd import UnitFamily


def script(directory, text) -> str:
    """Write a shell script, and return its path."""
    file = directory / "agent"
    file.write_text(f"#!/bin/sh\ncd {directory}\n{text}\n")
    file.chmod(0o755)
    return str(file)


def agent_of(directory, text, kind="ocf", **options) -> Agent:
    """Return an agent on the node alpha."""
    service = ServicePlan("app", "app", kind, script(directory, text), **options)
    return Agent(
        service, AgentContext("alpha", {"alpha": "10.0.0.1", "beta": "10.0.0.2"}, str(directory))
    )


@pytest.mark.parametrize(("kind", "variable"), [("ocf", "OCF_RESKEY_v"), ("program", "v")])
def test_parameters_are_passed_unchanged(kind, variable, tmp_path) -> None:
    """No shell reads them."""
    value = " a  'b' \"c\"\n$(d) `e` \\ ä\n"
    agent = agent_of(tmp_path, f'printf %s "${variable}" >got', kind, params={"v": value})
    assert asyncio.run(agent.start()).ok
    assert (tmp_path / "got").read_text() == value


@pytest.mark.parametrize(
    ("client", "shown"),
    [("sh -e", "/sql_client"), (" sh  -e", "/sql_client"), ("absent", "absent(missing)")],
)
@pytest.mark.parametrize("where", ["promoted", "coordinator", "everywhere"])
def test_the_mysql_agent_gets_the_filter_unless_it_must_report_a_missing_client(
    client, shown, where, tmp_path
) -> None:
    """It would otherwise take a replica that it cannot query for a primary."""
    (tmp_path / "mysql").symlink_to(script(tmp_path, 'echo "$OCF_RESKEY_client_binary"'))
    params = {"client_binary": client}
    service = ServicePlan("db", "db", "ocf", f"{tmp_path}/mysql", params, where=where)
    agent = Agent(service, AgentContext("alpha", {"alpha": "10.0.0.1"}, str(tmp_path)))
    assert asyncio.run(agent.monitor()).text.endswith(shown)


def test_a_missing_agent_gives_a_failed_result(tmp_path) -> None:
    """Its service may still run."""
    agent = agent_of(tmp_path, "")
    (tmp_path / "agent").unlink()
    result = asyncio.run(agent.monitor())
    assert (result.state, "No such file" in result.text) == ("failed", True)


def test_not_installed_counts_as_stopped_only_in_a_one_time_probe(tmp_path) -> None:
    """Its program may be on the shared disk."""
    agent = agent_of(tmp_path, "exit 5")
    assert asyncio.run(agent.monitor()).state == "stopped"
    assert asyncio.run(agent.monitor(agent.service.monitors[0])).state == "failed"


def test_an_agent_that_refuses_to_stop_while_promoted_is_demoted(tmp_path) -> None:
    """Stateful is such an agent."""
    text = '[ "$1" = demote ] && touch demoted; [ -e demoted ] || exit 8'
    assert asyncio.run(agent_of(tmp_path, text, where="promoted").stop()).ok


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("crm_master -Q -l reboot -v 5; $HA_SBIN_DIR/crm_attribute -p -G -q", "0: 5"),
        ("crm_master -v 5; crm_master -D; crm_master -G", "105"),
        ("attrd_updater -n a -U 'b c' -d 5; crm_attribute -t status --name=a -q", "0: b c"),
        ("crm_attribute -N alpha -n a -q --default=none", "0: none"),
        ("crm_attribute --name a_REPL_INFO -s redis_replication --query -q", "0: 10.0.0.2"),
        ("crm_node -n", "0: alpha"),
        ("crm_resource --ban", "needs Pacemaker for this command: crm_resource --ban"),
    ],
)
def test_pacemaker_tools_have_stubs(line, expected, tmp_path) -> None:
    """Agents that can be promoted call them."""
    agent = agent_of(tmp_path, line, where="promoted", notify_timeout_ms=60_000)
    assert asyncio.run(agent.follow("beta")).text.endswith(expected)


def test_a_unit_that_appeared_during_a_start_is_monitored_only_if_the_start_names_it(tmp_path):
    script = tmp_path / "start"
    script.write_text("#!/bin/sh\nsystemctl start one.service $1\n")
    wrapper = Agent(
        ServicePlan("w", "systemd:w", "systemd", "w.service"), AgentContext("a", {}, "")
    )
    shown = f"ExecStart={{ path={script} ; argv[]={script} two ; ignore_errors=no }}"
    wrapper.family = UnitFamily.parse("w.service", shown)
    wrapper.monitor_also(["one.service", "cron.service", "two.service"])
    assert wrapper.family.related == ["one.service", "two.service"]


GOOD = "case $1 in start) touch on ;; stop) rm -f on ;; status) [ -e on ] || exit 3 ;; esac"


@pytest.mark.parametrize(
    ("right", "wrong", "titles"),
    [
        ("", "", []),
        ("rm -f", "rm", ["stop again"]),
        ("touch on", "[ ! -e on ] && touch on", ["start again"]),
        ("touch on", "touch on; exit 1", ["start"]),
        ("touch on", ":", ["status", "status"]),
        ("|| exit 3", "&& echo running; exit 0", ["status"]),
    ],
)
def test_the_step_that_violates_a_convention_is_reported(right, wrong, titles, tmp_path) -> None:
    """The service is stopped at the end in each case."""
    steps = []
    agent = agent_of(tmp_path, GOOD.replace(right, wrong), "program")
    asyncio.run(AgentTrial(agent, steps.append).run())
    assert [step.title for step in steps if step.violation] == titles
    assert not (tmp_path / "on").exists()


def test_a_service_that_runs_is_left_alone(tmp_path) -> None:
    """It may have clients."""
    (tmp_path / "on").touch()
    steps = []
    asyncio.run(AgentTrial(agent_of(tmp_path, GOOD, "program"), steps.append).run())
    assert [step.title for step in steps] == ["status"]
    assert (tmp_path / "on").exists()
