"""Decides whether `quorumdog postgresql clone` may replace a node's data, and with which settings.

A confirmation suffices for data that the primary has too, and for a database without tables.
Anything that may exist nowhere else is a *loss*, which the operator must accept explicitly.
"""

from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules import requirements, topology
from watchdog.resources.postgresql.rules.record import PrimaryRecord

OF_THE_MACHINE: Final = (
    "cluster_name",
    "external_pid_file",
    "stats_temp_directory",
    "unix_socket_directories",
)
"""Settings for which a local value takes precedence over the primary's."""
OF_THE_STANDBY: Final = ("primary_slot_name", "recovery_min_apply_delay", topology.SETTING)
"""Settings that are never inherited. The primary may have them from its time as a standby."""
WILDCARDS: Final = frozenset(("*", "0.0.0.0", "::"))  # noqa: S104 only compared
LOOPBACK: Final = frozenset(("localhost", "127.0.0.1", "::1"))


class LocalData(NamedTuple):
    exists: bool = False
    system: int = 0
    """0 if `pg_control` cannot be read."""
    timeline: int = 0
    was_primary: bool = False
    """It last ran as a primary, or still does."""
    is_running: bool = False
    has_tables: bool = False
    is_prepared: bool = False


def is_primary(local: LocalData, record: PrimaryRecord | None, system: int = 0) -> bool:
    """True if a primary runs here, other than the unused one that a package has created.

    `system` is the identifier of the server to copy, if that is known.
    """
    is_ours = local.is_prepared or local.system in (system, record and record.system)
    return local.is_running and local.was_primary and (is_ours or local.has_tables)


def loss(local: LocalData, source: PrimaryRecord, record: PrimaryRecord | None, node: str) -> str:
    """Return why `local` may have commits that `source` lacks, short of comparing their WAL."""
    if not local.exists:
        return ""
    if not local.system:
        return "holds a damaged database, which cannot be compared with the primary"
    if local.system != source.system:
        is_recorded = record is not None and record.system == local.system
        if local.has_tables or local.is_prepared or is_recorded:
            return (
                f"holds another database cluster (system identifier {local.system}; "
                f"{source.node} has {source.system})"
            )
        return ""
    is_last = record is not None and record.node == node and record.system == source.system
    if (local.was_primary and local.timeline >= source.timeline) or (
        record and is_last and record.timeline >= source.timeline
    ):
        return f"holds the last primary, which {source.node} has not replaced by a failover"
    if local.timeline > source.timeline:
        return f"is on timeline {local.timeline}, so {source.node} may be an old primary"
    return ""


def node_settings(
    primary: Mapping[str, str],
    local: Mapping[str, str],
    addresses: Collection[str],
    vips: Collection[str],
    *,
    is_member: bool,
) -> dict[str, str | None]:
    """Return the settings in which this node must differ from the `primary`; None for a default.

    `addresses` are this node's. `is_member` means that `local` belongs to the same database.
    """
    found: dict[str, str | None] = dict.fromkeys((*OF_THE_STANDBY, *requirements.RECOVERY_SETTINGS))
    kept = OF_THE_MACHINE + ((*OF_THE_STANDBY, *requirements.TLS_FILES) if is_member else ())
    found |= {name: local[name] for name in kept if local.get(name)}
    theirs, ours = (_hosts(one.get("listen_addresses", "")) for one in (primary, local))
    if not theirs & WILDCARDS:
        hosts = ours if ours & WILDCARDS else {*ours, *addresses, *theirs & {*LOOPBACK, *vips}}
        found["listen_addresses"] = ",".join(sorted(hosts))
    if primary.get("hot_standby", "").lower() in requirements.FALSE:
        found["hot_standby"] = "on"
    return {name: value for name, value in found.items() if value != primary.get(name)}


def _hosts(listen_addresses: str) -> set[str]:
    return {host.strip(' \t"') for host in listen_addresses.split(",")} - {""}


def login_advice(error: str, node: str, source: str, port: str, password: str) -> str:
    """Explain libpq's `error` from a login of `node` to `source`, and give the remedy on line 2."""
    prepare = "run `quorumdog postgresql prepare` on the primary"
    reason = error.partition("FATAL:")[2].split(" connection to server")[0].strip() or error
    if "no password supplied" in error:
        return f"{source} requires a password\nput it into {password}, or set PGPASSWORD"
    if "password authentication" in error:
        return (
            f"{source} rejects the login: {reason}\n"
            f"{password} must have the primary's password; if it does, {prepare}"
        )
    if "pg_hba.conf" in error:
        return (
            f"{source} does not admit {node}: {reason}\n"
            f"for a new member run `quorumdog node add` first; otherwise {prepare}"
        )
    if "Connection refused" in error:
        return (
            f"{source} refuses connections on port {port}: its server is down or does not listen "
            f"there, or a firewall rejects them\n{prepare}; for another port, add --login port=PORT"
        )
    if any(text in error for text in ("timeout expired", "timed out", "No route", "unreachable")):
        return (
            f"{source} does not answer on port {port}\nstart it, or open that port in the firewall"
        )
    return f"cannot log in to {source}: {reason}\n{prepare}, or correct the login with --login"
