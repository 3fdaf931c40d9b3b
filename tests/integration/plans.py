"""Plans as `quorumdog run` makes them, for tests of the node process."""

import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from watchdog.child.packets import VERSION
from watchdog.plan.model import NodePlan, Plan, parse_plan

CLUSTER_ID = "7f9c1f3f5f0b1b51d9d0e1f1d31b8f52a9cf0dd4a4b2ec6ac2e7d14f4be1a3c5"


def member_rows(names: Sequence[str], port: int) -> list[dict[str, Any]]:
    """The members' table: addresses 127.0.0.1, 127.0.0.2, ... and falling priorities."""
    return [
        {
            "name": name,
            "address": f"127.0.0.{number}",
            "port": port,
            "weight": 1,
            "priority": len(names) - number + 1,
            "witness": False,
            "pgpool_port": 9999,
        }
        for number, name in enumerate(names, start=1)
    ]


def node_part(node: str, names: Sequence[str], port: int) -> dict[str, Any]:
    """The part of the plan for the node process. A node that is no member gets 127.0.0.9."""
    members = member_rows(names, port)
    address = next((str(row["address"]) for row in members if row["name"] == node), "127.0.0.9")
    return {
        "listen": address,
        "address": address,
        "tie_breaker": None,
        "failback": False,
        "digest": "ab" * 32,
        "members": members,
        "config_digests": {"timing": "00" * 8, "cluster": "11" * 8},
        "accept_membership": False,
        "ipc": {
            "path": f"/run/quorumdog/.s.PGPOOLWD_CMD.{port}",
            "group": None,
            "admin_uids": [],
            "report_uids": [1000],
            "authkey_file": None,
        },
        "record": None,
        "lifecheck": {
            "expected": False,
            "method": "heartbeat",
            "on_loss": "ignore",
            "deadtime_ms": 10000,
        },
    }


def plan_json(node: str, names: Sequence[str], port: int) -> dict[str, Any]:
    """Return the JSON plan of `node` in a cluster of `names`."""
    vip = {"name": "db", "address": "10.0.0.100", "prefix": 24, "family": 4, "interface": "lo"}
    return {
        "schema": 1,
        "packets": VERSION,
        "node": node,
        "cluster": "pg-prod",
        "cluster_id": CLUSTER_ID,
        "data_dir": "/var/lib/quorumdog",
        "run_dir": "/run/quorumdog",
        "config_file": "/etc/quorumdog/quorumdog.conf",
        "log_json": False,
        "scheduling": "normal",
        "user": "quorumdog",
        "witness": False,
        "on_conflict": "wait",
        "port": port,
        "authkey_file": "/etc/quorumdog/authkey",
        "pki": None,
        "vips": [vip],
        "hooks": {
            "escalation": None,
            "de_escalation": None,
            "state_change": None,
            "order": "vip-first",
            "user": None,
        },
        "gate": "none",
        "watchdog": {"device": "", "timeout_ms": 0},
        "self_fence": "off",
        "lifecheck": None,
        "http": None,
        "timing_ms": TIMING_MS,
        "node_process": node_part(node, names, port),
    }


TIMING_MS = {
    "beacon": 200,
    "repeat": 50,
    "soft": 900,
    "deesc": 0,
    "drop": 100,
    "slack": 100,
    "ticket": 200,
    "hard": 1200,
    "promise": 1250,
    "slot": 100,
    "jitter": 30,
    "window": 200,
    "reach": 700,
    "vote_wait": 400,
    "retry": [50, 150],
    "min_left": 360,
    "rtt_max": 4,
    "probe": 30,
    "standdown": 1000,
    "reserve": 500,
    "failback_delay": 60000,
    "escalation_timeout": 10000,
}


def plan_for(node: str, names: Sequence[str], port: int) -> Plan:
    """Return the parsed result of `plan_json`."""
    return parse_plan(json.dumps(plan_json(node, names, port)))


def changed(plan: Plan, **changes: Any) -> Plan:
    """Return a copy of a plan with top-level or node fields replaced."""
    of_node = {name: value for name, value in changes.items() if name in NodePlan.__slots__}
    own = {name: value for name, value in changes.items() if name not in of_node}
    return replace(plan, node=replace(plan.node, **of_node), **own)
