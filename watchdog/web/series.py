"""Defines the type, labels and help text of every metric, by name without `quorumdog_`.

`make fix` writes docs/reference/metrics.md from them. Never rename a metric: dashboards depend on
the names.
"""

from typing import Final, Literal, NamedTuple


class Series(NamedTuple):
    kind: Literal["gauge", "counter"]
    labels: tuple[str, ...]
    text: str


def _gauge(text: str, *labels: str) -> Series:
    return Series("gauge", labels, text)


def _counter(text: str, *labels: str) -> Series:
    return Series("counter", labels, text)


_HEALTH_PORT: Final = {
    "up": _gauge("1 if the node process answered this scrape."),
    "build_info": _gauge("Version of the health port.", "version"),
    "http_requests_total": _counter(
        "HTTP responses; unknown paths count as `other`.", "path", "code"
    ),
    "http_bad_requests_total": _counter("Malformed HTTP requests."),
    "http_connections": _gauge("Open connections to the health port."),
    "http_connections_ended_total": _counter(
        "Connections ended by a limit: `idle`, `displaced` or `refused`.", "reason"
    ),
    "http_questions_total": _counter("Status requests sent to the node process."),
}
_NODE: Final = {
    "node_info": _gauge("Cluster and name of this node.", "cluster", "node"),
    "status_age_seconds": _gauge("Maximum age of the status behind these metrics."),
    "state": _gauge("1 for the current state of this node, 0 for the others.", "state"),
    "is_coordinator": _gauge("1 if this node is in state COORDINATOR."),
    "escalated": _gauge("1 if this node holds the VIPs."),
    "escalation_hook_running": _gauge("1 while the escalation hook of this node runs."),
    "lease_left_seconds": _gauge("Time until this node's lease expires; 0 without one."),
    "coordinator_known": _gauge("1 if this node knows a coordinator."),
    "coordinator_info": _gauge("The coordinator, as this node sees it.", "coordinator"),
    "term": _gauge("Highest election term that this node has seen."),
    "epoch": _gauge("Epoch of this node's current escalation, 0 if there is none."),
    "quorum_ok": _gauge("1 if this node can reach a quorum."),
    "quorum_have_weight": _gauge("Weight of the reachable voters, including this node."),
    "quorum_need_weight": _gauge("Vote weight required for a quorum."),
    "two_node_info": _gauge(
        "The configured two-node mode and the one in effect.", "configured", "mode"
    ),
    "deciding_vote": _gauge("1 if this node of a pair has the deciding vote."),
    "two_node_waiting": _gauge("1 while this node of a pair cannot lead without its absent peer."),
    "failover_state": _gauge("1 for the current failover readiness, 0 for the others.", "state"),
    "failover_ready": _gauge("1 if another node would take over if the coordinator died now."),
    "failover_candidates": _gauge("Number of nodes that could take over."),
    "failover_problem": _gauge(
        "1 for each obstacle to a failover. `node` may be empty; `blocking` is `true` or `false`.",
        "node",
        "code",
        "blocking",
    ),
    "problem": _gauge("1 for each problem that `status` lists.", "node", "code", "severity"),
    "problems": _gauge("Number of problems of this severity.", "severity"),
    "last_served_timestamp_seconds": _gauge(
        "Unix time at which a node last served successfully, if ever.", "node"
    ),
    "member_weight": _gauge("Vote weight of a member; 0 if it is joining or left out.", "member"),
    "healthy": _gauge("0 while the lifecheck reports this node as dead."),
    "fit": _gauge("1 if this node is eligible to be coordinator."),
    "priority": _gauge("Election priority of this node; the highest wins."),
    "uplink_ok": _gauge("1 if this node's own interface and address are usable."),
    "memory_intact": _gauge("1 if this node's stored election state is intact."),
    "sitout_left_seconds": _gauge("Time until this node may vote again after its start."),
    "external_arrived": _gauge(
        "1 if the provider has routed the address to the coordinator.", "external", "address"
    ),
    "vip_held": _gauge("1 if this node has the VIP up.", "vip", "address"),
    "alarm": _gauge("1 for each active alarm on this node.", "name"),
    "alarms": _gauge("Active alarms on this node."),
    "warnings": _gauge("Number of warnings in `quorumdog status`."),
    "planned_work_age_seconds": _gauge(
        "Age of each `drain`, `pause` or scheduled `switchover`; `node` is its target, if any.",
        "kind",
        "node",
    ),
    "planned_work_left_seconds": _gauge("Time until a maintenance command ends.", "kind", "node"),
    "last_move_timestamp_seconds": _gauge(
        "Unix time of the last change of coordinator; `changes()` counts moves."
    ),
    "last_move_info": _gauge("Former and new coordinator of the last move.", "from", "to"),
    "last_reload_timestamp_seconds": _gauge("Unix time of the last reload."),
    "last_reload_successful": _gauge("1 if the last reload succeeded."),
    "restart_needed": _gauge("1 if configuration changes are waiting for a restart."),
    "stalls_total": _counter("Scheduling delays of the node process."),
    "stall_worst_seconds": _gauge("Longest scheduling delay of the node process."),
    "stall_stolen_seconds_total": _counter("CPU steal time during the scheduling delays."),
}
_POSTGRESQL: Final = {
    "postgresql_is_primary": _gauge("1 if the local PostgreSQL server is the primary."),
    "postgresql_loss_bytes": _gauge(
        "On the primary, WAL that a failover would lose; 0 if all commits are synchronous."
    ),
    "postgresql_loss_seconds": _gauge("Age of the oldest change that a failover would lose."),
    "postgresql_standby_behind_bytes": _gauge(
        "WAL that a standby lacks, as the primary sees it.", "node"
    ),
    "postgresql_standby_behind_seconds": _gauge("Replication lag of a standby.", "node"),
    "postgresql_standby_replay_behind_bytes": _gauge(
        "WAL that a standby has flushed but not replayed.", "node"
    ),
    "postgresql_problems": _gauge(
        "Problems in the cluster that would prevent a failover or a rejoin."
    ),
    "postgresql_problem": _gauge(
        "1 for each problem that would prevent a failover.", "node", "code"
    ),
}
_PEERS: Final = {
    "peer_config_differs": _gauge(
        "1 if this table or hook file (`hook.NAME`) differs on the peer.", "peer", "table"
    ),
    "refused_total": _counter("Refusals at the peer port, by kind.", "kind"),
    "peer_reachable": _gauge("1 if the peer is reachable.", "peer"),
    "peer_link_up": _gauge("1 if this one of two links to the peer works.", "peer", "address"),
    "peer_rtt_seconds": _gauge("Round trip to the peer.", "peer"),
    "peer_last_heard_seconds": _gauge("Time since the last message from the peer.", "peer"),
    "peer_healthy": _gauge("0 while the peer reports that it is unhealthy.", "peer"),
    "peer_eligible": _gauge("1 if the peer is eligible to be coordinator.", "peer"),
    "peer_alarms": _gauge("Active alarms on the peer.", "peer"),
    "heartbeat_alive": _gauge(
        "1 if messages from the peer arrive, 0 if they have stopped.", "peer"
    ),
    "heartbeat_heard_by_peer": _gauge("1 if the peer receives this node's messages.", "peer"),
    "heartbeat_last_heard_seconds": _gauge("Time since the last message from the peer.", "peer"),
    "heartbeat_rtt_seconds": _gauge("Round trip to the peer.", "peer"),
    "heartbeat_loss_ratio": _gauge(
        "Share of the peer's last 64 datagrams that were lost; absent between standbys.", "peer"
    ),
}
_SERVICES: Final = {
    "service_up": _gauge("1 if the service runs where it should, as this node sees it.", "service"),
    "service_state": _gauge("1 for the service's current local state.", "service", "state"),
    "service_stopped_by_operator": _gauge("1 while `service stop` is in effect.", "service"),
    "service_failures": _gauge("Fail count on this node; `service reset` clears it.", "service"),
    "service_barred_seconds": _gauge("Time left of the service's ban from this node.", "service"),
    "service_lag_bytes": _gauge("How far Redis on this node is behind its primary.", "service"),
    "service_lag_transactions": _gauge(
        "How far MariaDB on this node is behind its primary.", "service"
    ),
    "service_lag_seconds": _gauge("Age of the oldest write not applied on this node.", "service"),
    "service_fallback": _gauge("1 while MariaDB's primary has outdated its replica.", "service"),
    "service_starts_total": _counter("Starts of the service on this node.", "service"),
    "service_probe_seconds": _gauge("How long the last monitor took on this node.", "service"),
    "service_probe_timeout_seconds": _gauge("Timeout of the monitor action.", "service"),
}
_CHECKS: Final = {
    "lifecheck_expected": _gauge("1 if the configuration has a lifecheck for this node."),
    "lifecheck_running": _gauge("1 if the lifecheck process is running."),
    "check_up": _gauge("1 if the check is up, 0 if down; absent if unknown.", "check"),
    "check_state": _gauge(
        "1 for the check's state: `up`, `down`, `unknown` or `disarmed`.", "check", "verdict"
    ),
    "check_fail_points": _gauge("Fail count of the check; `check reset` clears it.", "check"),
    "check_verdict_age_seconds": _gauge("Time since the check's state last changed.", "check"),
    "check_look_age_seconds": _gauge("Time since the check last ran.", "check"),
    "check_overdue": _gauge("1 if only a `check set` override keeps the check up.", "check"),
    "check_changed": _gauge("1 while `check set` has changed the check.", "check"),
    "probe_runs_total": _counter("Runs of one test of a check.", "check", "number", "kind"),
    "probe_failures_total": _counter(
        "Failed runs of one test of a check.", "check", "number", "kind"
    ),
    "accelerator_in_use": _gauge("1 for each accelerator of process checks in use.", "name"),
}
GROUPS: Final = {
    "The health port": _HEALTH_PORT,
    "This node and its cluster": _NODE,
    "PostgreSQL": _POSTGRESQL,
    "Peers": _PEERS,
    "Services": _SERVICES,
    "Checks": _CHECKS,
}
SERIES: Final = {name: series for group in GROUPS.values() for name, series in group.items()}
