"""The replication state of the local server, and the part of it that is sent to the peers."""

import json
import re
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from watchdog.resources.postgresql.rules import conninfo, topology
from watchdog.resources.postgresql.rules.topology import Topology

KEY: Final = "replication"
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
    topology.SETTING,
)
QUERY: Final = f"""
SELECT (SELECT json_object_agg(name, coalesce(current_setting(name, true), ''))
        FROM unnest('{{{",".join(SETTINGS)}}}'::text[]) name),
       pg_is_in_recovery(),
       EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'),
       extract(epoch FROM pg_postmaster_start_time()), pg_backend_pid()
"""  # noqa: S608 constants only
SHARED_OPTIONS: Final = ("user", "sslmode", "channel_binding")
SHARED_FILES: Final = ("passfile", "sslrootcert", "sslcert", "sslkey")
"""A primary without `primary_conninfo` copies these options from a standby."""
_slot_name: Final = re.compile(r"[a-z0-9_]{0,63}")


class LocalState(NamedTuple):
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
        return topology.read(self.settings[topology.SETTING], self.node)

    @property
    def slot(self) -> str:
        """The name of this standby's replication slot on the primary, even if not in use now."""
        return self.settings["primary_slot_name"] or self.stored.suspended_slot

    def after(self, changes: Mapping[str, str]) -> "LocalState":
        return self._replace(settings={**self.settings, **changes})

    def storing(self, stored: Topology) -> "LocalState":
        if stored == self.stored:
            return self
        return self.after({topology.SETTING: topology.write(stored)})


def parse(node: str, row: tuple[str | None, ...]) -> LocalState:
    """Parse the row with the server's replication settings and role. Raises ValueError."""
    settings, standby, streaming, started_at, pid = (value or "" for value in row)
    flags = standby == "t", streaming == "t"
    return LocalState(node, json.loads(settings), *flags, started_at, int(pid))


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

    def describing(self, local: LocalState) -> "MemberInfo":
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
            application_name=topology.application_name(local.settings, local.node),
            slot=local.slot,
            logs_connections=local.settings.get("log_connections", "") not in ("", "off"),
        )


def member_info(published: Mapping[str, object]) -> MemberInfo | None:
    """Parse a peer's published replication details; None if they are missing or invalid."""
    found = published.get(KEY)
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
    is_valid = _slot_name.fullmatch(info.slot) and all(map(topology.is_address, info.addresses))
    return info if is_valid else None
