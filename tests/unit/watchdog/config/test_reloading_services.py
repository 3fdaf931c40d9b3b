"""The plan and the report after a reload of `[service]` tables."""

from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import GOOD
from tests.unit.watchdog.config.test_reloading import SERVER, after, cluster, started
from watchdog.config.reloading import obstacles
from watchdog.guardian.rules.policy import STOP_NS, needs_restart, policy_of
from watchdog.plan.codec import decode
from watchdog.plan.model import Plan
from watchdog.resources.services.runner import DefinitionFile
from watchdog.shell.settings import reconfigured
from watchdog.timing.instant import MS

DATA = '[service.data]\nagent = "/bin/true"\n'
APP = '[service.app]\nagent = "/bin/true"\nafter = ["data"]\n'
HERE = "if it runs on this node"


def parsed(document) -> Plan:
    return decode(Plan, document, document["options"])


@pytest.mark.parametrize(
    ("old", "new", "lines"),
    [
        (
            "",
            DATA,
            ["service.data: added", "data will be started, if this node is the coordinator"],
        ),
        (DATA, "", ["service.data: removed", f"data will be stopped, {HERE}"]),
        (
            APP + DATA,
            APP + DATA + 'stop_timeout = "5s"',
            ["service.data: changed", "data gets its new settings without a restart"],
        ),
        (
            APP + DATA,
            APP + DATA + 'params = { password = "hunter2" }',
            [
                "service.data: changed",
                f"data will be restarted, {HERE}",
                f"app will be restarted, {HERE}: it is after data",
            ],
        ),
    ],
)
@pytest.mark.parametrize("rest", [GOOD, GOOD + SERVER])
def test_a_reload_gives_the_services_of_a_restart(tmp_path: Path, rest, old, new, lines) -> None:
    running, wanted = started(tmp_path, rest + old), started(tmp_path, rest + new)
    result = after(tmp_path, rest + new, running)
    assert list(obstacles(running, wanted)) == []
    assert (result.changes, result.restart) == (lines, [])
    before, now, restarted = map(parsed, (running, result.plan, wanted))
    assert now.node.services == restarted.node.services
    assert now.node.config_digests == restarted.node.config_digests
    assert now.node.has_runner
    assert needs_restart(before, now) == ""


def test_the_time_limits_cover_the_old_and_the_new_services(tmp_path: Path) -> None:
    short, long = GOOD + DATA, GOOD + DATA + 'stop_timeout = "30m"'
    limit_ns = parsed(started(tmp_path, long)).node.handover_ms * MS
    for old, new in ((short, long), (long, short)):
        plan = parsed(after(tmp_path, new, started(tmp_path, old)).plan)
        assert policy_of(plan).stop_timeout_ns == STOP_NS + limit_ns
        assert reconfigured(plan).preparation_ns == limit_ns


def test_new_defaults_of_an_agent_restart_nothing(tmp_path: Path) -> None:
    running = started(tmp_path, GOOD + DATA)
    running["services"][0]["pid_file"] = "/run/earlier.pid"
    result = after(tmp_path, GOOD + DATA, running)
    assert (result.plan["services"], result.changes) == (running["services"], [])


def test_shared_storage_is_refused_until_the_daemon_runs_with_fencing(tmp_path: Path) -> None:
    fenced = cluster('fence = ["/bin/true"]')
    wanted = started(tmp_path, fenced + DATA + "shared_storage = true")
    [problem] = obstacles(started(tmp_path), wanted)
    assert "runs without fencing" in problem.what
    assert list(obstacles(started(tmp_path, fenced), wanted)) == []


def test_a_guardian_of_an_earlier_version_keeps_its_services(tmp_path: Path) -> None:
    running = started(tmp_path, GOOD + DATA)
    del running["reloads_services"]
    result = after(tmp_path, GOOD + DATA + APP, running)
    assert (result.changes, result.restart) == ([], ["service.app: added"])
    assert result.plan["services"] == running["services"]
    [problem] = obstacles(running, started(tmp_path))
    assert "earlier version" in problem.why


def test_the_next_runner_reads_the_definitions_in_use(tmp_path: Path) -> None:
    text = GOOD + APP + DATA + 'params = { password = "hunter2" }'
    services = list(parsed(started(tmp_path, text)).node.services)
    file = DefinitionFile(str(tmp_path / "run"), "/data")
    file.write(services)
    assert file.read() == services
    assert [path.stat().st_mode & 0o777 for path in (tmp_path / "run").iterdir()] == [0o600]
    assert DefinitionFile(str(tmp_path / "run"), "/other").read() == []
    file.write(services[1:])
    assert file.read()[0].after == ()


def test_an_older_daemon_is_not_given_a_built_in_agent(tmp_path: Path) -> None:
    running = started(tmp_path, GOOD + DATA)
    wanted = started(tmp_path, GOOD + DATA.replace("/bin/true", "builtin:redis"))
    assert list(obstacles(running, wanted)) == []
    del running["has_builtin_agents"]
    assert [x.path for x in obstacles(running, wanted)] == [("service", "data")]
