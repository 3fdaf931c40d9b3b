"""Decides how a standby streams from the primary: over which route, and with which slot.

Most functions take the server's replication settings (`LocalReplication`) and return the wanted
ones, and the caller writes the difference. `MemberInfo` is the part that a node sends to its peers.

A *member slot* is the `primary_slot_name` of a member. It exists only on the primary. Other slots
are not quorumdog's, so they are reported but not dropped. The exception is a logical failover slot
left on a former primary: PostgreSQL cannot synchronize that slot until the old copy is dropped.

The route to each member is derived from the one `primary_conninfo` that the operator wrote.

A route always ends at an address of that member, never at a VIP, a proxy or a host list: a standby
must stream from the node that the cluster has chosen, and only from that one.
"""

import ipaddress
import json
import re
import textwrap
import zlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from watchdog.conditions import postgresql_replication as of_replication
from watchdog.conditions.model import Report
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.resources.postgresql.rules import conninfo
from watchdog.resources.postgresql.rules.conninfo import ServerRoute, Topology
from watchdog.resources.postgresql.rules.server import IS_STREAMING
from watchdog.status import postgresql

MEMBER_INFO_KEY: Final = "replication"
"""The key under which a node publishes its `MemberInfo` to its peers."""
SETTINGS: Final = (
    "primary_conninfo",
    "primary_slot_name",
    "cluster_name",
    "port",
    "listen_addresses",
    "ssl_cert_file",
    "log_connections",
    "synchronous_standby_names",
    "synchronized_standby_slots",
    "sync_replication_slots",
    conninfo.TOPOLOGY_SETTING,
)
LOCAL_STATE_QUERY: Final = f"""
SELECT (SELECT json_object_agg(name, coalesce(current_setting(name, true), ''))
        FROM unnest('{{{",".join(SETTINGS)}}}'::text[]) name),
       pg_is_in_recovery(),
       {IS_STREAMING},
       extract(epoch FROM pg_postmaster_start_time()), pg_backend_pid()
"""  # noqa: S608 constants only
SHARED_OPTIONS: Final = ("user", "sslmode", "channel_binding")
SHARED_FILES: Final = ("passfile", "sslrootcert", "sslcert", "sslkey")
"""The libpq options that name files. A primary without `primary_conninfo` copies them, like
SHARED_OPTIONS, from a standby, so that it can later become a standby itself."""
_slot_name: Final = re.compile(r"[a-z0-9_]{0,63}")


class LocalReplication(NamedTuple):
    """The local server's replication settings and role, as read in one query."""

    node: str
    settings: Mapping[str, str]
    is_standby: bool = True
    is_streaming: bool = False
    started_at: str = ""
    backend_pid: int = 0

    @property
    def conninfo(self) -> str:
        return self.settings["primary_conninfo"]

    @property
    def stored(self) -> Topology:
        """The peers' routes and slot names, from the server setting `quorumdog.replication`."""
        return conninfo.read_topology(self.settings[conninfo.TOPOLOGY_SETTING], self.node)

    @property
    def slot(self) -> str:
        """The name of this standby's replication slot on the primary, even if not in use now."""
        return self.settings["primary_slot_name"] or self.stored.suspended_slot

    def after(self, changes: Mapping[str, str]) -> "LocalReplication":
        return self._replace(settings={**self.settings, **changes})

    def storing(self, stored: Topology) -> "LocalReplication":
        if stored == self.stored:
            return self
        return self.after({conninfo.TOPOLOGY_SETTING: conninfo.write_topology(stored)})


def parse_local_state(node: str, row: tuple[str | None, ...]) -> LocalReplication:
    """Parse the row with the server's replication settings and role. Raises ValueError."""
    settings, standby, streaming, started_at, pid = (value or "" for value in row)
    flags = standby == "t", streaming == "t"
    return LocalReplication(node, json.loads(settings), *flags, started_at, int(pid))


class MemberInfo(NamedTuple):
    """What a node publishes about its server, so that its peers can replicate from or to it."""

    is_up: bool = False
    is_streaming: bool = False
    port: str = ""
    addresses: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    """Host names that the machine or its certificate has."""
    origin: tuple[str, ...] = ()
    options: Mapping[str, str] = MappingProxyType({})
    application_name: str = ""
    slot: str = ""
    free_slots: tuple[str, ...] = ()
    """The other nodes' replication slots that exist on this primary and are not in use."""
    failover_slots: tuple[str, ...] = ()
    awaited_slots: tuple[str, ...] = ()
    """The primary's `synchronized_standby_slots`, including those that it has yet to add."""
    logs_connections: bool = False

    def describing(self, local: LocalReplication) -> "MemberInfo":
        """Return a copy of these published details, updated from the local server's state."""
        shared = {
            key: value
            for key, value in conninfo.read(local.conninfo).items()
            if key in SHARED_OPTIONS + SHARED_FILES and not value.endswith(conninfo.PASSFILE)
        }
        return self._replace(
            is_up=True,
            is_streaming=local.is_streaming,
            port=local.settings["port"],
            origin=tuple(local.stored.origin),
            options=shared,
            application_name=conninfo.application_name(local.settings, local.node),
            slot=local.slot,
            logs_connections=local.settings.get("log_connections", "") not in ("", "off"),
        )


def member_info(published: Mapping[str, object]) -> MemberInfo | None:
    """Parse a peer's published replication details; None if they are missing or invalid."""
    found = published.get(MEMBER_INFO_KEY)
    if not isinstance(found, dict):
        return None
    values: dict[str, Any] = {}
    for key, default in MemberInfo()._asdict().items():
        match default, found.get(key):
            case tuple(), list() | tuple() as items:
                values[key] = tuple(map(str, items))
            case Mapping(), dict() as options:
                allowed = options.keys() & {*SHARED_OPTIONS, *SHARED_FILES}
                values[key] = {name: str(options[name]) for name in sorted(allowed)}
            case (str(), str()) | (bool(), bool()):
                values[key] = found[key]
    info = MemberInfo(**values)
    is_valid = _slot_name.fullmatch(info.slot) and all(map(conninfo.is_address, info.addresses))
    return info if is_valid else None


# --- replication slots

AWAITED_SLOTS: Final = "synchronized_standby_slots"
ABANDONED_S: Final = 15.0
"""A replication slot counts as abandoned after it has been inactive for this long. A client that
merely reconnects needs less time."""


class ReplicationSlot(NamedTuple):
    """A row of `pg_replication_slots`."""

    name: str
    is_physical: bool = True
    is_active: bool = False
    is_invalid: bool = False
    holds_xmin: bool = False
    retained_mib: int = 0
    is_failover: bool = False
    is_synced: bool = False
    idle_s: float = 0.0


def logical_slot_warnings(slots: Iterable[ReplicationSlot]) -> list[Report]:
    """Return the warning about a primary's logical slots that its successor would lack."""
    names = [x.name for x in slots if not (x.is_physical or x.is_failover or x.is_invalid)]
    shown = textwrap.shorten(", ".join(names), 180, placeholder=f" ... ({len(names)} in all)")
    return [of_replication.LOGICAL_SLOTS.report(slots=shown)] if names else []


def decoding_warnings(local: LocalReplication, slots: Collection[ReplicationSlot]) -> list[Report]:
    """Return the warning about a primary's failover slots that can get ahead of its standbys."""
    is_alone = not any(x.is_active and is_member_slot(local, x) for x in slots)
    is_configured = local.settings[AWAITED_SLOTS] or (local.stored.awaited_slots and is_alone)
    is_exposed = not is_configured and any(x.is_failover and not x.is_invalid for x in slots)
    return [of_replication.LOGICAL_DECODING_AHEAD.report()] if is_exposed else []


def default_slot_name(node: str) -> str:
    """Return the slot name for a node that has never been a standby."""
    plain = re.sub(r"[^a-z0-9_]", "_", node)[:44]
    suffix = "" if plain == node else f"_{zlib.crc32(node.encode()):08x}"
    return f"quorumdog_{plain}{suffix}"


def slot_names_in(setting: str) -> tuple[str, ...]:
    return tuple(re.findall(r"\w+", setting.lower()))


def with_peer_slots(
    local: LocalReplication,
    members: Collection[str],
    peers: Mapping[str, MemberInfo],
    existing: Collection[str],
) -> LocalReplication:
    """Return `local` updated with the slot names that the other members use.

    If they use slots, a local primary also gets a `primary_slot_name`, for later use as a standby.
    """
    stored = local.stored
    known = {**stored.slots, **{node: info.slot for node, info in peers.items() if info.is_up}}
    used = {node: slot for node, slot in known.items() if slot and node in members}
    retired = {*stored.retired_slots, *stored.slots.values()} - {*used.values()}
    retired &= {*existing}
    local = local.storing(stored._replace(slots=used, retired_slots=tuple(sorted(retired))))
    default = default_slot_name(local.node)
    if local.slot in (default_slot_name(node) for node in members if node != local.node):
        # A base backup has copied this slot name from another node.
        local = local.storing(local.stored._replace(suspended_slot=default))
        local = local.after({"primary_slot_name": ""})
    if local.is_standby or local.slot not in ("", default, *used.values()):
        return local
    local = local.storing(local.stored._replace(suspended_slot=""))
    return local.after({"primary_slot_name": default if used else ""})


def using_free_slot(local: LocalReplication, primary: MemberInfo | None) -> LocalReplication:
    """Return `local` with `primary_slot_name` set only if that slot is free on the primary.

    Otherwise the standby streams without a slot: waiting for one could block synchronous commits.
    """
    is_free = primary is not None and local.slot in primary.free_slots
    used, suspended = (local.slot, "") if is_free else ("", local.slot)
    stored = local.stored._replace(suspended_slot=suspended)
    return local.storing(stored).after({"primary_slot_name": used})


def is_member_slot(local: LocalReplication, slot: ReplicationSlot) -> bool:
    """Return True if another member uses or has used `slot`."""
    stored = local.stored
    return slot.is_physical and slot.name in (*stored.slots.values(), *stored.retired_slots)


def obsolete_on_primary(
    local: LocalReplication, slot: ReplicationSlot, limit_mib: int | None
) -> bool:
    """Return True if the primary must drop `slot`. A current member's slot is then recreated.

    `limit_mib` is how much WAL an abandoned slot may retain; None for no limit.
    """
    if slot.is_active or not is_member_slot(local, slot):
        return False
    is_harmful = limit_mib is not None and (slot.holds_xmin or slot.retained_mib > limit_mib)
    is_retired = slot.name in local.stored.retired_slots
    return slot.is_invalid or (slot.idle_s >= ABANDONED_S and (is_harmful or is_retired))


def obsolete_on_standby(
    local: LocalReplication, slot: ReplicationSlot, primary: MemberInfo
) -> bool:
    """Return True if this standby must drop `slot`, a leftover from its time as the primary."""
    is_stale_copy = slot.is_failover and not slot.is_synced and slot.name in primary.failover_slots
    return not slot.is_active and (is_member_slot(local, slot) or is_stale_copy)


def inheriting_awaited(local: LocalReplication, primary: MemberInfo) -> LocalReplication:
    """Return `local` with the `synchronized_standby_slots` to use once this standby is promoted.

    The list is copied from the primary, with this standby's slot replaced by the primary's slot.
    """
    turned = {primary.slot if name == local.slot else name for name in primary.awaited_slots}
    awaited = sorted(turned & {*local.stored.slots.values()})
    return local.storing(local.stored._replace(awaited_slots=tuple(awaited)))


def with_awaited_slots(
    local: LocalReplication, kept: Iterable[str], available: Collection[str]
) -> LocalReplication:
    """Return `local` with `synchronized_standby_slots` set to `kept` plus inherited slots.

    Inherited slots come from the former primary's list. Each is added only once it is in
    `available`; otherwise logical decoding would wait for a node that is down.
    """
    pending = local.stored.awaited_slots
    wanted = tuple(dict.fromkeys([*kept, *(name for name in pending if name in available)]))
    rest = tuple(name for name in pending if name not in wanted)
    local = local.storing(local.stored._replace(awaited_slots=rest))
    if wanted == slot_names_in(local.settings[AWAITED_SLOTS]):
        return local
    return local.after({AWAITED_SLOTS: ",".join(wanted)})


# --- routes

NAMES_MAX: Final = 12
COMMON_BITS_MIN: Final = 8
"""Addresses that share a shorter prefix are not on one network."""


def addresses_to_try(address: str, others: Collection[str], network: str, stored: str) -> list[str]:
    """Return the addresses at which to try a member, best first.

    `address` is the member's address in `[nodes]`, and `others` are those that it has published.
    `network` is any address in a separate replication network, and `stored` is the address that
    last worked. Once the replication network has worked, there is no fallback to `address`.
    """
    if not network:
        return [address, *(other for other in others if other == stored != address)]
    best = max([address, *others], key=lambda other: _common_bits(other, network))
    return [best] if best in (address, stored) else [best, address]


def _common_bits(first: str, second: str) -> int:
    one, other = ipaddress.ip_address(first), ipaddress.ip_address(second)
    bits = one.max_prefixlen - (int(one) ^ int(other)).bit_length()
    return bits if one.version == other.version and bits >= COMMON_BITS_MIN else 0


def hosts_to_try(address: str, origin: str, names: Mapping[str, Collection[str]]) -> list[str]:
    """Return the libpq `host` values to try for `address`, best first.

    `names` maps host names to addresses. Names come first if the operator's `host` (`origin`) has
    one. Names of other addresses come last: a shared certificate or password file may need them.
    """
    matching = [name for name, addresses in names.items() if address in addresses]
    rest = [name for name in names if name not in matching]
    uses_names = any(map(conninfo.is_host_name, origin.split(",")))
    first = [*matching, address] if uses_names else [address, *matching]
    return [*first, *rest][:NAMES_MAX]


def depends_on_host(error: str) -> bool:
    """True if a login that failed with this message of libpq may work under another host name."""
    hints = "match host name", "no password supplied", "retrieved from file", "GSSAPI"
    return any(hint in error for hint in hints)


def pointed_at(local: LocalReplication, route: ServerRoute) -> LocalReplication:
    """Return `local` with `primary_conninfo` pointing to `route`; unchanged if it already does."""
    wanted = conninfo.primary_conninfo(local.settings, route, local.node)
    present = conninfo.routed(local.conninfo, conninfo.route_of(local.conninfo))
    present["application_name"] = conninfo.effective_name(local.settings)
    if conninfo.read(wanted) == present:
        return local
    stored = local.stored.with_origin(local.conninfo)
    return local.storing(stored).after({"primary_conninfo": wanted})


def following(
    local: LocalReplication, address: str, others: Iterable[str], primary: MemberInfo | None
) -> LocalReplication:
    """Return `local` with `primary_conninfo` pointing to the member at `address`.

    `others` are the addresses of the remaining members. If the server is streaming from a host that
    matches no member, that connection is kept until a test login has verified a replacement.
    """
    stored, present = local.stored, conninfo.route_of(local.conninfo)
    port = (primary and primary.port) or local.settings["port"]
    route = stored.route_to(address, port, local.conninfo)
    wrong = {conninfo.STOPPED}
    for other in others:
        wrong |= {other, *stored.routes.get(other, ())[:2]}
    target = present.hostaddr or present.host
    is_there = target in (route.hostaddr, address)
    if local.is_streaming and (is_there or target not in wrong - {route.host}):
        return local
    return pointed_at(local if is_there else using_free_slot(local, primary), route)


# --- attributing a failed replication login

REFUSED: Final = PostgresqlCode.REPLICATION_REFUSED
UNREACHABLE: Final = PostgresqlCode.SERVER_UNREACHABLE
"""REFUSED and UNREACHABLE are the problem codes for a failed replication login whose cause is on
the remote server."""


def attribute_login_problems(
    found: Sequence[tuple[str, Report]], peers: Mapping[str, Mapping[str, object]]
) -> tuple[list[Report], dict[str, Report]]:
    """Split the failed logins into this node's problems, and those of each other node.

    If only this node fails to reach several servers, the fault is in its own network.
    """
    own = [one for _, one in found if one.code not in (REFUSED, UNREACHABLE)]
    theirs = {node: one for node, one in found if one not in own}
    silent = [node for node, one in theirs.items() if one.code == UNREACHABLE]
    reports = (x for one in peers.values() for x in postgresql.decode(one.get(postgresql.KEY)))
    is_confirmed = any(
        x.node in silent and x.code in (UNREACHABLE, PostgresqlCode.NOT_LISTENING) for x in reports
    )
    if len(silent) < 2 or is_confirmed:
        return own, theirs
    own.append(of_replication.PEERS_UNREACHABLE.report(peers=silent))
    return own, {node: one for node, one in theirs.items() if node not in silent}
