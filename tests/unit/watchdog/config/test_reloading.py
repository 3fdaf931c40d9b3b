"""Which differences of a file come into the next plan, and how they are named."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.unit.watchdog.config.samples import GOOD, loaded
from watchdog.config.plan import resolve
from watchdog.config.reloading import ReloadResult, obstacles, options_of, reloaded

SERVER = '[postgresql]\ndata = "/srv/pg"\n'
DOWN = '[hooks]\nde_escalation = "/bin/true"\n'


def started(folder: Path, text: str = GOOD) -> dict[str, Any]:
    """The plan of alpha after a start with this file."""
    file = loaded(folder, text)
    plan = resolve(file, "alpha") | {"source": {"options": options_of(file.config), "number": 0}}
    plan["node_process"]["hook_marks"] = {}
    return json.loads(json.dumps(plan))


def after(folder: Path, text: str, running: dict[str, Any] | None = None) -> ReloadResult:
    """Reload this file."""
    return reloaded(running or started(folder), started(folder, text), loaded(folder, text).config)


def cluster(line: str) -> str:
    """The sample with one more line in [cluster]."""
    return GOOD.replace("[nodes]", f"{line}\n[nodes]")


@pytest.mark.parametrize(
    ("text", "line"),
    [
        (cluster('failback = "auto"'), "cluster.failback: off -> auto"),
        (cluster('failback_delay = "5s"'), "cluster.failback_delay: 60000 ms -> 5000 ms"),
        (cluster('log_format = "json"'), "cluster.log_format: text -> json"),
        (cluster('on_conflict = "takeover"'), "cluster.on_conflict: wait -> takeover"),
        (GOOD.replace("priority = 3", "priority = 0"), "nodes.alpha.priority: 3 -> 0"),
        (GOOD.replace("0.100", "0.101"), "vip.db: changed"),
        (GOOD.partition("[vip")[0], "vip.db: removed"),
        (GOOD + '[check.web]\ntcp = "127.0.0.1:80"', "check.web: added"),
        (GOOD + '[hooks]\nescalation = ["/bin/up", "password"]', "hooks.escalation: added"),
        (GOOD + "[http]", "http: added"),
        (GOOD + '[ipc]\ngroup = "adm"', "ipc.group: not set -> adm"),
        (GOOD + '[lifecheck]\nmethod = "external"', "lifecheck.method: heartbeat -> external"),
    ],
)
def test_a_reload_gives_the_plan_of_a_restart(tmp_path: Path, text: str, line: str) -> None:
    """That includes the digests, so that a reloaded and a restarted node agree."""
    wanted = started(tmp_path, text)
    wanted["source"]["number"] = 1
    assert after(tmp_path, text) == (wanted, [line], [])


@pytest.mark.parametrize(
    ("old", "new", "name"),
    [
        (GOOD, cluster('timing = "fast"'), "cluster.timing"),
        (GOOD, cluster("port = 9001"), "cluster.port"),
        (GOOD, cluster('run_dir = "/run/other"'), "cluster.run_dir"),
        (GOOD, cluster('authkey_file = "/etc/other"'), "cluster.authkey_file"),
        (GOOD, GOOD + '[timing]\nsoft = "1s"', "timing.soft"),
        (GOOD + DOWN, GOOD + DOWN + 'de_escalation_timeout = "1s"', "hooks.de_escalation_timeout"),
        (GOOD + SERVER, GOOD + SERVER + 'rejoin = "off"', "postgresql"),
        (GOOD + SERVER, GOOD + SERVER + '[ipc]\ngroup = "adm"', "ipc.group"),
    ],
)
def test_other_options_wait_for_a_restart(tmp_path: Path, old: str, new: str, name: str) -> None:
    """Each reload reports them again, and the digests describe the running configuration."""
    running = started(tmp_path, old)
    second = after(tmp_path, new, after(tmp_path, new, running).plan)
    assert [line.partition(":")[0] for line in second.restart] == [name]
    running["source"]["number"] = 2
    assert (second.plan, second.changes) == (running, [])


def test_other_nodes_in_the_file_do_not_become_members(tmp_path: Path) -> None:
    """The node process receives them as `file_members`."""
    old = started(tmp_path)["node_process"]
    new = after(tmp_path, GOOD.replace("beta", "delta")).plan["node_process"]
    assert (new["members"], new["digest"]) == (old["members"], old["digest"])
    assert [row["name"] for row in new["file_members"]] == ["alpha", "delta", "gamma"]


@pytest.mark.parametrize(
    "text", [GOOD + DOWN, GOOD + SERVER, GOOD.replace("priority = 3", 'role = "witness"')]
)
def test_some_changes_prevent_the_whole_reload(tmp_path: Path, text: str) -> None:
    """For example, a service must not be started if the hook that stops it cannot run."""
    plain, other = started(tmp_path), started(tmp_path, text)
    for running, wanted in ((plain, other), (other, plain)):
        (problem,) = obstacles(running, wanted)
        assert "standbys first" in problem.hint


def test_a_fence_changes_by_a_reload_but_is_added_by_a_restart(tmp_path: Path) -> None:
    """A new node needs its own parameters."""
    text = cluster('fence = "/f"\nfence_params.beta.password = "new"')
    found = after(tmp_path, text, started(tmp_path, cluster('fence = "/f"')))
    assert found.plan["fence"]["params"]["beta"] == {"password": "new"}
    assert (found.changes, found.restart) == (["cluster.fence_params: added"], [])
    assert "cluster.fence: added" in after(tmp_path, text).restart


def test_the_fence_mode_of_a_pair_waits_for_the_restart_that_adds_its_agent(tmp_path: Path) -> None:
    text = cluster('fence = "/f"\ntwo_node = "fence"')
    assert after(tmp_path, text).plan["options"]["cluster.two_node"] == "off"
    found = after(tmp_path, text, started(tmp_path, cluster('fence = "/f"')))
    assert (found.plan["options"]["cluster.two_node"], found.restart) == ("fence", [])


@pytest.mark.parametrize(
    ("value", "targets"),
    [("80", ["80"]), ("false", ["off"]), ('["/up", "https://shop/"]', ["/up", "https://shop/"])],
)
def test_probes_are_reloaded_and_change_no_digest(tmp_path: Path, value, targets) -> None:
    running, text = started(tmp_path), f"{GOOD}probe = {value}\n"
    plan, changes, _ = after(tmp_path, text, running)
    assert (plan["vip_probes"], changes) == ({"db": targets}, ["vip.db.probe: added"])
    assert plan["node_process"] == running["node_process"]
    del running["vip_probes"]  # an older guardian would reject the packets
    plan, _, restart = after(tmp_path, text, running)
    assert ("vip_probes" in plan, restart) == (False, changes)
