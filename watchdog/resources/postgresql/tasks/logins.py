"""Regularly tests the logins to the other servers that a failover or `pg_rewind` would need.

`RouteFinder` searches for a *route* to each member: a host name, address and port at which a
replication login works. Candidates come from DNS, the password file and the servers' certificates.
Each is tried with `psql`, which supports every authentication method that a standby can use.

`LoginProbe` stores each working route, so that following a new primary needs neither DNS nor a test
login. It also copies the primary's `synchronous_standby_names`, which a standby needs when it is
promoted. It takes the list that the primary's keeper publishes, because the running value is empty
during a fallback, and names the standby while a pair holds its commits. Only if the keeper
publishes no list, as in version 0.2.0, the login supplies the running value.
"""

import asyncio
import contextlib
import ipaddress
import os
import pwd
import re
import socket
import sys
from collections import Counter
from collections.abc import AsyncIterator, Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.conditions import postgresql as conditions
from watchdog.conditions import postgresql_advice
from watchdog.conditions import postgresql_replication as of_replication
from watchdog.conditions.model import Report
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.guardian.network.addresses import AddressSocket
from watchdog.resources.postgresql import login_errors, login_states, postmaster
from watchdog.resources.postgresql.monitor import in_thread
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.remote_login import MAY_REWIND, RemoteLogin
from watchdog.resources.postgresql.replication import Replication
from watchdog.resources.postgresql.rules import conninfo, login_failure, streaming, synchronous
from watchdog.resources.postgresql.rules.cloning import WILDCARDS
from watchdog.resources.postgresql.rules.conninfo import ServerRoute
from watchdog.resources.postgresql.rules.login_failure import LoginCause, LoginFailure
from watchdog.resources.postgresql.rules.streaming import LocalReplication, MemberInfo
from watchdog.resources.postgresql.rules.task_events import PeersProbed
from watchdog.resources.postgresql.session import PG_ERRORS, PgSession, alter_system, stored_values
from watchdog.resources.postgresql.tasks.resting import rest
from watchdog.system import bounded, libc, procfs
from watchdog.system.child_process import ChildProcess, popen

# --- addresses and host names. These functions block, so call them in a thread.

PUBLISHED_MAX: Final = 16
LOOKUPS_MAX: Final = 32


def resolve(host: str) -> list[str]:
    """Return the addresses of a host, in the order in which libpq tries them."""
    if not conninfo.is_host_name(host) and not conninfo.is_address(host):
        return []
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, ValueError):
        return []
    return [str(entry[4][0]) for entry in found]


def names_for(address: str, known: Iterable[str], passfile: Path) -> dict[str, list[str]]:
    """Return candidate host names for `address`, each with the addresses that it resolves to.

    They come from `known`, reverse DNS and `passfile`. A name that is only in `passfile` must
    resolve to `address`; otherwise the password of another server would be sent.
    """
    names, listed = list(known), []
    with contextlib.suppress(OSError):
        name, aliases, _ = socket.gethostbyaddr(address)
        names += [name, *aliases]
    with contextlib.suppress(OSError, ValueError):
        lines = bounded.read_text(passfile, "utf-8").splitlines()
        listed = [line.split(":")[0] for line in lines if line.count(":") >= 4 and line[0] != "#"]
    usable = [name for name in listed + names if conninfo.is_host_name(name) and "*" not in name]
    found = {name: resolve(name) for name in list(dict.fromkeys(usable))[-LOOKUPS_MAX:]}
    return {name: at for name, at in found.items() if name in names or address in at}


def own_addresses(listen_addresses: str, address: str, vips: Collection[str]) -> tuple[str, ...]:
    """Return the addresses on which the server listens, except `address`, localhost and `vips`.

    Raises OSError.
    """
    hosts = [host.strip(' "') for host in listen_addresses.split(",")]
    if any(host in WILDCARDS for host in hosts):
        found = _other_networks(address)
    else:
        found = [one for host in hosts for one in resolve(host)]
    excluded = address, "127.0.0.1", "::1", *vips
    return tuple(one for one in found if one not in excluded)[:PUBLISHED_MAX]


def _other_networks(address: str) -> list[str]:
    """Return this machine's addresses that are outside the subnet of its node address `address`.

    Other addresses in that subnet are left out because they may be VIPs that move between machines.
    """
    with contextlib.closing(AddressSocket()) as kernel:
        held = [ipaddress.ip_interface((one.packed, one.prefix)) for one in kernel.addresses()]
    own = [one.network for one in held if str(one.ip) == address]
    return [
        str(one.ip)
        for one in held
        if not (one.is_link_local or one.is_loopback or any(one.ip in network for network in own))
    ]


def own_names(certificate: Path) -> tuple[str, ...]:
    """Return the host names in the server's certificate, and the machine's host name."""
    names: list[str] = []
    with contextlib.suppress(OSError, ValueError):
        contents = bounded.read_bytes(certificate)
        from cryptography import x509  # noqa: PLC0415 megabytes that only TLS users need

        found = x509.load_pem_x509_certificate(contents)
        with contextlib.suppress(x509.ExtensionNotFound, x509.DuplicateExtension):
            alternative = found.extensions.get_extension_for_class(x509.SubjectAlternativeName)
            names = alternative.value.get_values_for_type(x509.DNSName)
        common = found.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        names = names or [str(name.value) for name in common]
    machine = socket.gethostname()
    names = [name.replace("*", machine.split(".")[0]) for name in names[: PUBLISHED_MAX - 1]]
    return tuple(dict.fromkeys([*names, machine]))


# --- queries on another member

PATH: Final = "/usr/local/bin:/usr/bin:/bin"
OUTPUT_MAX: Final = 300
RESULT_MAX: Final = 1 << 20
LIMIT_S: Final = 10.0
NO_CONNECTION: Final = 2
"""The exit status of `psql` after a failed login."""
_preamble: Final = re.compile(r"psql: error: |connection to server at .*? failed: ")


class LoginError(OSError):
    """A failed login, with what is needed to repeat it."""

    def __init__(self, text: str, login: RemoteLogin, target: str) -> None:
        super().__init__(text)
        # Not `login` itself: its file of secrets would last until the garbage collector runs.
        self.options, self.target = login.options, target


async def query_peer(server: Postmaster, login: RemoteLogin, target: str, statement: str) -> str:
    """Run `statement` on another node with `psql`, and return its output.

    `target` is a connection string of `login`. `server` is the local postmaster, whose `psql` and
    credentials are used. Raises OSError.
    """
    argv = [str(_psql_of(server)), "-XAtqw", "-c", statement, "-d", target]
    code, output, error = await _run_client(server, login, argv)
    if code:
        raise LoginError(error, login, target) if code == NO_CONNECTION else OSError(error)
    return output


async def diagnose(server: Postmaster, error: Exception) -> LoginFailure:
    """Repeat a failed login to learn its SQLSTATEs, unless its cause is already known."""
    if isinstance(error, socket.gaierror):
        return LoginFailure(LoginCause.NO_ROUTE, str(error))
    if not isinstance(error, LoginError):
        return login_errors.classify(str(error), {})
    failure = login_errors.classify(str(error), None)
    if not failure.may_be_transient:
        return failure
    return login_errors.classify(str(error), await _sqlstates(server, error))


async def _sqlstates(server: Postmaster, error: LoginError) -> dict[str, str] | None:
    """Return None if the failure could not be reproduced, as when libpq cannot be loaded."""
    try:
        programs = str(_psql_of(server).parent)
        # `sys.executable` may lead through a directory that the keeper's user cannot enter.
        python = procfs.exe(os.getpid()) or sys.executable
        argv = [python, "-I", "-S", login_states.__file__, programs, error.target]
        code, output, _ = await _run_client(server, RemoteLogin(error.options), argv)
    except OSError:
        return None
    return None if code else dict(line.partition(" ")[::2] for line in output.splitlines())


async def _run_client(
    server: Postmaster, login: RemoteLogin, argv: list[str]
) -> tuple[int, str, str]:
    """Return the exit status, output and error message of a program that uses libpq."""
    environment = {"PATH": PATH, "LC_ALL": "C", **_libpq_environment(server), **login.environment}
    cwd = f"/proc/{server.pid}/cwd"  # paths in primary_conninfo may be relative
    with os.fdopen(libc.memfd_create("stderr"), "rb") as errors:
        start = partial(popen, argv, env=environment, cwd=cwd, stderr=errors)
        child = ChildProcess(start, RESULT_MAX)
        try:
            async with asyncio.timeout(LIMIT_S):
                code = await child.wait()
        except TimeoutError:
            raise TimeoutError(f"no answer within {LIMIT_S:g} s") from None
        finally:
            child.release()
        text = " ".join(os.pread(errors.fileno(), RESULT_MAX, 0).decode(errors="replace").split())
    return code, child.output().strip(), _preamble.sub("", text)[:OUTPUT_MAX]


def _libpq_environment(server: Postmaster) -> dict[str, str]:
    """Return the variables with which the server's own WAL receiver finds its credentials."""
    try:
        entries = os.fsdecode(Path(f"/proc/{server.pid}/environ").read_bytes()).split("\0")
    except OSError:
        return {}
    prefixes = "HOME=", "PGPASS", "PGSSL", "PGSERVICEFILE=", "PGSYSCONFDIR=", "PGUSER=", "KRB5"
    return dict(entry.partition("=")[::2] for entry in entries if entry.startswith(prefixes))


def _psql_of(server: Postmaster) -> Path:
    return Path(f"/proc/{server.pid}/exe").readlink().with_name("psql")


# --- the search

CONNECT_S: Final = 3
NAMES: Final = "SHOW synchronous_standby_names"


class VerifiedRoute(NamedTuple):
    route: ServerRoute
    synchronous_names: str


class RouteFinder:
    """Finds working replication connections to peers. `hosts` maps nodes to configured hosts."""

    def __init__(self, replication: Replication, hosts: Mapping[str, str]) -> None:
        self._replication = replication
        self._hosts = hosts
        self._channel = replication.channel
        # A DNS outage must not occupy the threads that a failover needs.
        self._threads = ThreadPoolExecutor(2)

    async def _resolve(self, host: str) -> list[str]:
        return await asyncio.wrap_future(self._threads.submit(resolve, host))

    async def announce(self, data: Path, local: LocalReplication) -> None:
        """Publish the addresses and names of the local server."""
        replication, settings = self._replication, local.settings
        address = replication.servers.get(local.node, "")

        def look_up() -> tuple[tuple[str, ...], tuple[str, ...]]:
            addresses = own_addresses(
                settings["listen_addresses"], address, self._channel.view.vips
            )
            return addresses, own_names(data / settings["ssl_cert_file"])

        addresses, names = await asyncio.wrap_future(self._threads.submit(look_up))
        info = replication.info._replace(addresses=addresses, names=names)
        replication.publish(info.describing(local))

    async def direct_route(self, local: LocalReplication, node: str) -> ServerRoute | None:
        """Return the resolved target of `primary_conninfo` if it points only to `node`."""
        present = conninfo.route_of(local.conninfo)
        addresses = await self._resolve(present.hostaddr or present.host)
        servers, info = self._replication.servers, self._replication.peers.get(node, MemberInfo())
        own = {servers.get(node), *info.addresses, *await self._resolve(self._hosts.get(node, ""))}
        if {*addresses} & ({*servers.values()} - own | {*self._channel.view.vips}):
            return None
        return next((present._replace(hostaddr=one) for one in addresses if one in own), None)

    async def origin(self, local: LocalReplication) -> ServerRoute:
        """Return the target of the `primary_conninfo` that the operator wrote here or on a peer."""
        origin = local.stored.with_origin(local.conninfo).origin
        if not local.is_standby and not local.stored.origin.host:
            peers = (ServerRoute(*info.origin[:3]) for info in self._replication.peers.values())
            origin = next((route for route in peers if route.host), ServerRoute())
        addresses = await self._resolve((origin.hostaddr or origin.host).split(",")[0])
        return origin._replace(hostaddr=next(iter(addresses), ""))

    async def find(self, server: Postmaster, local: LocalReplication, node: str) -> VerifiedRoute:
        """Find a route for a replication login to `node`. If all fail, raise the first OSError."""
        address = self._replication.servers.get(node, "")
        info = self._replication.peers.get(node, MemberInfo())
        stored = local.stored.routes.get(address, ServerRoute())
        port = info.port or stored.port or local.settings["port"]
        failures: list[OSError] = []

        async def log_in(route: ServerRoute) -> VerifiedRoute | None:
            login = RemoteLogin(conninfo.routed(local.conninfo, route), CONNECT_S)
            try:
                names = await query_peer(server, login, login.replication, NAMES)
            except OSError as error:
                text, is_login = f"{route.host}: {error}", isinstance(error, LoginError)
                failures.append(
                    LoginError(text, login, login.replication) if is_login else OSError(text)
                )
                return None
            return VerifiedRoute(route, names)

        for hostaddr in await self._addresses(local, node, info, stored):
            known = self._hosts.get(node) or (stored.host if stored.hostaddr == hostaddr else "")
            origins = local.stored.origin.host.split(",")
            if not known and not any(map(conninfo.is_host_name, origins)):
                known = hostaddr
            if known and (found := await log_in(ServerRoute(known, hostaddr, port))):
                return found
            if known and not streaming.depends_on_host(str(failures[-1])):
                continue
            for host in await self._host_names(local, node, info, hostaddr):
                if host != known and (found := await log_in(ServerRoute(host, hostaddr, port))):
                    return found
                if not streaming.depends_on_host(str(failures[-1])):
                    break
        raise failures[0] if failures else socket.gaierror("its host does not resolve, or is a VIP")

    async def _addresses(
        self, local: LocalReplication, node: str, info: MemberInfo, stored: ServerRoute
    ) -> list[str]:
        servers = self._replication.servers
        if node in self._hosts:
            found = await self._resolve(self._hosts[node])
            if not found and stored.host == self._hosts[node]:
                return [stored.hostaddr]
            return [address for address in found if address not in self._channel.view.vips]
        if node not in servers:
            return []
        if not info.is_up and stored.hostaddr:
            return [stored.hostaddr]
        network = local.stored.origin.hostaddr
        if network in (*servers.values(), *self._channel.view.vips):
            network = ""
        # Skip addresses that this machine has too, such as Docker's 172.17.0.1.
        others = [one for one in info.addresses if one not in self._replication.info.addresses]
        return streaming.addresses_to_try(servers[node], others, network, stored.hostaddr)

    async def _host_names(
        self, local: LocalReplication, node: str, info: MemberInfo, address: str
    ) -> list[str]:
        if conninfo.is_host_name(self._hosts.get(node, "")):
            return []
        origin = local.stored.origin.host
        default = Path(pwd.getpwuid(os.geteuid()).pw_dir, ".pgpass")
        passfile = Path(conninfo.read(local.conninfo).get("passfile") or default)
        known = [*origin.split(","), *info.names, node]
        lookup = self._threads.submit(names_for, address, known, passfile)
        names = await asyncio.wrap_future(lookup)
        hosts = streaming.hosts_to_try(address, origin, names)
        # A password file or a certificate may have only the address of the VIP.
        return [*hosts, origin] if origin in self._channel.view.vips else hosts


POLL_S: Final = 0.25
INTERVAL_S: Final = 10.0
REST_S: Final = 120.0
RETRY_S: Final = 2.0
FAILURES_MIN: Final = 3
"""A failure is reported when this many probes in a row have seen it."""
LOCAL_S: Final = 10.0
SOURCE: Final = "logins"
REWIND: Final = PostgresqlCode.REWIND_LOGIN_FAILED

Findings = dict[tuple[str, str], Report]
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
        self._findings: Mapping[tuple[str, str], Report] = {}
        self._turn = asyncio.Lock()

    async def run(self) -> None:
        """Probe at intervals, and soon after a change in the cluster, until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            seen, pause_s = self._inputs(), RETRY_S
            with contextlib.suppress(*PG_ERRORS):  # other tasks report an unreachable local server
                async with self._turn:
                    is_conclusive = await self.probe()
                if is_conclusive and all(
                    count >= FAILURES_MIN for count in self._failures.values()
                ):
                    pause_s = INTERVAL_S
            due = loop.time() + pause_s
            if pause_s == INTERVAL_S:
                await rest(self._replication.channel, REST_S)
            while True:
                is_unconfirmed = pause_s == RETRY_S and self._failures
                await asyncio.sleep(RETRY_S if is_unconfirmed else POLL_S)
                if loop.time() >= due or self._inputs() != seen:
                    break

    async def retest(self, limit_s: float) -> tuple[list[Report], bool]:
        """Probe now. A failure counts unless a second attempt succeeds within the limit."""
        channel, is_conclusive = self._replication.channel, False
        with contextlib.suppress(*PG_ERRORS):
            async with asyncio.timeout(limit_s), self._turn:
                is_conclusive = await self.probe()
                if self._failures:
                    await asyncio.sleep(RETRY_S)
                    is_conclusive = await self.probe()
        if is_conclusive:
            self._report(self._findings, weight=FAILURES_MIN)
        return [
            *channel.findings.problems_of(SOURCE),
            *channel.findings.peer_problems.values(),
        ], is_conclusive

    def _inputs(self) -> object:
        replication = self._replication
        infos = replication.info, *replication.peers.values()
        members = [(i.is_up, i.addresses, i.origin, i.options, i.application_name) for i in infos]
        view = replication.channel.view
        return view.primary, view.primary_list, replication.info.is_streaming, members

    @contextlib.asynccontextmanager
    async def _session(self, server: Postmaster) -> AsyncIterator[PgSession]:
        sessions = self._replication.sessions
        async with asyncio.timeout(LOCAL_S), sessions.borrow(server, self._user) as session:
            yield session

    async def probe(self) -> bool:
        """Report the failed logins. Return False if the probe must be repeated instead."""
        replication, channel = self._replication, self._replication.channel
        server = await in_thread(postmaster.find, self._data)
        if server is None or server.is_stopping:
            self._report({})
            return True
        async with self._session(server) as session:
            local = await replication.read(session)
        await self._finder.announce(self._data, local)
        primary = channel.view.primary
        if primary is None:
            self._report({})
            return True
        local, direct = await self._adopt_connection(server, local)
        findings: Findings = {}
        members = [node for node in replication.servers if node != local.node]
        tries = (self._try_member(server, local, node, direct, findings) for node in members)
        changed_ns = await in_thread(_password_changed_ns, self._data)
        await asyncio.gather(*tries)
        if channel.view.primary != primary or channel.view.is_paused:
            self._report({})
        elif findings and changed_ns != await in_thread(_password_changed_ns, self._data):
            # The logins may have used the old password. The next probe continues the count.
            channel.set_problems(SOURCE, ())
            return False
        else:
            self._report(findings)
        return True

    async def _adopt_connection(
        self, server: Postmaster, local: LocalReplication
    ) -> tuple[LocalReplication, ServerRoute | None]:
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
        local: LocalReplication,
        node: str,
        direct: ServerRoute | None,
        findings: Findings,
    ) -> None:
        def found(problem: Report) -> None:
            findings[problem.code, node] = problem

        replication = self._replication
        info, is_primary = replication.peers.get(node), node == replication.channel.view.primary
        if node not in replication.channel.view.peers or (info and not info.is_up):
            return  # its absence is reported elsewhere
        try:
            verified = await self._finder.find(server, local, node)
        except PG_ERRORS as error:
            if is_primary and await self._drop_outdated_password(server, local, node):
                return
            if info or is_primary:  # an older keeper does not publish whether its server runs
                why = await diagnose(server, error)
                found(login_failure.replication_problem(local, node, why, is_primary=is_primary))
            return
        try:
            await self._use(server, local, node, verified, direct)
            await self._move_password(server, local)
        except PG_ERRORS as error:
            lost = (
                conditions.STANDBY_NAMES_NOT_STORED if is_primary else conditions.ROUTE_NOT_STORED
            )
            found(lost.report(peer=node, error=str(error)))
        if replication.channel.view.is_steady and not self._failures:
            return  # the peer's revision covers all else that the login of pg_rewind needs
        if self._rejoin != "off" and (
            failure := await _try_rewind(server, local, node, verified.route)
        ):
            found(failure)

    async def _use(
        self,
        server: Postmaster,
        probed: LocalReplication,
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

    async def _move_password(self, server: Postmaster, probed: LocalReplication) -> None:
        """On a primary, move the password from `primary_conninfo` to the password file.

        On a standby, this is left to the next change of its upstream. Doing it now would restart
        the WAL receiver, which would miss the last WAL if the primary shut down at that moment.
        """
        _, passfile = conninfo.split_password(probed.conninfo, str(self._data))
        if passfile and not probed.is_standby:
            await self._store_conninfo(server, probed, probed.conninfo)

    async def _drop_outdated_password(
        self, server: Postmaster, probed: LocalReplication, primary: str
    ) -> bool:
        """Remove an outdated password from `primary_conninfo`; return True if it was removed.

        It counts as outdated if the login to `primary` fails with it, but works with the password
        file.
        """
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

    async def _store_conninfo(
        self, server: Postmaster, probed: LocalReplication, wanted: str
    ) -> bool:
        """Set `primary_conninfo` to `wanted`, and return True.

        Do nothing and return False if the cluster is paused, or the setting has changed since
        `probed` was read.
        """
        async with self._session(server) as session, self._replication.locked(session) as local:
            # The file differs if the operator has made a change and not reloaded it yet.
            stored = (await stored_values(session)).get("primary_conninfo")
            is_current = local.conninfo == probed.conninfo and stored in (None, local.conninfo)
            if self._replication.channel.view.is_paused or not is_current:
                return False
            await alter_system(session, {"primary_conninfo": wanted})
            return True

    def _wanted(
        self,
        local: LocalReplication,
        node: str,
        verified: VerifiedRoute,
        direct: ServerRoute | None,
    ) -> LocalReplication:
        replication, route = self._replication, verified.route
        is_upstream = node == replication.upstream(local)
        info = replication.peers.get(node, MemberInfo())
        if is_upstream:
            configured = replication.channel.view.primary_list
            names = verified.synchronous_names if configured is None else configured
            name = conninfo.application_name(local.settings, local.node, names)
            turned = synchronous.turned(names, info.application_name or node, name)
            local = local.storing(local.stored._replace(application_name=name))
            local = local.after({"synchronous_standby_names": turned})
        if replication.channel.view.is_paused or node not in replication.servers:
            return local
        known = {**local.stored.routes, replication.servers[node]: route}
        local = local.storing(local.stored._replace(routes=known))
        if not is_upstream:
            return local
        target = conninfo.route_of(local.conninfo) if route == direct else route
        return streaming.pointed_at(local, target)

    def _report(self, findings: Mapping[tuple[str, str], Report], weight: int = 1) -> None:
        self._findings = findings
        self._failures = Counter({key: self._failures[key] + weight for key in findings})
        channel = self._replication.channel
        keys = (key for key in sorted(findings) if self._failures[key] >= FAILURES_MIN)
        lasting, of_peers = streaming.attribute_login_problems(
            [(key[1], findings[key]) for key in keys], channel.view.peers
        )
        channel.send(PeersProbed(of_peers))
        mild = [problem for problem in lasting if problem.code == REWIND and self._rejoin == "copy"]
        channel.set_problems(SOURCE, [problem for problem in lasting if problem not in mild])
        advice = (
            postgresql_advice.REJOIN_NEEDS_COPY.report(problem=one.cause, advice=one.remedy)
            for one in mild[:1]
        )
        channel.set_advice(SOURCE, advice)


def _password_changed_ns(data: Path) -> int:
    """Return when the password file was last written; 0 if there is none."""
    try:
        return (data / conninfo.PASSFILE).stat().st_mtime_ns
    except FileNotFoundError:
        return 0


async def _try_rewind(
    server: Postmaster, local: LocalReplication, node: str, route: ServerRoute
) -> Report | None:
    """Return a problem if `pg_rewind` could not read from the server at `route`."""
    login = RemoteLogin(conninfo.routed(local.conninfo, route), CONNECT_S)
    try:
        if await query_peer(server, login, login.database, MAY_REWIND) == "t":
            return None
    except OSError as error:
        return login_failure.rewind_problem(node, login.user, await diagnose(server, error))
    return of_replication.REWIND_NOT_GRANTED.report(peer=node, user=login.user)
