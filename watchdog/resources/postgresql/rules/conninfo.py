"""Parses and builds `primary_conninfo`, the connection string of a standby.

A connection URI is accepted too, and is written back in key=value form.

To build the string for any member, each server keeps a *topology*: the routes to its peers, and the
names of their replication slots.

It is stored as JSON in a custom setting of the server, so it survives a restart of all nodes and
can be read while the server is down. Every database user can read it, so it holds no secret.
"""

import ipaddress
import json
import re
from collections.abc import Mapping
from functools import lru_cache
from types import MappingProxyType
from typing import Final, NamedTuple
from urllib.parse import unquote

from watchdog.resources.postgresql.rules import synchronous
from watchdog.resources.postgresql.rules.settings import quoted_value

STOPPED: Final = "/run/quorumdog/no-primary"
"""A host that nothing can connect to: a socket directory that does not exist. An empty
`primary_conninfo` would also stop the WAL receiver, but would lose the user and the password."""
DEFAULT_PORT: Final = "5432"
UNNAMED: Final = "walreceiver"
"""The `application_name` that PostgreSQL uses for a standby without a configured name."""
SECRETS: Final = ("password", "sslpassword", "oauth_client_secret", "scram_client_key")
PASSFILE: Final = "quorumdog.pgpass"
"""A file in the data directory for the password, because PostgreSQL logs every changed setting."""
_ANY_SERVER: Final = "*:*:*:*:"
_pair: Final = re.compile(
    r"\s*(\w+)\s*=\s*+(?:'((?:[^'\\]|\\.)*)'|(?!')((?:[^\s\\]|\\.)*)\\?)\s*", re.ASCII | re.DOTALL
)
_escaped: Final = re.compile(r"\\(.)", re.DOTALL)


_uri: Final = re.compile(
    r"postgres(?:ql)?://(?:([^:@/]*)(?::([^@/]*))?@)?([^/?]*)(?:/([^?]*))?(?:\?(.*))?"
)
"""Matches a connection URI. Its groups are the user, the password, the hosts with their ports, the
database, and the other options."""
_host: Final = re.compile(r"(?:\[([^]]*)\]|([^:]*))(?::(\d*))?")


def read(text: str) -> dict[str, str]:
    """Parse a connection string or URI. Raises ValueError."""
    return dict(_parsed(text))


@lru_cache(maxsize=4)  # every poll reads the same one
def _parsed(text: str) -> Mapping[str, str]:
    uri = _uri.fullmatch(text.strip())
    if uri is not None:
        return _read_uri(uri)
    found: dict[str, str] = {}
    at = 0
    while text[at:].strip():
        pair = _pair.match(text, at)
        if pair is None:
            raise ValueError("primary_conninfo is not written as key=value")
        value = pair[3] if pair[2] is None else pair[2]
        found[pair[1]] = _escaped.sub(r"\1", value)
        at = pair.end()
    return found


def _read_uri(uri: re.Match[str]) -> dict[str, str]:
    hosts = [_host.fullmatch(host) for host in uri[3].split(",")]
    pairs = [word.partition("=") for word in (uri[5] or "").split("&") if word]
    if None in hosts or not all(equals for _, equals, _ in pairs):
        raise ValueError("primary_conninfo is a URI that cannot be read")
    ports = [host[3] or "" for host in hosts if host]
    found = {
        "user": uri[1],
        "password": uri[2],
        "host": ",".join(host[1] or host[2] or "" for host in hosts if host),
        "port": ",".join(ports) if any(ports) else "",
        "dbname": uri[4],
        **{name: value for name, _, value in pairs},
    }
    if found.get("ssl") == "true":  # as JDBC writes it
        found |= {"ssl": "", "sslmode": "require"}
    if not all(re.fullmatch(r"\w+", unquote(name), re.ASCII) for name in found):
        raise ValueError("primary_conninfo is a URI with an invalid parameter name")
    return {unquote(name): unquote(value) for name, value in found.items() if value}


def write(options: dict[str, str]) -> str:
    return " ".join(f"{name}='{_quoted(value)}'" for name, value in options.items())


def _quoted(value: str) -> str:
    return value.replace("\\", "\\\\").replace("'", "\\'")


def passfile_with(password: str) -> str:
    """Return the text of a password file that uses `password` for every server."""
    return _ANY_SERVER + re.sub(r"[\\:]", r"\\\g<0>", password) + "\n"


def split_password(text: str, data: str) -> tuple[str, str]:
    """Return `text` without its password, and the contents for PASSFILE in the directory `data`.

    The contents are "" if there is nothing to move. A password file cannot hold a line break.
    """
    options = read(text)
    password = options.pop("password", "")
    if not password or {"\n", "\r"} & set(password):
        return text, ""
    return write(options | {"passfile": f"{data}/{PASSFILE}"}), passfile_with(password)


def password_source(text: str) -> str:
    """Describe where libpq finds the password for this connection string."""
    options = read(text)
    if options.get("password"):
        return "primary_conninfo"
    return options.get("passfile") or "~/.pgpass"


def literal(text: str) -> str:
    """Quote `text` as an SQL string, whatever `standard_conforming_strings` is."""
    return f"E{quoted_value(text)}"


# --- the stored topology

TOPOLOGY_SETTING: Final = "quorumdog.replication"


class ServerRoute(NamedTuple):
    """How libpq reaches a server: it connects to `hostaddr`, and authenticates `host`."""

    host: str = ""
    hostaddr: str = ""
    port: str = ""


class Topology(NamedTuple):
    """The connection targets and slot names of the peers, stored in `quorumdog.replication`."""

    node: str = ""
    origin: ServerRoute = ServerRoute()
    """The target of the operator's `primary_conninfo`, from which the other routes are derived."""
    routes: Mapping[str, ServerRoute] = MappingProxyType({})
    """The connection target of each member. The key is the member's address in `[nodes]`, because
    the program that rejoins a server is given only that address."""
    application_name: str = ""
    """The name of this standby if `primary_conninfo` has none."""
    slots: Mapping[str, str] = MappingProxyType({})
    """The physical slot of each other member that uses one, by node."""
    awaited_slots: tuple[str, ...] = ()
    """The slots to add to `synchronized_standby_slots` when this server is the primary."""
    retired_slots: tuple[str, ...] = ()
    """Slots on this server that a member no longer uses."""
    suspended_slot: str = ""
    """The saved `primary_slot_name`, while this standby streams without a slot because that slot is
    not available on the primary."""
    is_limit_checked: bool = False
    """The `max_slot_wal_keep_size` that version 0.2.0 used to set has been looked for and removed,
    so any present value is the operator's."""

    def route_to(self, address: str, port: str, present: str) -> ServerRoute:
        """Return the stored route to `address`, or derive one from `present`, a conninfo string."""
        if address == STOPPED:
            return ServerRoute(address, "", port)
        names = filter(is_host_name, (route_of(present).host, self.origin.host))
        return self.routes.get(address) or ServerRoute(next(names, address), address, port)

    def with_origin(self, present: str) -> "Topology":
        """Return a copy that remembers the target of `present`, the current `primary_conninfo`.

        An existing `origin` is kept, because only the first target was written by the operator.
        """
        route = route_of(present)
        is_ours = route.host in ("", STOPPED)
        return self if self.origin.host or is_ours else self._replace(origin=route)


def read_topology(text: str, node: str = "") -> Topology:
    """Parse the setting `quorumdog.replication`; ignore it if a node other than `node` wrote it."""
    try:
        found = json.loads(text)
        stored = Topology(
            found["node"],
            ServerRoute(*found["origin"]),
            {address: ServerRoute(*route) for address, route in found["routes"].items()},
            found["application_name"],
            dict(found["slots"]),
            tuple(found["awaited_slots"]),
            tuple(found["retired_slots"]),
            found["suspended_slot"],
            found["is_limit_checked"],
        )
    except (ValueError, LookupError, TypeError, AttributeError):
        return Topology(node)
    return stored if node in ("", stored.node) else Topology(node, is_limit_checked=True)


def write_topology(topology: Topology) -> str:
    return json.dumps(topology._asdict(), default=dict, sort_keys=True)


parse_address: Final = lru_cache(maxsize=128)(ipaddress.ip_address)


def is_address(host: str) -> bool:
    """Return True for a numeric IPv4 or IPv6 address."""
    try:
        parse_address(host)
    except ValueError:
        return False
    return True


def is_host_name(host: str) -> bool:
    """Return True for a host name; False for an address, a socket directory or a host list."""
    return bool(host) and host[0] not in "/@" and "," not in host and not is_address(host)


def route_of(text: str) -> ServerRoute:
    """Return the target of a connection string. `hostaddr` is empty if it needs a DNS lookup."""
    options = read(text)
    host = options.get("host") or options.get("hostaddr", "")
    address = options.get("hostaddr") or (host if is_address(host) else "")
    return ServerRoute(host, address, options.get("port") or DEFAULT_PORT)


def routed(text: str, route: ServerRoute) -> dict[str, str]:
    """Return the options of a connection string, with `route` as their only target."""
    options = read(text)
    target = {"host": route.host, "port": route.port}
    # Even an empty hostaddr overrides that of a service file.
    if route.hostaddr not in ("", route.host) or "service" in options:
        target["hostaddr"] = route.hostaddr
    replaced = ("host", "hostaddr", "port", "target_session_attrs")
    return target | {key: value for key, value in options.items() if key not in replaced}


def primary_conninfo(settings: Mapping[str, str], route: ServerRoute, node: str) -> str:
    """Return the `primary_conninfo` with which a server with `settings` streams over `route`."""
    options = routed(settings["primary_conninfo"], route)
    options["application_name"] = application_name(settings, node)
    if settings.get("sync_replication_slots") == "on" and needs_dbname(options):
        options["dbname"] = "postgres"
    return write(options)


def needs_dbname(options: Mapping[str, str]) -> bool:
    """Return True if the slot synchronization worker would find no database to log in to."""
    return options.get("dbname", "") in ("", "replication")


def effective_name(settings: Mapping[str, str]) -> str:
    """Return the name under which the standby appears in `pg_stat_replication` now."""
    own = read(settings["primary_conninfo"]).get("application_name")
    return own or settings.get("cluster_name") or UNNAMED


def application_name(settings: Mapping[str, str], node: str, primary_names: str = "") -> str:
    """Return the standby's `application_name`: the configured one, or else the node's name.

    PostgreSQL itself falls back to `cluster_name`, which is the same (`15/main`) on all Debian
    hosts. That name is kept only if the local or the primary's `synchronous_standby_names` lists
    it. `primary_names` is the primary's value.
    """
    name = effective_name(settings)
    lists = settings.get("synchronous_standby_names", ""), primary_names
    listed = {one.lower() for text in lists for one in synchronous.read(text).names}
    is_own = read(settings["primary_conninfo"]).get("application_name")
    is_stored = name == read_topology(settings.get(TOPOLOGY_SETTING, ""), node).application_name
    return name if is_own or is_stored or name.lower() in listed else node
