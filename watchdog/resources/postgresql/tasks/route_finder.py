"""Finds a host name, address and port at which a replication login to another member works."""

import asyncio
import os
import pwd
from collections.abc import Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.resources.postgresql.client import host_lookup, upstream
from watchdog.resources.postgresql.client.remote_login import RemoteLogin
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.replication import Replication
from watchdog.resources.postgresql.rules import conninfo, routes, topology
from watchdog.resources.postgresql.rules.local_state import LocalState, MemberInfo
from watchdog.resources.postgresql.rules.topology import ServerRoute

CONNECT_S: Final = 3
NAMES: Final = "SHOW synchronous_standby_names"


class VerifiedRoute(NamedTuple):
    route: ServerRoute
    synchronous_names: str


class RouteFinder:
    """Finds working replication connections to peers. `hosts` maps nodes to configured hosts."""

    def __init__(
        self, replication: Replication, hosts: Mapping[str, str], vips: Collection[str]
    ) -> None:
        self._replication = replication
        self._hosts = hosts
        self._vips = vips
        # A DNS outage must not occupy the threads that a failover needs.
        self._threads = ThreadPoolExecutor(2)

    async def _resolve(self, host: str) -> list[str]:
        return await asyncio.wrap_future(self._threads.submit(host_lookup.resolve, host))

    async def announce(self, data: Path, local: LocalState) -> None:
        """Publish the addresses and names of the local server."""
        replication, settings = self._replication, local.settings
        address = replication.servers.get(local.node, "")

        def look_up() -> tuple[tuple[str, ...], tuple[str, ...]]:
            addresses = host_lookup.own_addresses(settings["listen_addresses"], address, self._vips)
            return addresses, host_lookup.own_names(data / settings["ssl_cert_file"])

        addresses, names = await asyncio.wrap_future(self._threads.submit(look_up))
        info = replication.info._replace(addresses=addresses, names=names)
        replication.publish(info.describing(local))

    async def direct_route(self, local: LocalState, node: str) -> ServerRoute | None:
        """Return the resolved target of `primary_conninfo` if it points only to `node`."""
        present = topology.route_of(local.conninfo)
        addresses = await self._resolve(present.hostaddr or present.host)
        servers, info = self._replication.servers, self._replication.peers.get(node, MemberInfo())
        own = {servers.get(node), *info.addresses, *await self._resolve(self._hosts.get(node, ""))}
        if {*addresses} & ({*servers.values()} - own | {*self._vips}):
            return None
        return next((present._replace(hostaddr=one) for one in addresses if one in own), None)

    async def origin(self, local: LocalState) -> ServerRoute:
        """Return the target of the `primary_conninfo` that the operator wrote here or on a peer."""
        origin = local.stored.with_origin(local.conninfo).origin
        if not local.is_standby and not local.stored.origin.host:
            peers = (ServerRoute(*info.origin[:3]) for info in self._replication.peers.values())
            origin = next((route for route in peers if route.host), ServerRoute())
        addresses = await self._resolve((origin.hostaddr or origin.host).split(",")[0])
        return origin._replace(hostaddr=next(iter(addresses), ""))

    async def find(self, server: Postmaster, local: LocalState, node: str) -> VerifiedRoute:
        """Find a route for a replication login to `node`. If all fail, raise the first OSError."""
        address = self._replication.servers.get(node, "")
        info = self._replication.peers.get(node, MemberInfo())
        stored = local.stored.routes.get(address, ServerRoute())
        port = info.port or stored.port or local.settings["port"]
        failures: list[OSError] = []

        async def log_in(route: ServerRoute) -> VerifiedRoute | None:
            login = RemoteLogin(topology.routed(local.conninfo, route), CONNECT_S)
            try:
                names = await upstream.query(server, login, login.replication, NAMES)
            except OSError as error:
                failures.append(OSError(f"{route.host}: {error}"))
                return None
            return VerifiedRoute(route, names)

        for hostaddr in await self._addresses(local, node, info, stored):
            known = self._hosts.get(node) or (stored.host if stored.hostaddr == hostaddr else "")
            origins = local.stored.origin.host.split(",")
            if not known and not any(map(topology.is_host_name, origins)):
                known = hostaddr
            if known and (found := await log_in(ServerRoute(known, hostaddr, port))):
                return found
            if known and not routes.depends_on_host(str(failures[-1])):
                continue
            for host in await self._host_names(local, node, info, hostaddr):
                if host != known and (found := await log_in(ServerRoute(host, hostaddr, port))):
                    return found
                if not routes.depends_on_host(str(failures[-1])):
                    break
        raise failures[0] if failures else OSError("its host does not resolve, or is a VIP")

    async def _addresses(
        self, local: LocalState, node: str, info: MemberInfo, stored: ServerRoute
    ) -> list[str]:
        servers = self._replication.servers
        if node in self._hosts:
            found = await self._resolve(self._hosts[node])
            if not found and stored.host == self._hosts[node]:
                return [stored.hostaddr]
            return [address for address in found if address not in self._vips]
        if node not in servers:
            return []
        if not info.is_up and stored.hostaddr:
            return [stored.hostaddr]
        network = local.stored.origin.hostaddr
        if network in (*servers.values(), *self._vips):
            network = ""
        # Skip addresses that this machine has too, such as Docker's 172.17.0.1.
        others = [one for one in info.addresses if one not in self._replication.info.addresses]
        return routes.addresses_to_try(servers[node], others, network, stored.hostaddr)

    async def _host_names(
        self, local: LocalState, node: str, info: MemberInfo, address: str
    ) -> list[str]:
        if topology.is_host_name(self._hosts.get(node, "")):
            return []
        origin = local.stored.origin.host
        default = Path(pwd.getpwuid(os.geteuid()).pw_dir, ".pgpass")
        passfile = Path(conninfo.read(local.conninfo).get("passfile") or default)
        known = [*origin.split(","), *info.names, node]
        lookup = self._threads.submit(host_lookup.names_for, address, known, passfile)
        names = await asyncio.wrap_future(lookup)
        hosts = routes.hosts_to_try(address, origin, names)
        # A password file or a certificate may have only the address of the VIP.
        return [*hosts, origin] if origin in self._vips else hosts
