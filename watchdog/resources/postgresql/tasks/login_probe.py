"""Regularly tests the logins to the other servers that a failover or `pg_rewind` would need.

A route that works is stored, so that following a new primary needs neither DNS nor a test login.
The login to the primary also fetches `synchronous_standby_names`, which a standby needs when it is
promoted.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.monitor import in_thread
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.remote_login import MAY_REWIND, RemoteLogin
from watchdog.resources.postgresql.replication import Replication
from watchdog.resources.postgresql.rules import conninfo, streaming, synchronous
from watchdog.resources.postgresql.rules.conninfo import ServerRoute
from watchdog.resources.postgresql.rules.requirements import ReadinessProblem
from watchdog.resources.postgresql.rules.streaming import LocalState, MemberInfo
from watchdog.resources.postgresql.session import PG_ERRORS, PgSession, alter_system, stored_values
from watchdog.resources.postgresql.tasks import route_finder
from watchdog.resources.postgresql.tasks.route_finder import CONNECT_S, RouteFinder, VerifiedRoute

POLL_S: Final = 0.25
INTERVAL_S: Final = 10.0
RETRY_S: Final = 2.0
FAILURES_MIN: Final = 3
"""A failure is reported when this many probes in a row have seen it."""
LOCAL_S: Final = 10.0
SOURCE: Final = "logins"
REWIND: Final = "rewind_login_failed"

Findings = dict[tuple[str, str], ReadinessProblem]
"""Problems, keyed by their code and the member's name."""


class LoginProbe:
    """Tests the peers' replication logins and, unless `rejoin` is "off", their pg_rewind logins."""

    def __init__(
        self, data: str, user: str, replication: Replication, finder: RouteFinder, rejoin: str
    ) -> None:
        self._data = Path(data)
        self._user = user
        self._replication = replication
        self._finder = finder
        self._rejoin = rejoin
        self._failures: Counter[tuple[str, str]] = Counter()

    async def run(self) -> None:
        """Probe at intervals, and soon after a change in the cluster, until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            seen, pause_s = self._inputs(), RETRY_S
            with contextlib.suppress(*PG_ERRORS):  # other tasks report an unreachable local server
                await self.probe()
                if all(count >= FAILURES_MIN for count in self._failures.values()):
                    pause_s = INTERVAL_S
            due = loop.time() + pause_s
            while True:
                is_unconfirmed = pause_s == RETRY_S and self._failures
                await asyncio.sleep(RETRY_S if is_unconfirmed else POLL_S)
                if loop.time() >= due or self._inputs() != seen:
                    break

    def _inputs(self) -> object:
        replication = self._replication
        infos = replication.info, *replication.peers.values()
        members = [(i.is_up, i.addresses, i.origin, i.options, i.application_name) for i in infos]
        return replication.state.primary, replication.info.is_streaming, members

    @contextlib.asynccontextmanager
    async def _session(self, server: Postmaster) -> AsyncIterator[PgSession]:
        async with asyncio.timeout(LOCAL_S):
            with contextlib.closing(await PgSession.log_in(server, self._user)) as session:
                yield session

    async def probe(self) -> None:
        replication, state = self._replication, self._replication.state
        server = await in_thread(postmaster.find, self._data)
        if server is None or server.is_stopping:
            self._report({})
            return
        async with self._session(server) as session:
            local = await replication.read(session)
        await self._finder.announce(self._data, local)
        primary = state.primary
        if primary is None:
            self._report({})
            return
        local, direct = await self._adopt_connection(server, local)
        findings: Findings = {}
        members = [node for node in replication.servers if node != local.node]
        tries = (self._try_member(server, local, node, direct, findings) for node in members)
        await asyncio.gather(*tries)
        self._report(findings if state.primary == primary and not state.is_paused else {})

    async def _adopt_connection(
        self, server: Postmaster, local: LocalState
    ) -> tuple[LocalState, ServerRoute | None]:
        """Store the target of `primary_conninfo` if the operator has set or changed it."""
        replication, stored = self._replication, local.stored
        primary = replication.upstream(local)
        address = replication.servers.get(primary or "", "")
        direct = await self._finder.direct_route(local, primary) if primary else None
        origin, known = await self._finder.origin(local), dict(stored.routes)
        if direct and local.is_streaming:
            is_edited = known.get(address, direct) != direct
            if is_edited or (address not in known and direct[:2] == origin[:2]):
                origin = known[address] = direct
        if (origin, known) == (stored.origin, stored.routes):
            return local, direct
        async with self._session(server) as session, replication.locked(session) as fresh:
            wanted = fresh.storing(fresh.stored._replace(origin=origin, routes=known))
            await replication.change(session, fresh, wanted)
        replication.publish(replication.info.describing(wanted))
        return local.storing(wanted.stored), direct

    async def _try_member(
        self,
        server: Postmaster,
        local: LocalState,
        node: str,
        direct: ServerRoute | None,
        findings: Findings,
    ) -> None:
        def found(code: str, cause: str, remedy: str) -> None:
            findings[code, node] = ReadinessProblem(code, cause, remedy)

        replication = self._replication
        info, is_primary = replication.peers.get(node), node == replication.state.primary
        if node not in replication.state.peers or (info and not info.is_up):
            return  # its absence is reported elsewhere
        try:
            verified = await self._finder.find(server, local, node)
        except PG_ERRORS as error:
            if is_primary and await self._drop_outdated_password(server, local, node):
                return
            if info or is_primary:  # an older keeper does not publish whether its server runs
                found(*streaming.login_problem(local, node, str(error), is_primary=is_primary))
            return
        try:
            await self._use(server, local, node, verified, direct)
            await self._move_password(server, local)
        except PG_ERRORS as error:
            effect = streaming.NOT_COPIED if is_primary else f"the route to {node} is not stored"
            found("settings_not_stored", f"{effect}: {error}", "see the server log")
        if self._rejoin != "off" and (failure := await _try_rewind(server, local, verified.route)):
            found(REWIND, f"pg_rewind from {node} would fail: {failure[0]}", failure[1])

    async def _use(
        self,
        server: Postmaster,
        probed: LocalState,
        node: str,
        verified: VerifiedRoute,
        direct: ServerRoute | None,
    ) -> None:
        if self._wanted(probed, node, verified, direct) == probed:
            return
        async with self._session(server) as session, self._replication.locked(session) as local:
            # If the target has changed meanwhile, `direct` is out of date.
            if local.conninfo == probed.conninfo or node != self._replication.upstream(local):
                wanted = self._wanted(local, node, verified, direct)
                await self._replication.change(session, local, wanted)
                self._replication.publish(self._replication.info.describing(wanted))

    async def _move_password(self, server: Postmaster, probed: LocalState) -> None:
        """Move a primary's inline password, which a peer has just accepted, to the password file.

        A standby's moves with the next change of its target. Moving it now would restart the WAL
        receiver, which misses the last WAL if the primary shuts down at that moment.
        """
        _, passfile = conninfo.split_password(probed.conninfo, str(self._data))
        if passfile and not probed.is_standby:
            await self._store_conninfo(server, probed, probed.conninfo)

    async def _drop_outdated_password(
        self, server: Postmaster, probed: LocalState, primary: str
    ) -> bool:
        """Remove an inline password that `primary` rejects, if it accepts that of the file."""
        options, file = conninfo.read(probed.conninfo), self._data / conninfo.PASSFILE
        if not options.pop("password", "") or primary != self._replication.upstream(probed):
            return False
        wanted = conninfo.write(({"passfile": str(file)} if file.exists() else {}) | options)
        with contextlib.suppress(*PG_ERRORS):
            await self._finder.find(server, probed.after({"primary_conninfo": wanted}), primary)
            try:
                await self._finder.find(server, probed, primary)  # it may only have been down
            except PG_ERRORS:
                return await self._store_conninfo(server, probed, wanted)
        return False

    async def _store_conninfo(self, server: Postmaster, probed: LocalState, wanted: str) -> bool:
        """Set `primary_conninfo`; return False instead in a pause, or if it has changed."""
        async with self._session(server) as session, self._replication.locked(session) as local:
            # The file differs if the operator has made a change and not reloaded it yet.
            stored = (await stored_values(session)).get("primary_conninfo")
            is_current = local.conninfo == probed.conninfo and stored in (None, local.conninfo)
            if self._replication.state.is_paused or not is_current:
                return False
            await alter_system(session, {"primary_conninfo": wanted})
            return True

    def _wanted(
        self, local: LocalState, node: str, verified: VerifiedRoute, direct: ServerRoute | None
    ) -> LocalState:
        replication, route = self._replication, verified.route
        is_upstream = node == replication.upstream(local)
        info = replication.peers.get(node, MemberInfo())
        if is_upstream:
            names = verified.synchronous_names
            name = conninfo.application_name(local.settings, local.node, names)
            turned = synchronous.turned(names, info.application_name or node, name)
            local = local.storing(local.stored._replace(application_name=name))
            local = local.after({"synchronous_standby_names": turned})
        if replication.state.is_paused or node not in replication.servers:
            return local
        known = {**local.stored.routes, replication.servers[node]: route}
        local = local.storing(local.stored._replace(routes=known))
        if not is_upstream:
            return local
        target = conninfo.route_of(local.conninfo) if route == direct else route
        return streaming.pointed_at(local, target)

    def _report(self, findings: Mapping[tuple[str, str], ReadinessProblem]) -> None:
        self._failures = Counter({key: self._failures[key] + 1 for key in findings})
        state = self._replication.state
        keys = (key for key in sorted(findings) if self._failures[key] >= FAILURES_MIN)
        lasting, state.peer_problems = streaming.attribute_login_problems(
            [(key[1], findings[key]) for key in keys], state.peers
        )
        mild = [problem for problem in lasting if problem.code == REWIND and self._rejoin == "copy"]
        state.set_problems(SOURCE, [problem for problem in lasting if problem not in mild])
        advice = (f"{one.cause}. A rejoin would need a full copy: {one.remedy}" for one in mild[:1])
        state.set_advice(SOURCE, advice)


async def _try_rewind(
    server: Postmaster, local: LocalState, route: ServerRoute
) -> tuple[str, str] | None:
    """Return a cause and a remedy if `pg_rewind` could not read from the server at `route`."""
    login = RemoteLogin(conninfo.routed(local.conninfo, route), CONNECT_S)
    try:
        if await route_finder.query_peer(server, login, login.database, MAY_REWIND) == "t":
            return None
    except OSError as error:
        if streaming.is_overloaded(str(error)):
            return None
        remedy = f"let {login.user} log in to the database postgres (pg_hba.conf, password file)"
        return str(error), remedy
    remedy = f"grant EXECUTE on pg_ls_dir, pg_stat_file and pg_read_binary_file to {login.user}"
    return f"user {login.user} may not read files", remedy
