"""The body of a `status` reply: from the core, the connections and this process. Pure.

The core has the election and its reasons. Addresses, round trips, refusals and wall clock times are
added here. Fields are only ever added; `schema` is the version of their meaning.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from watchdog.plan.model import Plan
from watchdog.shell.monitors.hook_digests import HOOK
from watchdog.shell.monitors.moves import LastMove
from watchdog.shell.transport.connection import CLOSED_BY_PEER, RESET_BY_PEER
from watchdog.shell.views import health as health_view
from watchdog.shell.views.health import NOTHING, LifecheckState
from watchdog.status import legacy, postgresql
from watchdog.status.postgresql import NodeProblem
from watchdog.status.reasons import ReasonCode
from watchdog.timing.clock import timestamp
from watchdog.timing.instant import SECOND

SCHEMA: Final = 1


@dataclass(frozen=True, slots=True)
class ProcessState:
    """What this process knows at the moment of the question, besides the core."""

    links: Mapping[str, Mapping[str, Any]]
    """`Peers.stats()`: peer name -> connected, rtt_ms, error, ..."""
    refusals: Mapping[str, Mapping[str, Any]]
    scheduling: str
    """The scheduling class that the process really has."""
    warnings: Sequence[str] = ()
    health: LifecheckState = NOTHING
    services: object = None
    """What the service runner says."""
    server: Mapping[str, object] = field(default_factory=dict)
    """What the keeper says of the database server."""
    now_s: float = 0.0
    """CLOCK_BOOTTIME, to compute ages."""
    wall_ms: int = 0
    """Unix time, to show when past events happened."""
    paths: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """`DatagramPaths.stats()`: peer name -> udp, last_round, ..."""
    datagrams: Mapping[str, int] = field(default_factory=dict)
    """`Datagrams.stats()`"""
    absent: frozenset[str] = frozenset()
    """Names of VIPs that are not on their interface here."""
    stalls: Mapping[str, int] = field(default_factory=dict)
    """`LoopLagMonitor.stats()`"""
    key: Mapping[str, object] = field(default_factory=dict)
    """`KeyHandler.status()`"""
    last_reload: Mapping[str, object] | None = None
    problems: Sequence[NodeProblem] = ()
    """What would prevent a PostgreSQL failover, as found on this node."""
    notes: Sequence[str] = ()
    """The notes of the reachable peers' keepers."""


def view(
    plan: Plan,
    core: Mapping[str, Any],
    around: ProcessState,
    move: LastMove | None,
) -> dict[str, object]:
    """The body of a `status` reply (docs/ipc.md). `core` is Node.status()."""
    rows = {row["name"]: row for row in core["nodes"]}
    is_on, hook_ms = bool(core["escalated"]), core["hook_runs_ms"]
    return {
        "schema": SCHEMA,
        "cluster": plan.node.cluster,
        "local": plan.node.name,
        "state": core["state"],
        "phase": core["phase"],
        "quorum": core["quorum"],
        "coordinator": core["coordinator"],
        "term": core["term"],
        "epoch": core["epoch"],
        "lease_left_ms": core["lease_left_ms"],
        "escalated": is_on,
        "coordinator_ready": core["coordinator_ready"],
        "hook_runs_s": None if hook_ms is None else round(hook_ms / 1000, 1),
        "hook_timeout_s": plan.timing.escalation_timeout_ns / SECOND + plan.node.start_ms / 1000,
        "handover_timeout_s": plan.node.handover_ms / 1000,
        "memory": core["memory"],
        "sitout_left_ms": core["sitout_left_ms"],
        "unfit": core["unfit"],
        "unfit_code": core["unfit_code"],
        "uplink": core["uplink"],
        "waiting_for": core["waiting_for"],
        "may_form": core["may_form"],
        "lifecheck": {
            **health_view.lifecheck(plan.node.lifecheck, around.health, around.now_s),
            "heartbeat": heartbeat(plan, rows, around.links, around.paths),
        },
        "services": around.services,
        "postgresql": dict(around.server) or None,
        postgresql.FIELD: _problems(rows, around) if plan.node.postgresql else None,
        "membership": core["membership"],
        "called_dead": core["called_dead"],
        "planned_work": [_work(row, around.wall_ms) for row in core["planned_work"]],
        "nodes": [
            _node(plan, number, rows, around) for number, member in enumerate(plan.node.members)
        ],
        "vips": [
            {
                "name": vip.name,
                "address": f"{vip.address}/{vip.prefix}",
                "held": is_on and vip.name not in around.absent,
            }
            for vip in plan.vips
        ],
        "last_move": None if move is None else _move(move),
        "last_reload": around.last_reload,
        "gate": core["gate"],
        "watchdog": core["watchdog"],
        "scheduling": around.scheduling,
        "authkey_fingerprint": around.key.get("used", plan.node.authkey_fingerprint),
        "key": dict(around.key),
        "stalls": dict(around.stalls),
        "datagrams": _datagrams(around),
        "refusals": {kind: dict(count) for kind, count in around.refusals.items()},
        "alarms": [{"name": name, "text": text} for name, text in core["alarms"]],
        "past_alarms": [_past(row, around.wall_ms) for row in core["past_alarms"]],
        "warnings": warnings(plan, core, around),
    }


def _problems(nodes: Mapping[str, Mapping[str, Any]], around: ProcessState) -> list[dict[str, str]]:
    """The PostgreSQL problems of all nodes, except drained ones: their server may be off."""
    found = set(around.problems).union(*map(postgresql.in_note, around.notes))
    working = {name for name, row in nodes.items() if not row["drained"]}
    return [problem._asdict() for problem in sorted(found) if problem.node in working]


def warnings(plan: Plan, core: Mapping[str, Any], around: ProcessState) -> list[str]:
    """Sentences about everything that an operator should look at."""
    found = [f"{name}: {text}" for name, text in core["alarms"]]
    for row in core["nodes"]:
        if row["name"] != plan.node.name and row["alarms"]:
            found.append(f"{row['name']}{legacy.HAS_ALARMS}{', '.join(row['alarms'])}")
        differing = row.get("config_differs", [])
        if groups := [name for name in differing if not name.startswith(HOOK)]:
            found.append(f"{row['name']} has another configuration in: {', '.join(groups)}")
        if hooks := [name.removeprefix(HOOK) for name in differing if name.startswith(HOOK)]:
            found.append(
                f"{row['name']} has other contents in the file of its hook: {', '.join(hooks)} "
                f"(copy the file, unless they are meant to differ)"
            )
    if around.scheduling != plan.node.scheduling:
        found.append(
            f"scheduling class is {around.scheduling}, "
            f"the configuration says {plan.node.scheduling}"
        )
    found += _blocked(plan, core, around)
    return [*found, *around.warnings]


def _blocked(plan: Plan, core: Mapping[str, Any], around: ProcessState) -> list[str]:
    """Peers that are heard, but answer no datagram."""
    reachable = {row["name"] for row in core["nodes"] if row["reachable"]}
    return [
        f"UDP to {peer.name} ({peer.address} port {peer.port}) does not get through: is there a "
        f"firewall? TCP alone carries the rounds, and packet loss may move the VIP"
        for peer in plan.node.peers
        if peer.name in reachable and around.paths.get(peer.name, {}).get("is_blocked")
    ]


def _datagrams(around: ProcessState) -> dict[str, int]:
    """The counters of all peers together."""
    paths = around.paths.values()
    sums = {key: sum(path[key] for path in paths) for key in ("received", "sent", "copies")}
    return {**sums, **around.datagrams}


def _past(row: Mapping[str, Any], wall_ms: int) -> dict[str, object]:
    """An alarm that is over. It is shown, but does not count as a problem."""
    at = timestamp(wall_ms - row["ago_ms"])
    return {"name": row["name"], "text": row["text"], "at": at, "times": row["times"]}


def _work(row: Mapping[str, Any], wall_ms: int) -> dict[str, object]:
    """An order of an operator, with its times by the present wall clock of this node."""
    left_ms = row["left_ms"]
    return {
        **{key: row[key] for key in ("kind", "node", "by", "on", "reason")},
        "since": timestamp(wall_ms - row["age_ms"]),
        "until": None if left_ms is None else timestamp(wall_ms + left_ms),
        "age_s": round(row["age_ms"] / 1000, 1),
        "left_s": None if left_ms is None else round(left_ms / 1000, 1),
    }


def _move(move: LastMove) -> dict[str, str | None]:
    return {
        "from": move.giver,
        "to": move.taker,
        "at": move.at,
        "reason": move.reason.text,
        "reason_code": move.reason.code,
    }


def _node(
    plan: Plan, number: int, rows: Mapping[str, Mapping[str, Any]], around: ProcessState
) -> dict[str, object]:
    member = plan.node.members[number]
    row = rows[member.name]
    link = around.links.get(member.name, {})
    path = around.paths.get(member.name, {})
    reachable = bool(row["reachable"])
    heard_ms = row["last_heard_ms"]
    is_local = member.name == plan.node.name
    # Without a link, show why there is none. Otherwise the core says why a member is not counted.
    error = "" if link.get("connected", True) else link["error"]
    is_closed = error in (CLOSED_BY_PEER, RESET_BY_PEER)
    link_code = ReasonCode.CLOSED_BY_PEER if is_closed else ReasonCode.DISCONNECTED
    return {
        "name": member.name,
        "id": number,
        "address": member.address,
        "port": member.port,
        "state": row["state"],
        "role": row["role"],
        "priority": row["priority"],
        "eligible": row["eligible"],
        "reachable": reachable,
        "healthy": row["healthy"],
        "elsewhere": row["elsewhere"],
        "drained": row["drained"],
        "last_heard_s": None if is_local or heard_ms is None else round(heard_ms / 1000, 1),
        "rtt_ms": link.get("rtt_ms"),
        "udp": path.get("udp"),
        "last_round": path.get("last_round"),
        "checks": health_view.checks(around.health, around.now_s) if is_local else {},
        "called_dead_by": [
            m.name for m in plan.node.members if member.name in rows[m.name]["verdicts"]
        ],
        "vetoed": row["vetoed"],
        "config_differs": list(row.get("config_differs", ())),
        "reason": error or row["reason"],
        "reason_code": link_code if error else row["reason_code"],
        "alarms": row["alarms"],
    }


def heartbeat(
    plan: Plan,
    nodes: Mapping[str, Mapping[str, Any]],
    links: Mapping[str, Mapping[str, Any]],
    paths: Mapping[str, Mapping[str, Any]],
) -> list[dict[str, object]]:
    """One row for each peer: whether it is heard, and hears this node.

    This comes from the messages that the nodes send anyway. `nodes`: the core's rows by name.
    """
    return [
        _heartbeat_row(
            peer.name, nodes[peer.name], links.get(peer.name, {}), paths.get(peer.name, {})
        )
        for peer in plan.node.peers
    ]


def _heartbeat_row(
    name: str, node: Mapping[str, Any], link: Mapping[str, Any], path: Mapping[str, Any]
) -> dict[str, object]:
    heard_ms, is_heard = node["last_heard_ms"], bool(node["reachable"])
    # A connection ends within about a second if the peer does not confirm what we send.
    hears_us = bool(path.get("udp")) or link.get("connected")
    return {
        "node": name,
        "verdict": "alive" if is_heard else "unknown" if heard_ms is None else "dead",
        "heard_s": None if heard_ms is None else heard_ms / 1000,
        "rtt_ms": link.get("rtt_ms"),
        "loss_in_percent": path.get("loss_in_percent"),
        "loss_out_percent": path.get("loss_out_percent"),
        "heard_by_it": hears_us if is_heard else None,
    }
