"""Finds what would prevent a failover or keep clients out, from one sample of the local server.

Each node checks its own server. The primary's node also checks `synchronous_standby_names`, and
looks for standbys that are disconnected or far behind. Problem descriptions contain no changing
numbers, because every change of a description is sent to all nodes and logged.

Nothing is written to a database. The evidence is the server's settings, its listening sockets, and
what its sessions wait for.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from watchdog.conditions import catalog, postgresql_advice
from watchdog.conditions import postgresql as conditions
from watchdog.conditions import postgresql_replication as of_replication
from watchdog.conditions.model import Report, Trait, status_code
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.resources.postgresql.rules import conninfo, control_data, requirements, synchronous
from watchdog.resources.postgresql.rules.server import STALLED_MS
from watchdog.resources.postgresql.rules.synchronous import ANY_NAME, waits_for_standbys
from watchdog.resources.postgresql.rules.task_channel import TaskChannel
from watchdog.status.postgresql import ConfirmingMembers, NodeProblem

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
READ_ONLY_PRIMARY: Final = {
    "configuration file": conditions.READ_ONLY,
    "command line": conditions.READ_ONLY_BY_OPTION,
    "global": conditions.READ_ONLY_FOR_ROLES,
    "databases": conditions.READ_ONLY_FOR_DATABASES,
}
READ_ONLY_STANDBY: Final = {
    "configuration file": conditions.STANDBY_READ_ONLY,
    "command line": conditions.STANDBY_READ_ONLY_BY_OPTION,
}


class Listener(NamedTuple):
    """The TCP sockets of a server. They cannot change while it runs."""

    port: int
    addresses: tuple[str, ...]

    def accepts_at(self, address: str) -> bool:
        wanted = conninfo.parse_address(address)
        bound = map(conninfo.parse_address, self.addresses)
        return any(x == wanted or (x.is_unspecified and x.version == wanted.version) for x in bound)

    @property
    def is_local(self) -> bool:
        return all(conninfo.parse_address(one).is_loopback for one in self.addresses)


def listener_of(published: Mapping[str, object]) -> Listener | None:
    match published.get(LISTENER_KEY):
        case [int(port), [*addresses], *_]:
            return Listener(port, tuple(filter(conninfo.is_address, map(str, addresses))))
    return None


def listener_problems(own: Listener, primary: Listener, vips: Collection[str]) -> Iterator[Report]:
    """Yield why a standby would not answer where the primary does.

    A VIP at which the primary does not listen belongs to a pooler or to another service.
    """
    served = [vip for vip in vips if primary.accepts_at(vip)]
    if own.is_local and not primary.is_local:
        yield conditions.LISTENS_LOCALLY.report()
    elif missing := [vip for vip in served if not own.accepts_at(vip)]:
        yield conditions.NOT_LISTENING.report(vip=missing[0])
    if served and own.port != primary.port:
        yield conditions.PORT_DIFFERS.report(port=own.port, primary_port=primary.port)


def read_only_problems(source: str, *, is_primary: bool) -> Iterator[Report]:
    """Yield a problem if sessions are read-only by default. `source` is where that is set.

    A default of a role or database is replicated, so only the primary reports it.
    """
    if found := (READ_ONLY_PRIMARY if is_primary else READ_ONLY_STANDBY).get(source):
        yield found.report()


def lacks_standbys(facts: Mapping[str, Any]) -> bool:
    """Return True if too few synchronous standbys are connected for any commit to return."""
    rows = (row for row in facts["standbys"] if row["state"] == "streaming")
    present = sum(row["sync"] != "async" for row in rows) + len(facts["outsiders"])
    waits = waits_for_standbys(facts["synchronous_commit"])
    return waits and present < synchronous.read(facts["synchronous"]).need


def commits_wait(names: str, *, ends_by_itself: bool) -> Report:
    if not names:
        return of_replication.COMMITS_WAIT_FOR_CHECKPOINT.report()
    if ends_by_itself:
        return of_replication.COMMITS_WAIT_BRIEFLY.report()
    return of_replication.COMMITS_WAIT.report(standby_names=names)


def prevents_start(problem: Report | NodeProblem) -> bool:
    return problem.code in (PostgresqlCode.CONFIGURATION_INVALID, PostgresqlCode.PROGRAMS_MISSING)


def fails_clients(problem: Report) -> bool:
    return catalog.has_trait(status_code(problem.code), Trait.FAILS_CLIENTS)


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

SETTLE_MS: Final = 10_000
"""How long transient problems are suppressed after a daemon start, a change of primary or a pause,
so that the servers can restart and reconnect."""


class ObservedProblem(NamedTuple):
    node: str
    problem: Report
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
            if not (is_paused and finding.grace_ms) or fails_clients(finding.problem):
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

    @property
    def starting(self) -> list[str]:
        """The nodes whose servers neither serve nor stream, which is not reported yet.

        Findings with a value that must persist do not count, because a busy server always has some.
        """
        return sorted(
            {
                node
                for (node, condition), (first, *_) in self._previous.items()
                if (node, condition) not in self._reported
                if condition in (UNAVAILABLE, PostgresqlCode.NOT_STREAMING)
                or (not first.condition and fails_clients(first.problem))
            }
        )


VIP_TEST_MS: Final = 20_000
"""How long a new primary counts as untested if its inspection has no result."""


class VipTest:
    """Tracks the first test of whether a new primary accepts clients at a VIP."""

    def __init__(self, node: str, channel: TaskChannel) -> None:
        self._node = node
        self._channel = channel
        self._primary: str | None = None
        self._since_ms: int | None = None

    def is_pending(self, now_ms: int, *, may_be_primary: bool, is_inspected: bool) -> bool:
        """A standby stays untested, so that its last report does not vouch for a new primary."""
        channel = self._channel
        if self._since_ms is None or self._primary != channel.view.primary or not may_be_primary:
            self._primary, self._since_ms = channel.view.primary, now_ms
        if now_ms - self._since_ms >= VIP_TEST_MS:
            return False
        if channel.view.primary != self._node or not may_be_primary:
            return True
        own, vips = listener_of(channel.findings.published), channel.view.database_vips
        return not (is_inspected or not vips or (own and any(map(own.accepts_at, vips))))


class ServerSettings(NamedTuple):
    """The server's settings, as read when quorumdog last logged in to it."""

    running: Mapping[str, str] = {}
    in_files: Mapping[str, str] = {}
    """The values in the configuration files, which the next start would use."""
    is_superuser: bool = True


def login_refused(sqlstate: str, reason: str) -> Report:
    """Return the problem for a refused login. `reason` is the server's error message."""
    if sqlstate == NO_SUCH_DATABASE:
        return conditions.LOGIN_DATABASE_MISSING.report(error=reason)
    return conditions.LOGIN_REFUSED.report(error=reason)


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
        self, node: str, members: Mapping[str, str], channel: TaskChannel, lag_max: int | None
    ) -> None:
        self._node = node
        self._members = members
        self._channel = channel
        self._lag_max = lag_max
        self._names: dict[str, str] = {}

    def standby_names(self) -> dict[str, str]:
        """Return each member's last known `application_name`, in lower case."""
        for node, values in {
            **self._channel.view.peers,
            self._node: self._channel.findings.published,
        }.items():
            if isinstance(name := values.get(NAME_KEY), str):
                self._names[node] = name.lower()
        return {node: name for node, name in self._names.items() if node in self._members}

    def findings(
        self, facts: Mapping[str, Any], settings: ServerSettings, failure: Report | None
    ) -> Iterator[ObservedProblem]:
        """Yield what would prevent a failover. `facts` is empty if the server did not answer."""
        node, primary, role = self._node, self._channel.view.primary, facts.get("role")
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
            yield ObservedProblem(
                node, of_replication.NOT_A_STANDBY.report(), RECONNECT_MS, UNAVAILABLE
            )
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
        removed = self._channel.view.removed_standbys
        nodes += [node for node, name in removed.items() if listed & {ANY_NAME, name.lower()}]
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
        return (
            waits_for_standbys(facts["synchronous_commit"])
            and not self._channel.view.pair.falls_back
        )

    def advice(self, settings: ServerSettings) -> Iterator[Report]:
        """Yield warnings about settings that are deliberate or not yet harmful."""
        is_delayed = settings.running.get("recovery_min_apply_delay", "0") != "0"
        if is_delayed and self._channel.view.primary != self._node:
            yield postgresql_advice.STANDBY_DELAYED.report()
        for node, values in self._channel.view.peers.items():
            key = NEXT_LIMITS_KEY if values.get(NEXT_LIMITS_KEY) else LIMITS_KEY
            is_problem = key == LIMITS_KEY and node == self._channel.view.primary
            if not is_problem and (lower := _shortfall(settings.running, values.get(key))):
                yield postgresql_advice.SETTINGS_BELOW_PEER.report(peer=node, settings=lower)

    def _configuration(self, settings: ServerSettings, *, is_primary: bool) -> Iterator[Report]:
        if not settings.is_superuser:
            yield conditions.MISSING_PRIVILEGES.report()
        # A recovery_target_timeline that was set for one start is cleared by a restart when
        # necessary.
        running = {k: v for k, v in settings.running.items() if k != "recovery_target_timeline"}
        if is_primary:  # a primary restarts before its recovery settings matter again
            running = {
                name: value for name, value in running.items() if name in control_data.LIMITS
            }
        for values in (running, settings.in_files):
            yield from requirements.setting_problems(values, len(self._members))
        required = self._channel.view.peers.get(self._channel.view.primary or "", {}).get(
            LIMITS_KEY
        )
        if lower := _shortfall(settings.running, required):
            yield of_replication.SETTINGS_BELOW_PRIMARY.report(settings=lower)

    def _standby(self, facts: Mapping[str, Any]) -> Iterator[ObservedProblem]:
        is_delayed = facts["replay_delayed"]
        if not facts["streaming"] and not is_delayed:
            yield ObservedProblem(
                self._node, of_replication.NOT_STREAMING.report(), RECONNECT_MS, UNAVAILABLE
            )
        if facts["replay_paused"]:
            yield ObservedProblem(self._node, of_replication.REPLAY_PAUSED.report(), BRIEF_MS)
        elif facts["replay_behind_bytes"] and not is_delayed:
            blocked = of_replication.REPLAY_BLOCKED.report(seconds=STALL_MS // 1000)
            yield ObservedProblem(self._node, blocked, STALL_MS, facts["replay_lsn"])

    def _listener(self, primary: str) -> Iterator[ObservedProblem]:
        channel = self._channel
        own, theirs = map(
            listener_of, (channel.findings.published, channel.view.peers.get(primary, {}))
        )
        if own and theirs:
            for problem in listener_problems(own, theirs, channel.view.vips):
                yield ObservedProblem(self._node, problem)

    def _commits(self, facts: Mapping[str, Any]) -> Iterator[ObservedProblem]:
        """Yield why clients cannot commit on the primary.

        A busy server always has some commit waiting. So a wait is reported only if the same
        transaction, or the same flush position, persists for the grace period.
        """
        node, sessions = self._node, facts["sessions"]
        is_temporary = self._channel.view.pair.falls_back or facts["names_overridden"]
        waiting = commits_wait(facts["synchronous"], ends_by_itself=is_temporary)
        if lacks_standbys(facts):
            yield ObservedProblem(node, waiting, BRIEF_MS)
        elif transaction := sessions["awaits_standby"]:
            yield ObservedProblem(node, waiting, RECONNECT_MS, transaction)
        if sessions["awaits_disk"]:
            yield ObservedProblem(
                node, conditions.COMMITS_STALLED.report(), STALLED_MS, facts["flush_lsn"]
            )
        if sessions["free"] <= 0:
            yield ObservedProblem(node, conditions.CONNECTIONS_EXHAUSTED.report(), BRIEF_MS)

    def _senders(self, facts: Mapping[str, Any]) -> Iterator[ObservedProblem]:
        """Yield the standbys' problems as seen from the primary.

        The standbys' own reports are not enough: a frozen WAL receiver still shows as streaming,
        and nodes of version 0.2.0 report nothing.
        """
        connected = {row["node"]: row for row in facts["standbys"]}
        names = self.standby_names()
        for node in self._members.keys() & self._channel.view.peers.keys():
            row = connected.get(node)
            published = self._channel.view.peers[node]
            if row is None and published.get(DELAY_KEY):
                if not connected:
                    yield ObservedProblem(
                        node, of_replication.ONLY_DELAYED.report(), RECONNECT_MS + BRIEF_MS
                    )
            elif row is None:
                may_be_unrecognized = node not in names and facts["other_receivers"]
                if not published.get("problems") and not may_be_unrecognized:
                    yield ObservedProblem(
                        node, of_replication.NOT_STREAMING.report(), RECONNECT_MS + BRIEF_MS
                    )
            elif self._lag_max is not None and row["behind_bytes"] > self._lag_max:
                yield ObservedProblem(node, of_replication.LAG_EXCEEDED.report(), BRIEF_MS)
            elif row["behind_bytes"]:
                yield ObservedProblem(
                    node, of_replication.NOT_STREAMING.report(), STALL_MS, row["flush_lsn"]
                )

    def _pair(self) -> Iterator[ObservedProblem]:
        """Yield why the only standby would need an operator to take over."""
        for node in self._members.keys() - {self._node}:
            if self._channel.view.pair.is_alone:
                yield ObservedProblem(node, of_replication.STANDBY_INCOMPLETE.report())
            if self._channel.view.pair.is_unbounded:
                yield ObservedProblem(node, of_replication.LOSS_UNBOUNDED.report(), BRIEF_MS)

    def _known_names(self, facts: Mapping[str, Any]) -> dict[str, str]:
        """Return each member's `application_name`, preferring that of its current connection."""
        connected = {row["node"]: row["application_name"].lower() for row in facts["standbys"]}
        return self.standby_names() | connected

    def _synchronous(self, facts: Mapping[str, Any]) -> Iterator[Report]:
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
        members = [f'"{names.get(node, node)}"' for node in self._members]
        has_spare, outsiders = len(standbys) > 1, facts["outsiders"]
        if len(strangers) >= need:
            found = of_replication.SYNCHRONOUS_BLOCKS_FAILOVER
            found = found if has_spare else of_replication.TWO_SERVERS_BLOCK_FAILOVER
            yield found.report(clients=sorted(strangers), members=members)
        elif len(outsiders) >= need:
            found = of_replication.SYNCHRONOUS_BYPASSED
            found = found if has_spare else of_replication.TWO_SERVERS_BYPASSED
            yield found.report(clients=outsiders, members=members)
        elif len(eligible) <= need and self._always_waits(facts):
            found = of_replication.SYNCHRONOUS_BLOCKS_COMMITS
            found = found if has_spare else of_replication.TWO_SERVERS_BLOCK_COMMITS
            if not (has_spare or strangers):
                found = of_replication.PAIR_BLOCKS_COMMITS
            yield found.report(needed=need, count=len(eligible), members=members)
