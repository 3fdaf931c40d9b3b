"""Finds what keeps clients from using a server: now on the primary, after a promotion otherwise.

Nothing is written to a database. The evidence is the server's settings, its listening sockets, and
what its sessions wait for.
"""

import ipaddress
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple

from watchdog.resources.postgresql.rules import synchronous, topology
from watchdog.resources.postgresql.tasks.cluster_state import ReadinessProblem

LISTENER_KEY: Final = "listener"
ADDRESSES_MAX: Final = 32
SESSIONS: Final = """(
  SELECT json_build_object(
    'free', current_setting('max_connections')::int - count(*)
            - current_setting('superuser_reserved_connections')::int
            - coalesce(current_setting('reserved_connections', true), '0')::int,
    'awaits_standby', min(backend_xid::text) FILTER (WHERE wait_event = 'SyncRep'),
    'awaits_disk', bool_or(lower(wait_event) IN ('walwrite', 'walsync')))
  FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend')"""
"""SQL: the connections left for ordinary roles, and what commits are waiting for."""
READ_ONLY_KEY: Final = "read_only"
READ_ONLY: Final = """(
  WITH overrides AS (
    SELECT setdatabase, setrole, split_part(item, '=', 2)::bool AS is_on
    FROM pg_db_role_setting, unnest(setconfig) AS item
    WHERE item LIKE 'default_transaction_read_only=%')
  SELECT CASE
    WHEN EXISTS (SELECT FROM overrides WHERE NOT is_on) THEN ''
    WHEN (SELECT bool_and(oid IN (SELECT setdatabase FROM overrides WHERE setrole = 0))
          FROM pg_database WHERE datallowconn AND NOT datistemplate
          GROUP BY datname = 'postgres' ORDER BY datname = 'postgres' LIMIT 1) THEN 'databases'
    WHEN current_setting('default_transaction_read_only') = 'off' THEN ''
    ELSE (SELECT source FROM pg_settings WHERE name = 'default_transaction_read_only') END)"""
"""SQL: what makes sessions read-only by default. If any role or database is exempt, that is taken
as intended. The database postgres counts only if there is no other one."""
READ_ONLY_REMEDIES: Final = {
    "configuration file": "set it to off there with ALTER SYSTEM, and reload the server",
    "command line": "remove that option from the server's command line, and restart it",
    "global": "reset it with ALTER ROLE ALL, in a READ WRITE transaction",
    "databases": "reset it with ALTER DATABASE, in a READ WRITE transaction",
}
REPLICATED_SOURCES: Final = ("global", "databases")
NO_CONNECTIONS: Final = ReadinessProblem(
    "connections_exhausted",
    "it refuses new clients, because all of max_connections are in use",
    "end idle sessions (see pg_stat_activity), or raise max_connections; no failover follows",
)
COMMITS_STALLED: Final = ReadinessProblem(
    "commits_stalled",
    "it completes no commit, because writes to the WAL hang",
    "check the storage of pg_wal, and the server's processes",
)


class Listener(NamedTuple):
    """The TCP sockets of a server. They cannot change while it runs."""

    port: int
    addresses: tuple[str, ...]

    def accepts_at(self, address: str) -> bool:
        wanted = ipaddress.ip_address(address)
        bound = map(ipaddress.ip_address, self.addresses)
        return any(x == wanted or (x.is_unspecified and x.version == wanted.version) for x in bound)

    @property
    def is_local(self) -> bool:
        return all(ipaddress.ip_address(one).is_loopback for one in self.addresses)


def listener_of(published: Mapping[str, object]) -> Listener | None:
    match published.get(LISTENER_KEY):
        case [int(port), [*addresses], *_]:
            return Listener(port, tuple(filter(topology.is_address, map(str, addresses))))
    return None


def listener_problems(
    own: Listener, primary: Listener, vips: Collection[str]
) -> Iterator[ReadinessProblem]:
    """Yield why a standby would not answer where the primary does.

    A VIP at which the primary does not listen belongs to a pooler or to another service.
    """
    served = [vip for vip in vips if primary.accepts_at(vip)]
    remedy = "set listen_addresses = '*' there, and restart that server"
    if own.is_local and not primary.is_local:
        yield ReadinessProblem(
            "not_listening", "it accepts connections only from localhost", remedy
        )
    elif missing := [vip for vip in served if not own.accepts_at(vip)]:
        cause = f"it would not accept connections at the VIP {missing[0]}"
        yield ReadinessProblem("not_listening", cause, remedy)
    if served and own.port != primary.port:
        yield ReadinessProblem(
            "port_differs",
            f"it listens on port {own.port}, but clients use the primary's port {primary.port}",
            f"set port = {primary.port} there, and restart that server",
        )


def read_only_problems(source: str, *, is_primary: bool) -> Iterator[ReadinessProblem]:
    """`source` is the result of READ_ONLY."""
    if source in READ_ONLY_REMEDIES and (is_primary or source not in REPLICATED_SOURCES):
        effect = "it rejects writes" if is_primary else "it would reject writes after a promotion"
        cause = f"{effect}, because default_transaction_read_only is on"
        yield ReadinessProblem("read_only", cause, READ_ONLY_REMEDIES[source])


def lacks_standbys(facts: Mapping[str, Any]) -> bool:
    """Return True if too few synchronous standbys are connected for any commit to return."""
    rows = (row for row in facts["standbys"] if row["state"] == "streaming")
    present = sum(row["sync"] != "async" for row in rows) + len(facts["outsiders"])
    waits = facts["synchronous_commit"] not in ("local", "off")
    return waits and present < synchronous.read(facts["synchronous"]).need


def commits_wait(names: str, *, ends_by_itself: bool) -> ReadinessProblem:
    cause = "it completes no commit, because it waits for a synchronous standby"
    remedy = "wait: the primary continues alone as soon as its standby can no longer take over"
    if not ends_by_itself:
        cause += f" (synchronous_standby_names = '{names}')"
        remedy = "bring that standby back, or correct the setting there; no failover follows"
    return ReadinessProblem("commits_wait", cause, remedy)
