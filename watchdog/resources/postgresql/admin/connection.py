"""Derives the connection to the primary from the settings of a server that may be down."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.owner import AdminError, DataOwner
from watchdog.resources.postgresql.client.remote_login import RemoteLogin
from watchdog.resources.postgresql.rules import conninfo, topology

REQUIRED: Final = (
    "primary_conninfo",
    "primary_slot_name",
    "port",
    "cluster_name",
    "synchronous_standby_names",
)
OPTIONAL: Final = (topology.SETTING, "sync_replication_slots")


def read_settings(instance: Installation) -> dict[str, str]:
    """Return the server's replication settings. Raises AdminError."""
    values = {name: instance.setting(name) for name in REQUIRED}
    for name in OPTIONAL:
        with suppress(AdminError):
            values[name] = instance.setting(name)
    options = conninfo.read(values["primary_conninfo"])
    if options.get("passfile", "").endswith(f"/{conninfo.PASSFILE}"):
        # The setting may have been copied from a server with another data directory.
        options["passfile"] = str(instance.data / conninfo.PASSFILE)
        values["primary_conninfo"] = conninfo.write(options)
    return values


def login(
    settings: Mapping[str, str], address: str, owner: DataOwner, major: int = 0
) -> RemoteLogin:
    """Return the client login with which `owner` reaches the server at `address`.

    It is derived from `primary_conninfo` in `settings`. Raises OSError, ValueError.
    """
    options = topology.routed(settings["primary_conninfo"], _route(settings, address))
    with owner.privileges():
        return RemoteLogin(options, major=major)


def standby_settings(settings: Mapping[str, str], address: str, node: str) -> dict[str, str]:
    """Return the settings that make `node` stream from `address`, or from nowhere if that is ""."""
    route = _route(settings, address or conninfo.STOPPED)
    stored = topology.read(settings.get(topology.SETTING, ""), node)
    return {
        "primary_conninfo": topology.primary_conninfo(settings, route, node),
        "primary_slot_name": settings.get("primary_slot_name", ""),
        topology.SETTING: topology.write(stored.with_origin(settings["primary_conninfo"])),
    }


def _route(settings: Mapping[str, str], address: str) -> topology.ServerRoute:
    stored = topology.read(settings.get(topology.SETTING, ""))
    return stored.route_to(address, settings["port"], settings["primary_conninfo"])
