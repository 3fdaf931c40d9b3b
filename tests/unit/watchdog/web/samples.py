"""The status reply of alpha, the coordinator of three nodes with a lifecheck."""

import copy
from collections.abc import Mapping
from typing import Any, Final

from watchdog.status.parse import parse
from watchdog.status.reply import StatusReply

BODY: Final[dict[str, Any]] = {
    "schema": 1,
    "cluster": "pg-prod",
    "local": "alpha",
    "state": "COORDINATOR",
    "phase": "escalated",
    "quorum": {"have": 3, "need": 2, "ok": True},
    "coordinator": "alpha",
    "term": 9,
    "epoch": 7,
    "lease_left_ms": 812,
    "escalated": True,
    "hook_runs_s": None,
    "memory": "intact",
    "sitout_left_ms": 0,
    "unfit": "",
    "uplink": "",
    "waiting_for": [],
    "nodes": [
        {
            "name": name,
            "id": number,
            "address": f"10.0.0.1{number + 1}",
            "port": 9000,
            "state": "STANDBY" if number else "COORDINATOR",
            "role": ("coordinator", "member", "witness")[number],
            "priority": 3 - number,
            "eligible": number < 2,
            "reachable": number < 2,
            "healthy": True,
            "last_heard_s": 0.1 * number if number else None,
            "config_differs": ["check"] if number else [],
            "rtt_ms": 0.5 * number if number else None,
            "links": [{"address": "10.1.0.12", "up": True}] if number == 1 else [],
            "last_served_at": "2026-11-21T14:00:00.000Z" if number == 1 else None,
            "checks": {},
            "reason": "",
            "alarms": ["VIP_CONFLICT"] if number == 1 else [],
        }
        for number, name in enumerate(("alpha", "beta", "gamma"))
    ],
    "vips": [{"name": "db", "address": "10.0.0.100/24", "held": True, "probes": []}],
    "planned_work": [
        {"kind": "drain", "node": "beta", "by": "root", "age_s": 60.5, "left_s": 7139.5},
        {"kind": "pause", "node": None, "by": "root", "age_s": 5.0, "left_s": None},
    ],
    "postgresql": {
        "role": "primary",
        "loss_bytes": 300,
        "loss_s": 0.1,
        "standbys": [
            {"node": "beta", "behind_bytes": 300, "behind_s": 0.1, "replay_behind_bytes": 9}
        ],
    },
    "postgresql_problems": [{"node": "beta", "code": "replay_paused", "cause": "x", "remedy": "y"}],
    "failover": {
        "state": "ready",
        "candidates": ["beta"],
        "problems": [
            {"node": "beta", "code": "hook_failed", "text": "x", "remedy": "y", "blocking": False}
        ],
    },
    "last_reload": {"at": "2026-01-01T00:00:00.000Z", "ok": True, "restart": []},
    "services": {
        "waiting": "",
        "list": [
            {
                "name": "app",
                "agent": "lsb:app",
                "where": "coordinator",
                "state": "running",
                "node": "alpha",
                "fail_count": 1,
                "stopped": None,
                "probe_ms": 12.0,
                "probe_timeout_ms": 20_000,
                "nodes": {"alpha": {"state": "running", "fail_count": 1, "starts": 2}},
            }
        ],
    },
    "membership": {"standing": "member", "seats": [{"name": "alpha", "weight": 1}]},
    "last_move": {
        "from": "beta",
        "to": "alpha",
        "at": "2026-11-21T14:00:00.250Z",
        "reason": "switchover",
    },
    "gate": "none",
    "scheduling": "rt",
    "stalls": {"count": 3, "worst_ms": 578, "stolen_ms": 420},
    "refusals": {
        "wrong_key": {"count": 4, "last_address": "x", "last_ago_s": 1.0, "detail": ""},
    },
    "alarms": [{"name": "WALL_CLOCKS_DIFFER", "text": "of beta"}],
    "warnings": ["WALL_CLOCKS_DIFFER: of beta", "beta has alarms: VIP_CONFLICT"],
    "lifecheck": {
        "method": "heartbeat",
        "expected": True,
        "running": True,
        "answering": True,
        "verdict": "alive",
        "reason": "",
        "checks": [
            {
                "name": "pg",
                "verdict": "up",
                "reason": "pid 17",
                "age_s": 12.5,
                "last_s": 0.4,
                "fail_count": 1,
                "on_fail": "release",
                "when": "always",
                "pending": "",
                "overdue": False,
                "changed": "",
                "changed_left_s": None,
                "probes": [
                    {"kind": "process", "verdict": "up", "last_s": 0.4, "runs": 9, "failures": 1},
                    {"kind": "tcp", "verdict": "up", "last_s": 0.5, "runs": 8, "failures": 0},
                ],
            },
            {"name": "gw", "verdict": "unknown", "fail_count": 0, "probes": []},
        ],
        "heartbeat": [
            {
                "node": "beta",
                "verdict": "alive",
                "heard_s": 0.7,
                "rtt_ms": 0.25,
                "loss_in_percent": 12.5,
                "heard_by_it": True,
            },
            {
                "node": "gamma",
                "verdict": "unknown",
                "heard_s": None,
                "rtt_ms": None,
                "loss_in_percent": None,
                "heard_by_it": None,
            },
        ],
        "accelerators": ["process_connector"],
        "clients": [],
    },
}


def body(**changes: Any) -> dict[str, Any]:
    """Return a copy of the reply with some keys replaced."""
    return copy.deepcopy(BODY) | changes


def status(own: Mapping[str, Any] | None = None, **changes: Any) -> StatusReply:
    """Return the parsed reply; `own` changes alpha's row in `nodes`."""
    made = body(**changes)
    made["nodes"][0] |= own or {}
    return parse(made)
