"""All series of the metrics page: name (without `quorumdog_`) -> type, labels, help. Pure.

docs/http.md has the same list, and a test compares both. Never rename a series: dashboards of
users depend on the names.
"""

from typing import Final, Literal, NamedTuple


class Series(NamedTuple):
    """The definition of a series."""

    kind: Literal["gauge", "counter"]
    labels: tuple[str, ...]
    text: str


def _gauge(text: str, *labels: str) -> Series:
    return Series("gauge", labels, text)


def _counter(text: str, *labels: str) -> Series:
    return Series("counter", labels, text)


SERIES: Final[dict[str, Series]] = {
    # The health port itself; these always have a sample.
    "up": _gauge("1 if the node process answered this scrape."),
    "build_info": _gauge("Version of the health port.", "version"),
    "http_requests_total": _counter("Answers of the health port.", "path", "code"),
    "http_bad_requests_total": _counter("Malformed HTTP requests."),
    "http_connections": _gauge("Connections to the health port now."),
    "http_connections_ended_total": _counter(
        "Connections that the health port ended or refused: idle, displaced, refused.", "reason"
    ),
    "http_questions_total": _counter("Status requests sent to the node process."),
    # This node.
    "node_info": _gauge("Cluster and name of this node.", "cluster", "node"),
    "status_age_seconds": _gauge("How old the node's answer may be at most."),
    "state": _gauge("1 for the present state of this node, 0 for the others.", "state"),
    "is_coordinator": _gauge("1 if this node is in state COORDINATOR."),
    "escalated": _gauge("1 if this node is on: it has its VIPs up."),
    "escalation_hook_running": _gauge("1 while the escalation hook of this node runs."),
    "lease_left_seconds": _gauge("How long this node may lead without another answer."),
    "coordinator_known": _gauge("1 if this node knows a coordinator."),
    "coordinator_info": _gauge("Who leads, in the view of this node.", "coordinator"),
    "term": _gauge("Number of the last election that this node knows; only rises."),
    "epoch": _gauge("Number of the present escalation here, 0 if there is none."),
    "quorum_ok": _gauge("1 if this node hears a quorum."),
    "quorum_have_weight": _gauge("Reachable vote weight, including this node's."),
    "quorum_need_weight": _gauge("Weight that is a quorum."),
    "member_weight": _gauge("Weight of the vote of a member; 0 while it has none.", "member"),
    "healthy": _gauge("0 while the lifecheck says DEAD of this node."),
    "fit": _gauge("1 if this node may lead."),
    "priority": _gauge("Election priority of this node; the highest wins."),
    "uplink_ok": _gauge("1 if this node's own interface and address are usable."),
    "memory_intact": _gauge("1 if this node's stored state may be believed."),
    "sitout_left_seconds": _gauge("How long this node will not vote yet, after its start."),
    "vip_held": _gauge("1 if this node has the VIP up.", "vip", "address"),
    "alarm": _gauge("1 for each alarm that stands on this node.", "name"),
    "alarms": _gauge("Active alarms on this node."),
    "warnings": _gauge("Number of warnings in `quorumdog status`."),
    "planned_work_age_seconds": _gauge(
        "How long ago a drain, pause or later switchover was ordered.", "kind", "node"
    ),
    "planned_work_left_seconds": _gauge(
        "How long it lasts, or how far away the switchover is; nothing if it has no end.",
        "kind",
        "node",
    ),
    "last_move_timestamp_seconds": _gauge("When the coordinator moved last, since 1970."),
    "last_move_info": _gauge("Former and new coordinator of the last move.", "from", "to"),
    "last_reload_timestamp_seconds": _gauge("When the last reload ended, since 1970."),
    "last_reload_successful": _gauge("The last reload has succeeded."),
    "restart_needed": _gauge("The reloaded file has changes that need a restart."),
    "peer_config_differs": _gauge("The peer runs other values in this table.", "peer", "table"),
    "postgresql_is_primary": _gauge("The database server of this node takes writes."),
    "postgresql_loss_bytes": _gauge("WAL that a failover would lose now."),
    "postgresql_loss_seconds": _gauge("Age of the oldest change that it would lose."),
    "postgresql_standby_behind_bytes": _gauge("WAL that a standby does not have yet.", "node"),
    "postgresql_standby_behind_seconds": _gauge("How late it confirmed the last WAL.", "node"),
    "postgresql_standby_replay_behind_bytes": _gauge("WAL that it has not replayed yet.", "node"),
    "postgresql_problems": _gauge("Problems that would prevent a failover or a rejoin."),
    "postgresql_problem": _gauge("One of these problems.", "node", "code"),
    "stalls_total": _counter("How often the node process woke too late."),
    "stall_worst_seconds": _gauge("Longest scheduling delay of the node process."),
    "stall_stolen_seconds_total": _counter("CPU steal time during the scheduling delays."),
    "refused_total": _counter("Refusals at the peer port, by kind.", "kind"),
    # Peers, as this node sees them.
    "peer_reachable": _gauge("1 if this node counts the peer.", "peer"),
    "peer_rtt_seconds": _gauge("Round trip to the peer.", "peer"),
    "peer_last_heard_seconds": _gauge("Time since the last message from the peer.", "peer"),
    "peer_healthy": _gauge("0 while the peer says that it is unhealthy.", "peer"),
    "peer_eligible": _gauge("1 if the peer may lead.", "peer"),
    "peer_alarms": _gauge("Active alarms on the peer.", "peer"),
    # Services.
    "service_up": _gauge("1 if the service runs where it should, as this node sees it.", "service"),
    "service_state": _gauge(
        "1 for the present state of the service on this node.", "service", "state"
    ),
    "service_stopped_by_operator": _gauge(
        "1 from `service stop` until `service start`.", "service"
    ),
    "service_failures": _gauge("Fail count on this node; `service reset` clears it.", "service"),
    "service_barred_seconds": _gauge("Time left of the service's ban from this node.", "service"),
    "service_starts_total": _counter("Starts of the service on this node.", "service"),
    "service_probe_seconds": _gauge("How long the last monitor took on this node.", "service"),
    "service_probe_timeout_seconds": _gauge("Timeout of the monitor action.", "service"),
    # The lifecheck of this node.
    "lifecheck_expected": _gauge("1 if the configuration has a lifecheck for this node."),
    "lifecheck_running": _gauge("1 if the lifecheck process is there."),
    "check_up": _gauge("1 up, 0 down; nothing while the check does not know.", "check"),
    "check_state": _gauge("1 for the present verdict of the check.", "check", "verdict"),
    "check_fail_points": _gauge("Fail count of the check; `check reset` clears it.", "check"),
    "check_verdict_age_seconds": _gauge("Time since the verdict last changed.", "check"),
    "check_look_age_seconds": _gauge("Time since the check was last probed.", "check"),
    "check_overdue": _gauge("1 if it is not down only because of `check set`.", "check"),
    "check_changed": _gauge("1 while `check set` has changed the check.", "check"),
    "probe_runs_total": _counter("Runs of a probe.", "check", "number", "kind"),
    "probe_failures_total": _counter("Runs of a probe that failed.", "check", "number", "kind"),
    "heartbeat_alive": _gauge("1 if the peer is heard, 0 if not any more.", "peer"),
    "heartbeat_heard_by_peer": _gauge("1 if what this node sends arrives there.", "peer"),
    "heartbeat_last_heard_seconds": _gauge("Time since the last message from the peer.", "peer"),
    "heartbeat_rtt_seconds": _gauge("Round trip to the peer.", "peer"),
    "heartbeat_loss_ratio": _gauge("Share of the peer's datagrams that were lost.", "peer"),
    "accelerator_in_use": _gauge("1 for each accelerator of process checks in use.", "name"),
}
"""Sorted as on the page."""
