"""The alarms of the service runner. The rules in `alarm_texts` apply to them too."""

from typing import Final

from watchdog.conditions import services

SAMPLES: Final = {
    "advice": "set a higher limit",
    "agent": "the agent of db",
    "count": 3,
    "defect": "does not exist",
    "detail": "exit code 1",
    "kind": "file",
    "local": "b",
    "outlook": "a failover would not help",
    "path": "/srv/db",
    "peer": "a",
    "peers": ["a", "c"],
    "risk": "can lose writes in a power failure",
    "service": "db",
    "setting": "bind",
    "state": "masked",
    "symptom": "it has reached `maxmemory`",
    "unit": "db.service",
}

FAILED: Final = services.SERVICE_FAILED.variant(
    cause="{service} has failed {here} (fail count {count}): {detail}",
    remedy="after the repair: quorumdog service reset {service}",
)
FAILED_IN_PAUSE: Final = services.SERVICE_FAILED.variant(
    cause="{service} has failed during the pause: {detail}", remedy=""
)
STOP_FAILED: Final = services.SERVICE_STOP_FAILED.variant(
    cause="{service} may still be running {here}", remedy="stop it manually: {detail}"
)
STRAY: Final = services.SERVICE_STRAY.variant(
    cause="{service} was active {here}, but quorumdog had not started it, and is stopping it",
    remedy="make sure that nothing else starts it, not even at boot",
)
STRAY_PRIMARY: Final = services.SERVICE_STRAY.variant(
    cause="{service} was writable {here}, but quorumdog had not promoted it",
    remedy="make sure that nothing else starts or promotes it, such as a failover tool",
)
UNCONTAINED: Final = services.SERVICE_UNCONTAINED.variant(
    cause="{service} could run on two nodes after a failover, because a kill may not stop it: "
    "{detail}",
    remedy="set `fence` or `watchdog_device` in [cluster]",
)

# --- replicated services

UNFIT: Final = services.SERVICE_UNFIT.variant(
    cause="{service} could not serve {here}: {symptom}", remedy="{advice}"
)
NOT_SERVING: Final = services.SERVICE_NOT_SERVING.variant(
    cause="clients cannot write to {service} {here}: {symptom} ({outlook})", remedy="{advice}"
)
NOT_PROMOTED: Final = services.SERVICE_NOT_SERVING.variant(
    cause="clients cannot write to {service} {here}: it is not promoted",
    remedy="run `quorumdog service`",
)
NOT_REPLICATING: Final = services.SERVICE_REPLICATION.variant(
    cause="{service} does not replicate {here}, which can block a failover: {detail}",
    remedy="{advice}",
)
NO_POSITION: Final = services.SERVICE_REPLICATION.variant(
    cause="{service} reports no position {here}, which can block a failover: {detail}",
    remedy="{advice}",
)
RECORD_NOT_STORED: Final = services.SERVICE_REPLICATION.variant(
    cause="no quorum has stored which replicas of {service} are complete, which can block a "
    "failover",
    remedy="look for `services_not_stored` in the log of each node",
)
AWAITS_REMOVED: Final = services.SERVICE_REPLICATION.variant(
    cause="a failover of {service} would wait for {peers}, which was removed but may have "
    "the only copy of a commit",
    remedy="see docs/reference/mariadb.md#replicas-outside-the-cluster if this lasts over 30 s",
)
HELD: Final = services.SERVICE_REPLICATION.variant(
    cause="{service} stays stopped {here}: it was declared off as the primary, and may have "
    "writes that the other nodes lack",
    remedy="run `quorumdog service rejoin {service}` on {local} to discard them, or first back up "
    "its data",
)
HELD_WITHOUT_PRIMARY: Final = HELD.variant(
    remedy="wait for a primary or, to keep {this_node}'s data and discard that of the others, "
    "back up all and run `quorumdog service promote {service}` on {local}"
)
UNSAFE_SETTINGS: Final = services.SERVICE_SETTINGS.variant(
    cause="{service} {risk}", remedy="{advice}"
)
OUTSIDE_REPLICA: Final = UNSAFE_SETTINGS.variant(
    cause="{service} can lose writes in a failover, because a server outside the cluster confirms "
    "its commits",
    remedy="run `SHOW SLAVE HOSTS` to find it, and turn off its rpl_semi_sync_slave_enabled",
)
IDLE_EVENTS: Final = UNSAFE_SETTINGS.variant(
    cause="{service} does not run its scheduled events when it is promoted {here}"
)

# --- the installation

UNIT_NOT_LOADED: Final = services.AGENT_UNUSABLE.variant(
    cause="systemd cannot load {unit}: {state}", remedy=""
)
AGENT_DEFECTIVE: Final = services.AGENT_UNUSABLE.variant(
    cause="{agent}, {path}, {defect}", remedy=""
)
NEED_UNMET: Final = services.AGENT_UNUSABLE.variant(
    cause="service {service} needs the {kind} {path}, which {defect}", remedy=""
)
LISTENS_LOCALLY: Final = services.AGENT_UNUSABLE.variant(
    cause="service {service} listens only on localhost",
    remedy="set `{setting}` as on the primary, and restart it",
)
DENIES_CLIENTS: Final = services.AGENT_UNUSABLE.variant(
    cause="service {service} denies remote clients",
    remedy="set a password, or `protected-mode no`",
)

# --- fencing

FENCE_FAILED: Final = services.FENCE_FAILED.variant(cause="{detail}", remedy="")
FENCE_UNUSABLE: Final = services.FENCE_UNUSABLE.variant(cause="{detail}", remedy="")
NOT_UNFENCED: Final = services.FENCE_UNUSABLE.variant(
    cause="{local} is not unfenced, because {peer} has no key on {path} and would be locked out",
    remedy="run `quorumdog switchover`",
)
UNFENCING_FAILED: Final = FENCE_UNUSABLE.variant(cause="{local} cannot be unfenced: {detail}")
FENCE_DEGRADED: Final = services.FENCE_DEGRADED.variant(cause="{detail}", remedy="")
