"""Values derived from several configuration tables: vote weights, timing, paths and digests.

They depend only on the configuration file, so they are the same on every node. If a tie-breaker
node is configured, all weights are doubled and that node's weight is increased by 1. Any two
quorums then still overlap (docs/internals/election.md, "Two nodes").
"""

import hashlib
from collections.abc import Mapping
from typing import Final

from watchdog.config import SOCKET_PREFIX
from watchdog.config.schema import ClusterConfig, HooksConfig, NodeConfig, TimingConfig
from watchdog.config.timing import WATCHDOG_OPTIONAL, in_ms, least_watchdog_ms, timing_for
from watchdog.timing.intervals import Timing

SOCKET_PATH_MAX: Final = 107
"""Maximum length of the path of a Unix socket, in bytes (unix(7))."""


def cluster_id(name: str) -> bytes:
    """Derive the cluster ID from the cluster's name, so that the ID survives a key rotation."""
    return hashlib.sha256(b"quorumdog\0" + name.encode()).digest()


def final_weights(cluster: ClusterConfig, nodes: Mapping[str, NodeConfig]) -> dict[str, int]:
    """Return the vote weight of each node, after applying the tie-breaker."""
    if cluster.tie_breaker is None:
        return {name: node.weight for name, node in nodes.items()}
    return {name: 2 * node.weight + (name == cluster.tie_breaker) for name, node in nodes.items()}


def overrides_ms(cluster: ClusterConfig, hooks: HooksConfig, table: TimingConfig) -> dict[str, int]:
    """Return the configured timing values that override the profile, by name."""
    explicit: dict[str, int] = {}
    for name in table.model_fields_set - {"retry"}:
        value = getattr(table, name)
        if value is not None:
            explicit[name] = value
    if table.retry is not None:
        explicit["retry_min"], explicit["retry_max"] = table.retry
    if hooks.de_escalation_timeout is not None and hooks.de_escalation is not None:
        explicit["deesc"] = hooks.de_escalation_timeout
    explicit["failback_delay"] = cluster.failback_delay
    explicit["escalation_timeout"] = hooks.escalation_timeout
    return explicit


def counts_gate(cluster: ClusterConfig) -> bool:
    """True if any node may use the nftables VIP filter, so that the timing must allow for it."""
    return cluster.gate != "none"


def watchdog_ms(cluster: ClusterConfig, timing: Timing) -> int:
    """Return the timeout of the hardware watchdog in ms; 0 if there is none."""
    if not cluster.watchdog_device:
        return 0
    return _given_watchdog_ms(cluster) or least_watchdog_ms(in_ms(timing))


def _given_watchdog_ms(cluster: ClusterConfig) -> int | None:
    """Return None if the timeout follows from the timing."""
    is_set = "watchdog_timeout" in cluster.model_fields_set
    return cluster.watchdog_timeout if is_set or cluster.timing not in WATCHDOG_OPTIONAL else None


def timing_of(cluster: ClusterConfig, hooks: HooksConfig, table: TimingConfig) -> Timing:
    return timing_for(
        cluster.timing,
        hook=hooks.de_escalation is not None,
        scheduling=cluster.scheduling,
        gate=counts_gate(cluster),
        has_watchdog=bool(cluster.watchdog_device),
        watchdog_ms=_given_watchdog_ms(cluster),
        overrides_ms=overrides_ms(cluster, hooks, table),
    )


def socket_path(cluster: ClusterConfig) -> str:
    return f"{cluster.run_dir.rstrip('/')}/{SOCKET_PREFIX}{cluster.port}"
