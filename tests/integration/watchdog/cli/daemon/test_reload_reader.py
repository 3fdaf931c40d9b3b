"""The reader of a reload: what it refuses, and which options of `run` it uses."""

import json
import socket
from pathlib import Path
from typing import Any

import pytest

from tests.unit.watchdog.cli.runs import configured
from watchdog.cli.daemon.make_plan import plan_or_exit
from watchdog.cli.daemon.reload_reader import reread
from watchdog.plan.feed import MESSAGE_SIZE_MAX


def started(folder: Path, more: str = "", *settings: str) -> dict[str, Any]:
    """The plan of node b."""
    return json.loads(json.dumps(plan_or_exit(configured(folder, more), "b", settings)[0]))


def test_flags_and_variables_of_the_start_still_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the first reload would revert them."""
    monkeypatch.setenv("QUORUMDOG__CLUSTER__FAILBACK", "auto")
    plan, report = reread(started(tmp_path, "", "cluster.log_format=json"))
    assert (plan["node"], plan["log_json"], plan["node_process"]["failback"]) == ("b", True, True)
    assert report["changes"] == report["restart"] == []


@pytest.mark.parametrize(
    ("more", "code", "words"),
    [
        ('[ipc]\ngroup = "no-such-group"', 2, "the group no-such-group does not exist"),
        ('[ipc]\nauthkey_file = "/dev/null"', 2, "is empty"),
        ('de_escalation = "/bin/true"', 1, "standbys first"),
        ("".join(f"unknown{n} = 1\n" for n in range(1500)), 2, " more"),
    ],
    ids=["group", "key", "hook", "many"],
)
def test_an_error_gives_no_plan(tmp_path: Path, more: str, code: int, words: str) -> None:
    """The report fits into one message, however many errors there are."""
    running = started(tmp_path)
    configured(tmp_path, more)
    plan, report = reread(running)
    assert (plan, report["code"]) == (None, code)
    assert words in report["faults"][-1]
    assert len(json.dumps(report)) < MESSAGE_SIZE_MAX // 4


def test_a_file_without_this_node_or_not_a_file_is_refused(tmp_path: Path) -> None:
    """The exit codes are those of `check`."""
    running, file = started(tmp_path), tmp_path / "quorumdog.conf"
    file.write_text(file.read_text().replace("b = {", "c = {"))
    assert "the node b, which is not in [nodes]" in reread(running)[1]["faults"][0]
    file.unlink()
    assert reread(running)[1]["code"] == 3


def test_a_port_of_another_program_is_refused(tmp_path: Path) -> None:
    """The daemon's own current port does not count as taken."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        without = started(tmp_path)
        serving = started(tmp_path, f'[http]\nlisten = "127.0.0.1:{taken.getsockname()[1]}"')
        assert "another program listens" in reread(without)[1]["faults"][0]
        assert reread(serving)[1]["code"] == 0


@pytest.mark.parametrize(
    "options",
    [
        'command = ["/no/such"]',
        'command = ["/bin/sh", "/no/such"]',
        'command = ["/bin/true"]\non_fail = "restart"\nrestart = ["/no/such"]',
    ],
    ids=["program", "script", "restart"],
)
def test_a_new_or_changed_check_without_its_program_is_refused(
    tmp_path: Path, options: str
) -> None:
    """A broken check could move the VIPs. An unchanged one must not block other changes."""
    without = started(tmp_path)
    working = started(tmp_path, '[check.web]\ncommand = ["/bin/true"]')
    unchanged = started(tmp_path, f"[check.web]\n{options}")
    for running in (without, working):
        plan, report = reread(running)
        assert (plan, report["code"]) == (None, 1)
        assert "/no/such" in report["faults"][0]
    assert any("/no/such" in line for line in reread(unchanged)[1]["warnings"])


def test_a_flaw_in_a_program_that_can_start_is_only_a_warning(tmp_path: Path) -> None:
    """The script may work as it is."""
    running, script = started(tmp_path), tmp_path / "script"
    script.write_bytes(b"#!/bin/sh\n# a comment\r\ntrue\n")
    configured(tmp_path, f'[check.web]\ncommand = ["/bin/sh", "{script}"]')
    assert any(str(script) in line for line in reread(running)[1]["warnings"])


def test_an_edit_of_the_nodes_or_a_new_key_file_is_reported_once(tmp_path: Path) -> None:
    """Otherwise `reload` would print that no option has changed."""
    running = started(tmp_path)
    file = Path(configured(tmp_path, key=bytes(range(3, 250, 5))[:32]))
    file.write_text(file.read_text().replace("127.0.0.3", "127.0.0.4"))
    plan, report = reread(running)
    nodes, key = report["changes"]
    assert nodes == "[nodes]: the file has changed for w"
    assert key.startswith("cluster.authkey_file: the file now has the key ")
    assert reread(plan)[1]["changes"] == []


VIPS = "".join(f'[vip.v{n}]\naddress = "192.0.2.{n}/32"\ninterface = "lo"\n' for n in (1, 2))


@pytest.mark.needs("network_namespaces", "raw_sockets")
def test_sighup_removes_no_vip_wherever_the_file_is_cut_off(tmp_path):
    running = started(tmp_path, VIPS)
    file = Path(running["source"]["file"])
    lines = file.read_text().splitlines(keepends=True)
    for count in range(len(lines)):
        file.write_text("".join(lines[:count]))
        plan, _ = reread(running, is_signal=True)
        assert plan is None or plan["vips"] == running["vips"], count


@pytest.mark.needs("network_namespaces", "raw_sockets")
def test_a_vip_can_be_removed_from_the_end_by_the_command_and_elsewhere_by_sighup(tmp_path):
    running = started(tmp_path, VIPS)
    configured(tmp_path, VIPS[: len(VIPS) // 2])
    assert "used to end with vip.v2" in reread(running, is_signal=True)[1]["faults"][0]
    assert reread(running)[1]["changes"] == ["vip.v2: removed"]
    configured(tmp_path, VIPS[len(VIPS) // 2 :])
    assert reread(running, is_signal=True)[1]["changes"] == ["vip.v1: removed"]


@pytest.mark.needs("network_namespaces", "raw_sockets")
def test_the_command_too_refuses_a_file_that_ends_within_its_nodes(tmp_path):
    running = started(tmp_path, VIPS)
    file = Path(configured(tmp_path, ""))
    file.write_text(file.read_text().partition("w = ")[0])
    assert "it ends within [nodes]" in reread(running)[1]["faults"][0]
