"""From the plan's document to what the processes of a node read."""

import json
from typing import Any

import pytest

from tests.compatibility.freeze import FROZEN
from tests.integration.plans import TIMING_MS, plan_for, plan_json
from watchdog.plan.model import HttpPlan, Listen, OnFail, PkiPlan, Plan, VipPlan, parse_plan
from watchdog.timing.instant import MS

NAMES = ("alpha", "beta", "gamma")


def parsed(**changes: Any) -> Plan:
    """Return alpha's plan with other values at the top of its document."""
    return parse_plan(json.dumps(plan_json("alpha", NAMES, 9000) | changes))


def test_timing_is_decoded_field_by_field() -> None:
    """A number that lands in another field would be a lease of another length."""
    timing = parsed().timing
    retry = TIMING_MS["retry"]
    assert isinstance(retry, list)
    assert [timing.retry_min_ns, timing.retry_max_ns] == [ms * MS for ms in retry]
    for name, ms in TIMING_MS.items():
        if isinstance(ms, int):
            assert getattr(timing, f"{name}_ns") == ms * MS


def test_peers_are_the_members_without_this_node() -> None:
    node = plan_for("beta", NAMES, 9000).node
    assert [peer.name for peer in node.peers] == ["alpha", "gamma"]
    assert (node.listen, node.port) == ("127.0.0.2", 9000)


def test_vips_and_hooks_are_read() -> None:
    """The guardian runs only commands from the plan, never from a packet."""
    hooks = {
        "escalation": ["/etc/hook", "a b"],
        "de_escalation": None,
        "state_change": ["/etc/notify"],
        "order": "hook-first",
        "user": None,
    }
    plan = parsed(hooks=hooks)
    assert plan.vips == (VipPlan("db", "10.0.0.100", 24, 4, "lo"),)
    assert plan.hooks.escalation == ("/etc/hook", "a b")
    assert plan.hooks.de_escalation == ()
    assert plan.hooks.user == ""
    assert plan.hooks.is_first


def test_a_witness_shows_the_vips_and_holds_none() -> None:
    """A witness's guardian needs no privileges; `status` lists the VIPs on every node."""
    plan = parsed(witness=True)
    assert plan.vips
    assert plan.held_vips == ()
    assert parsed().held_vips == plan.vips


def test_optional_parts_are_read_when_they_are_there() -> None:
    """PKI files, the health port, a recording, and takeover."""
    table = plan_json("alpha", NAMES, 9000)
    table["pki"] = {"ca": "/etc/pki/ca.pem", "cert": "/etc/pki/a.pem", "key": "/etc/pki/a.key"}
    table["http"] = {"address": "127.0.0.1", "port": 8780}
    table["on_conflict"] = "takeover"
    table["node_process"]["record"] = "/tmp/alpha.rec"
    plan = parse_plan(json.dumps(table))
    assert plan.node.pki == PkiPlan("/etc/pki/ca.pem", "/etc/pki/a.pem", "/etc/pki/a.key")
    assert plan.node.http == HttpPlan("127.0.0.1", 8780)
    table["http"]["agent"] = {"address": "::", "port": 8781}
    assert parse_plan(json.dumps(table)).node.http == HttpPlan(
        "127.0.0.1", 8780, Listen("::", 8781)
    )
    assert plan.takeover
    assert plan.node.record == "/tmp/alpha.rec"


def test_the_control_socket_and_the_members_ports_are_read() -> None:
    """The plan has the path of the socket's key file, never its contents."""
    table = plan_json("alpha", NAMES, 9000)
    table["node_process"]["ipc"]["authkey_file"] = "/etc/q/key"
    table["node_process"]["ipc"]["group"] = "ops"
    node = parse_plan(json.dumps(table)).node
    assert (node.ipc.report_uids, node.ipc.authkey_file) == ((1000,), "/etc/q/key")
    assert (node.ipc.path, node.ipc.group) == ("/run/quorumdog/.s.PGPOOLWD_CMD.9000", "ops")
    assert [member.pgpool_port for member in node.members] == [9999, 9999, 9999]


def test_a_plan_of_another_schema_is_refused_with_a_remedy() -> None:
    """After an upgrade in place the guardian may still be the old one, and its plan too."""
    with pytest.raises(ValueError, match=r"plan schema 2 is not 1: restart the service"):
        parsed(schema=2)


@pytest.mark.parametrize("name", ["vips", "timing_ms", "node_process"])
def test_a_plan_without_a_required_key_raises(name: str) -> None:
    table = plan_json("alpha", NAMES, 9000)
    del table[name]
    with pytest.raises(KeyError, match=name):
        parse_plan(json.dumps(table))


def test_the_plan_of_the_first_release_is_read() -> None:
    """A guardian that has run since before an upgrade starts new children with it."""
    plan = parse_plan((FROZEN.parent / "earlier" / "plan.json").read_bytes())
    (check,) = plan.node.lifecheck.checks
    assert check.on_fail == OnFail("restart", 0, ("/bin/true",), 3, 600_000, 30_000)
    assert check.probes[0].options["port"] == 80
    assert plan.node.lifecheck.is_expected
    assert plan.hooks.de_escalation == ("/etc/quorumdog/hooks/de_escalation", "fast")
    assert plan.node.stored_term == 0
