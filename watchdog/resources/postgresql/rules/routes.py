"""Derives how to connect to each node's server from the operator's one `primary_conninfo`.

A route always ends at an address of that member, never at a VIP, a proxy or a host list: a standby
must stream from the node that the cluster has chosen, and only from that one.
"""

import ipaddress
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from watchdog.resources.postgresql.rules import conninfo, slots, topology
from watchdog.resources.postgresql.rules.local_state import LocalState, MemberInfo
from watchdog.resources.postgresql.rules.topology import ServerRoute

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
    uses_names = any(map(topology.is_host_name, origin.split(",")))
    first = [*matching, address] if uses_names else [address, *matching]
    return [*first, *rest][:NAMES_MAX]


def depends_on_host(error: str) -> bool:
    """True if a login that failed with this message of libpq may work under another host name."""
    hints = "match host name", "no password supplied", "retrieved from file", "GSSAPI"
    return any(hint in error for hint in hints)


def pointed(local: LocalState, route: ServerRoute) -> LocalState:
    """Return `local` with `primary_conninfo` pointing to `route`; unchanged if it already does."""
    wanted = topology.primary_conninfo(local.settings, route, local.node)
    present = topology.routed(local.conninfo, topology.route_of(local.conninfo))
    present["application_name"] = topology.effective_name(local.settings)
    if conninfo.read(wanted) == present:
        return local
    stored = local.stored.with_origin(local.conninfo)
    return local.storing(stored).after({"primary_conninfo": wanted})


def following(
    local: LocalState, address: str, others: Iterable[str], primary: MemberInfo | None
) -> LocalState:
    """Return `local` configured to follow the member at `address`, and none of `others`.

    If the server is streaming from a host that matches no member, that connection is kept until a
    test login has verified a replacement.
    """
    stored, present = local.stored, topology.route_of(local.conninfo)
    port = (primary and primary.port) or local.settings["port"]
    route = stored.route_to(address, port, local.conninfo)
    wrong = {conninfo.STOPPED}
    for other in others:
        wrong |= {other, *stored.routes.get(other, ())[:2]}
    target = present.hostaddr or present.host
    is_there = target in (route.hostaddr, address)
    if local.is_streaming and (is_there or target not in wrong - {route.host}):
        return local
    return pointed(local if is_there else slots.using_free_slot(local, primary), route)
