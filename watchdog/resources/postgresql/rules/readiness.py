"""Finds what would prevent a failover or keep clients out, from one sample of the local server.

Each node checks its own server. The primary's node also checks `synchronous_standby_names`, and
looks for standbys that are disconnected or far behind. Problem descriptions contain no changing
numbers, because every change of a description is sent to all nodes and logged.

Nothing is written to a database. The evidence is the server's settings, its listening sockets, and
what its sessions wait for.
"""

import ipaddress
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from watchdog.resources.postgresql.rules import conninfo, control_data, requirements, synchronous
from watchdog.resources.postgresql.rules.cluster_state import ClusterState
from watchdog.resources.postgresql.rules.requirements import ReadinessProblem
from watchdog.resources.postgresql.rules.server import STALLED_MS
from watchdog.resources.postgresql.rules.synchronous import ANY_NAME, waits_for_standbys
from watchdog.status.postgresql import NOT_PREPARED, OUTAGES, ConfirmingMembers

# --- what keeps clients from using a server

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
"""SQL: where `default_transaction_read_only` is turned on for all clients; '' if it is not. If some
role or database turns it off again, the setup is taken as intended, and the result is ''. The
database postgres is considered only if there is no other database."""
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
            return Listener(port, tuple(filter(conninfo.is_address, map(str, addresses))))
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
    """Yield a problem if sessions are read-only by default. `source` is where that is set.

    A default of a role or database is replicated, so only the primary reports it.
    """
    if source in READ_ONLY_REMEDIES and (is_primary or source not in REPLICATED_SOURCES):
        effect = "it rejects writes" if is_primary else "it would reject writes after a promotion"
        cause = f"{effect}, because default_transaction_read_only is on"
        yield ReadinessProblem("read_only", cause, READ_ONLY_REMEDIES[source])


def lacks_standbys(facts: Mapping[str, Any]) -> bool:
    """Return True if too few synchronous standbys are connected for any commit to return."""
    rows = (row for row in facts["standbys"] if row["state"] == "streaming")
    present = sum(row["sync"] != "async" for row in rows) + len(facts["outsiders"])
    waits = waits_for_standbys(facts["synchronous_commit"])
    return waits and present < synchronous.read(facts["synchronous"]).need


def commits_wait(names: str, *, ends_by_itself: bool) -> ReadinessProblem:
    cause = "it completes no commit, because it waits for a synchronous standby"
    remedy = "wait: the primary continues alone as soon as its standby can no longer take over"
    if not ends_by_itself:
        cause += f" (synchronous_standby_names = '{names}')"
        remedy = "bring that standby back, or correct the setting there; no failover follows"
    return ReadinessProblem("commits_wait", cause, remedy)


# --- what would prevent a failover

LIMITS_KEY: Final = "limits"
NEXT_LIMITS_KEY: Final = "next_limits"
NAME_KEY: Final = "standby_name"
DELAY_KEY: Final = "awaits_delay"
"""The key under which a delayed standby tells its peers that it is disconnected for a harmless
reason: it connects only after it has replayed the WAL on its disk."""
BRIEF_MS: Final = 3000
RECONNECT_MS: Final = 7000
"""The grace period for a lost connection; longer than the default `wal_retrieve_retry_interval`."""
STALL_MS: Final = 35_000
"""The grace period for stalled WAL; longer than the default `max_standby_streaming_delay`."""
NO_SUCH_DATABASE: Final = "3D000"
UNAVAILABLE: Final = "unavailable"
"""The key under which the problems "down", "starting" and "not streaming" share one grace period. A
server in a crash loop alternates between them, and would otherwise never be reported."""

_NAMES: Final = (
    *requirements.SETTINGS,
    *control_data.LIMITS,
    "recovery_min_apply_delay",
    "primary_conninfo",
    "restore_command",
    "cluster_name",
    "synchronous_standby_names",
)
_WANTED: Final = f"lower(name) = ANY ('{{{','.join(_NAMES)}}}')"
RUNNING_SETTINGS: Final = f"""
SELECT jsonb_object_agg(name, setting)
       || jsonb_build_object('{READ_ONLY_KEY}', {READ_ONLY}),
       current_setting('is_superuser')
FROM pg_settings WHERE {_WANTED}
"""  # noqa: S608 constants only
FILE_SETTINGS: Final = f"""
SELECT json_object_agg(lower(name), setting ORDER BY seqno) FILTER (WHERE {_WANTED})
FROM pg_file_settings
"""  # noqa: S608 constants only

DOWN: Final = ReadinessProblem(
    "server_down",
    "the server is not running",
    "see its server log; quorumdog keeps trying to start it",
)
UNPREPARED: Final = ReadinessProblem(
    "not_prepared", NOT_PREPARED, "run `quorumdog postgresql clone` there"
)
NOT_ACCEPTING: Final = ReadinessProblem(
    "server_starting",
    "the server is starting, recovering or shutting down",
    "wait, or see the server log",
)
UNRESPONSIVE: Final = ReadinessProblem(
    "server_unresponsive",
    "the server does not respond",
    "check its processes, its socket and its storage, and for locks on system catalogs",
)
NOT_SUPERUSER: Final = ReadinessProblem(
    "missing_privileges",
    "the role named after the data directory's owner is not a superuser, which a failover requires",
    "run ALTER ROLE ... SUPERUSER on the primary",
)
NOT_STREAMING: Final = ReadinessProblem(
    "not_streaming",
    "the standby is not streaming from the primary",
    "see its server log, then check the network, pg_hba.conf and whether the WAL it needs exists",
)
SECOND_PRIMARY: Final = ReadinessProblem(
    "not_a_standby",
    "the server runs as a primary although another node is coordinator",
    "save any data that only it has, then stop it so that it rejoins",
)
ONLY_DELAYED: Final = ReadinessProblem(
    NOT_STREAMING.code,
    "the delayed standby has not reconnected yet, and no other standby is streaming",
    "wait for its recovery_min_apply_delay, or set that to 0",
)
REPLAY_PAUSED: Final = ReadinessProblem(
    "replay_paused",
    "WAL replay is paused",
    "if the server log reports insufficient parameter settings, raise them and restart the server; "
    "otherwise run SELECT pg_wal_replay_resume()",
)
REPLAY_BLOCKED: Final = ReadinessProblem(
    "replay_blocked",
    f"WAL replay has not advanced for more than {STALL_MS // 1000} s",
    "cancel long queries on the standby or lower max_standby_streaming_delay; check its storage",
)
LAGGING: Final = ReadinessProblem(
    "lag_exceeded",
    "the standby lacks more WAL than lag_max_mib allows, so it would not be promoted",
    "check its network and storage, or raise lag_max_mib",
)
ALONE: Final = ReadinessProblem(
    "standby_incomplete",
    "the primary has run without this standby, which is not promoted until it has caught up",
    "start its node and its server, or wait",
)
UNBOUNDED: Final = ReadinessProblem(
    "loss_unbounded",
    "some commits never wait for a standby, so the loss during a fence could exceed lag_max_mib",
    'set synchronous_commit to on for the server, all roles and databases, or lag_max_mib = "any"',
)
SETTLE_MS: Final = 10_000
"""How long transient problems are suppressed after a daemon start, a change of primary or a pause,
so that the servers can restart and reconnect."""


class ObservedProblem(NamedTuple):
    node: str
    problem: ReadinessProblem
    grace_ms: int = 0
    """How long the problem must last to be reported. 0 for a configuration error, which is reported
    even during a cluster pause."""
    condition: str = ""
    """A value, such as a stalled LSN, that must stay the same for the whole grace period. If it is
    "", the problem's code is used."""


class GraceFilter:
    """Suppresses problems until their grace period has passed.

    A problem clears only after two consecutive polls without it: a retry can briefly look healthy.
    """

    def __init__(self) -> None:
        self._due_ms: dict[tuple[str, str], int] = {}
        self._previous: dict[tuple[str, str], list[ObservedProblem]] = {}
        self._reported: set[tuple[str, str]] = set()
        self._situation: tuple[str | None, bool] | None = None
        self._settled_ms = 0

    def update(
        self,
        findings: Iterable[ObservedProblem],
        now_ms: int,
        primary: str | None,
        *,
        is_paused: bool,
    ) -> list[ObservedProblem]:
        """Record one poll's problems, and return those that have outlasted their grace period."""
        if self._situation != (primary, is_paused):
            self._situation, self._settled_ms = (primary, is_paused), now_ms + SETTLE_MS
        current: dict[tuple[str, str], list[ObservedProblem]] = {}
        for finding in dict.fromkeys(findings):
            if not (is_paused and finding.grace_ms) or finding.problem.code in OUTAGES:
                condition = finding.condition or finding.problem.code
                current.setdefault((finding.node, condition), []).append(finding)
        recent = self._previous | current
        self._previous = current
        self._due_ms = {
            key: self._due_ms.get(key, now_ms + group[0].grace_ms) for key, group in recent.items()
        }
        self._reported &= recent.keys()
        for key, group in current.items():
            if not group[0].grace_ms or now_ms >= max(self._due_ms[key], self._settled_ms):
                self._reported.add(key)
        found = (finding for key in self._reported for finding in recent[key])
        return sorted(found, key=lambda finding: (finding.node, finding.problem))


class ServerSettings(NamedTuple):
    """The server's settings, as read when quorumdog last logged in to it."""

    running: Mapping[str, str] = {}
    in_files: Mapping[str, str] = {}
    """The values in the configuration files, which the next start would use."""
    is_superuser: bool = True
    start_problems: tuple[ReadinessProblem, ...] = ()


def login_refused(sqlstate: str, reason: str) -> ReadinessProblem:
    """Return the problem for a refused login. `reason` is the server's error message."""
    remedy = (
        "let the data directory's owner connect to the database postgres without a password "
        "(`local all postgres peer` in pg_hba.conf), and keep a connection slot free"
    )
    if sqlstate == NO_SUCH_DATABASE:
        remedy = "run CREATE DATABASE postgres on the primary"
    return ReadinessProblem(
        "login_refused", f"the server refuses quorumdog's login: {reason}", remedy
    )


def limits_of(settings: Mapping[str, str]) -> list[int | None]:
    """Return `max_connections` and the other limits in which a standby must match its primary."""
    return [requirements.number(settings.get(name, "")) for name in control_data.LIMITS]


def _shortfall(settings: Mapping[str, str], published: object) -> str:
    theirs = published if isinstance(published, list) else []
    return ", ".join(
        f"{name} ({own} < {other})"
        for name, own, other in zip(control_data.LIMITS, limits_of(settings), theirs, strict=False)
        if own is not None and isinstance(other, int) and own < other
    )


class ReadinessRules:
    """Derives failover problems and warnings from samples of the local server.

    `members` maps each node with a server to its address. `lag_max` is in bytes.
    """

    def __init__(
        self, node: str, members: Mapping[str, str], state: ClusterState, lag_max: int | None
    ) -> None:
        self._node = node
        self._members = members
        self._state = state
        self._lag_max = lag_max
        self._names: dict[str, str] = {}

    def standby_names(self) -> dict[str, str]:
        """Return each member's last known `application_name`, in lower case."""
        for node, values in {**self._state.peers, self._node: self._state.published}.items():
            if isinstance(name := values.get(NAME_KEY), str):
                self._names[node] = name.lower()
        return {node: name for node, name in self._names.items() if node in self._members}

    def findings(
        self, facts: Mapping[str, Any], settings: ServerSettings, failure: ReadinessProblem | None
    ) -> Iterator[ObservedProblem]:
        """Yield what would prevent a failover. `facts` is empty if the server did not answer."""
        node, primary, role = self._node, self._state.primary, facts.get("role")
        for problem in self._configuration(settings, is_primary=role == "primary"):
            yield ObservedProblem(node, problem)
        if failure is not None:
            yield ObservedProblem(node, failure, RECONNECT_MS, UNAVAILABLE)
        if primary is None or not settings.is_superuser:  # only a superuser sees replication
            return
        if role == "standby" or (role and primary == node):
            source = settings.running.get(READ_ONLY_KEY, "")
            for problem in read_only_problems(source, is_primary=role == "primary"):
                yield ObservedProblem(node, problem)
        if role == "standby":
            yield from self._standby(facts)
            yield from self._listener(primary)
        elif role == "primary" and primary != node:
            yield ObservedProblem(node, SECOND_PRIMARY, RECONNECT_MS, UNAVAILABLE)
        elif role == "primary":
            yield from self._commits(facts)
            yield from self._senders(facts)
            yield from self._pair()
            for problem in self._synchronous(facts):
                yield ObservedProblem(node, problem, BRIEF_MS)

    def confirming(self, facts: Mapping[str, Any]) -> ConfirmingMembers | None:
        """Return the members that are synchronous standbys, and how many must confirm a commit.

        Return None unless this is a primary with synchronous replication. Listed standbys that are
        not members reduce the number, because they may confirm a commit in place of a member.
        """
        need, written = synchronous.read(facts["synchronous"])
        if not need or facts["role"] != "primary":
            return None
        listed, names = {name.lower() for name in written}, self._known_names(facts)
        if (strangers := self._non_members(listed, names)) is None:
            return None
        nodes = [
            node
            for node in self._members
            if node != self._node and listed & {ANY_NAME, node, names.get(node, node)}
        ]
        waits = self._always_waits(facts)
        others = len(strangers) + sum(x.lower() not in strangers for x in facts["outsiders"])
        return ConfirmingMembers(max(1, need - others), tuple(nodes), need if waits else 0)

    def _non_members(self, listed: set[str], names: Mapping[str, str]) -> set[str] | None:
        """Return the `listed` standby names that belong to no member, given the members' `names`.

        Return None if a member whose name is still unknown may be one of them.
        """
        strangers = listed - {ANY_NAME, *self._members, *names.values()}
        return None if strangers and self._members.keys() - names.keys() - listed else strangers

    def _always_waits(self, facts: Mapping[str, Any]) -> bool:
        """Return True if commits hang while too few synchronous standbys are connected."""
        return waits_for_standbys(facts["synchronous_commit"]) and not self._state.pair.falls_back

    def advice(self, settings: ServerSettings) -> Iterator[str]:
        """Yield warnings about settings that are deliberate or not yet harmful."""
        is_delayed = settings.running.get("recovery_min_apply_delay", "0") != "0"
        if is_delayed and self._state.primary != self._node:
            yield (
                "this standby is delayed by recovery_min_apply_delay: it is promoted only as a "
                "last resort, and reconnects only after it has replayed its backlog"
            )
        for node, values in self._state.peers.items():
            key = NEXT_LIMITS_KEY if values.get(NEXT_LIMITS_KEY) else LIMITS_KEY
            is_problem = key == LIMITS_KEY and node == self._state.primary
            if not is_problem and (lower := _shortfall(settings.running, values.get(key))):
                yield (
                    f"settings are lower than those configured on {node}: {lower}; raise them and "
                    f"restart this server before {node} uses its values as the primary"
                )

    def _configuration(
        self, settings: ServerSettings, *, is_primary: bool
    ) -> Iterator[ReadinessProblem]:
        if not settings.is_superuser:
            yield NOT_SUPERUSER
        yield from settings.start_problems
        # A recovery_target_timeline that was set for one start is cleared by a restart when
        # necessary.
        running = {k: v for k, v in settings.running.items() if k != "recovery_target_timeline"}
        if is_primary:  # a primary restarts before its recovery settings matter again
            running = {
                name: value for name, value in running.items() if name in control_data.LIMITS
            }
        for values in (running, settings.in_files):
            yield from requirements.setting_problems(values, len(self._members))
        required = self._state.peers.get(self._state.primary or "", {}).get(LIMITS_KEY)
        if lower := _shortfall(settings.running, required):
            yield ReadinessProblem(
                "settings_below_primary",
                f"settings are lower than on the primary, which stops WAL replay: {lower}",
                "raise them and restart this server; always raise them on the standbys first",
            )

    def _standby(self, facts: Mapping[str, Any]) -> Iterator[ObservedProblem]:
        is_delayed = facts["replay_delayed"]
        if not facts["streaming"] and not is_delayed:
            yield ObservedProblem(self._node, NOT_STREAMING, RECONNECT_MS, UNAVAILABLE)
        if facts["replay_paused"]:
            yield ObservedProblem(self._node, REPLAY_PAUSED, BRIEF_MS)
        elif facts["replay_behind_bytes"] and not is_delayed:
            yield ObservedProblem(self._node, REPLAY_BLOCKED, STALL_MS, facts["replay_lsn"])

    def _listener(self, primary: str) -> Iterator[ObservedProblem]:
        state = self._state
        own, theirs = map(listener_of, (state.published, state.peers.get(primary, {})))
        if own and theirs:
            for problem in listener_problems(own, theirs, state.vips):
                yield ObservedProblem(self._node, problem)

    def _commits(self, facts: Mapping[str, Any]) -> Iterator[ObservedProblem]:
        """Yield why clients cannot commit on the primary.

        A busy server always has some commit waiting. So a wait is reported only if the same
        transaction, or the same flush position, persists for the grace period.
        """
        node, sessions = self._node, facts["sessions"]
        is_temporary = self._state.pair.falls_back or facts["names_overridden"]
        waiting = commits_wait(facts["synchronous"], ends_by_itself=is_temporary)
        if lacks_standbys(facts):
            yield ObservedProblem(node, waiting, BRIEF_MS)
        elif transaction := sessions["awaits_standby"]:
            yield ObservedProblem(node, waiting, RECONNECT_MS, transaction)
        if sessions["awaits_disk"]:
            yield ObservedProblem(node, COMMITS_STALLED, STALLED_MS, facts["flush_lsn"])
        if sessions["free"] <= 0:
            yield ObservedProblem(node, NO_CONNECTIONS, BRIEF_MS)

    def _senders(self, facts: Mapping[str, Any]) -> Iterator[ObservedProblem]:
        """Yield the standbys' problems as seen from the primary.

        The standbys' own reports are not enough: a frozen WAL receiver still shows as streaming,
        and nodes of version 0.2.0 report nothing.
        """
        connected = {row["node"]: row for row in facts["standbys"]}
        names = self.standby_names()
        for node in self._members.keys() & self._state.peers.keys():
            row = connected.get(node)
            published = self._state.peers[node]
            if row is None and published.get(DELAY_KEY):
                if not connected:
                    yield ObservedProblem(node, ONLY_DELAYED, RECONNECT_MS + BRIEF_MS)
            elif row is None:
                may_be_unrecognized = node not in names and facts["other_receivers"]
                if not published.get("problems") and not may_be_unrecognized:
                    yield ObservedProblem(node, NOT_STREAMING, RECONNECT_MS + BRIEF_MS)
            elif self._lag_max is not None and row["behind_bytes"] > self._lag_max:
                yield ObservedProblem(node, LAGGING, BRIEF_MS)
            elif row["behind_bytes"]:
                yield ObservedProblem(node, NOT_STREAMING, STALL_MS, row["flush_lsn"])

    def _pair(self) -> Iterator[ObservedProblem]:
        """Yield why the standby of a two-node cluster would need an operator to take over."""
        for node in self._members.keys() - {self._node}:
            if self._state.pair.is_alone:
                yield ObservedProblem(node, ALONE)
            if self._state.pair.is_unbounded:
                yield ObservedProblem(node, UNBOUNDED, BRIEF_MS)

    def _known_names(self, facts: Mapping[str, Any]) -> dict[str, str]:
        """Return each member's `application_name`, preferring that of its current connection."""
        connected = {row["node"]: row["application_name"].lower() for row in facts["standbys"]}
        return self.standby_names() | connected

    def _synchronous(self, facts: Mapping[str, Any]) -> Iterator[ReadinessProblem]:
        """Yield the ways in which `synchronous_standby_names` would break a failover."""
        need, written = synchronous.read(facts["synchronous"])
        if not need:
            return
        listed = {name.lower() for name in written}
        names = self._known_names(facts)
        if (strangers := self._non_members(listed, names)) is None:
            return
        standbys = [node for node in self._members if node != self._node]
        eligible = [node for node in standbys if listed & {ANY_NAME, names.get(node, node)}]
        example = ", ".join(f'"{names.get(node, node)}"' for node in self._members)
        remedy = f"set synchronous_standby_names = 'ANY 1 ({example})' on the primary"
        if len(standbys) < 2:
            remedy = "add a third server, or clear synchronous_standby_names on the primary"
        if self._state.pair.is_pair and not strangers:
            remedy = f"set synchronous_fallback = true in [postgresql], {remedy}"
        if len(strangers) >= need:
            cause = (
                f"synchronous_standby_names lets non-members ({', '.join(sorted(strangers))}) "
                "confirm a commit alone, so a failover would wait for an operator"
            )
            yield ReadinessProblem("synchronous_blocks_failover", cause, remedy)
        elif len(facts["outsiders"]) >= need:
            cause = (
                f"non-members ({', '.join(facts['outsiders'])}) match synchronous_standby_names "
                "and can confirm a commit alone, so a failover can lose acknowledged commits"
            )
            remedy += ", or rename these clients"
            yield ReadinessProblem("synchronous_bypassed", cause, remedy)
        elif len(eligible) <= need and self._always_waits(facts):
            cause = (
                f"synchronous_standby_names requires {need} and matches {len(eligible)} of the "
                "standbys, so commits would hang after a failover"
            )
            yield ReadinessProblem("synchronous_blocks_commits", cause, remedy)
