"""The client of the local Redis or Valkey: reads its position and health, and changes its role.

It uses the Unix socket with which either agent starts the server, so it needs no certificate.
"""

import asyncio
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.services import password_file, redis_config, redis_log
from watchdog.resources.services.redis_connection import READ_SIZE, RedisConnection
from watchdog.resources.services.rules import durability
from watchdog.resources.services.rules.health import Health, NotServingError
from watchdog.resources.services.rules.state import (
    Obstacle,
    Position,
    ReplicationSample,
)
from watchdog.resources.services.rules.tampering import Origin

PAUSE_MS: Final = 3_000
"""How long the writes stay blocked if this process does not renew the pause."""
NO_SOURCE: Final = "127.0.0.1", "0"
"""Only a replica is read-only, and it needs an address. Nothing can listen on port 0. A host name
would freeze the server whenever DNS does not answer."""
INFO: Final = "INFO replication\r\nINFO persistence\r\nINFO keyspace"
"""A full INFO has no size limit, because any client can add lines to the section `errorstats`.
Before version 7, one command returns only one section."""
PORT_SETTINGS: Final = ("port", "tls-port", "tls-replication")
SIGNS_OF_LIFE: Final = {
    "-BUSY ": Health.BUSY,
    "-LOADING ": Health.LOADING,
    "-ERR max number of clients": Health.TOO_MANY_CLIENTS,
}
FIELD: Final = re.compile(r"^(\w+):(.*)\r$", re.MULTILINE)
NUMBER: Final = re.compile(r"^(\w+):(\d{1,19})\r$", re.MULTILINE)
HAS_EXPIRING_KEYS: Final = re.compile(r"^db\d+:keys=\d+,expires=[1-9]", re.MULTILINE)
REPLICA: Final = re.compile(
    r"^slave\d+:ip=([^,]+),port=\d+,state=online,offset=(\d{1,19})", re.MULTILINE
)
OFFSET: Final = re.compile(r"^master_repl_offset:(\d{1,19})\r$", re.MULTILINE)
READ_OFFSET: Final = re.compile(r"^slave_read_repl_offset:(\d{1,19})\r$", re.MULTILINE)
HAS_KEYS: Final = re.compile(r"^(?:db\d+:keys=|loading:1)", re.MULTILINE)
REWRITING: Final = re.compile(r"^aof_rewrite_(?:in_progress|scheduled):1", re.MULTILINE)
BLOCKED: Final = re.compile(r" flags=\w*b")
PID: Final = re.compile(r"^process_id:(\d+)", re.MULTILINE)
SETTING: Final = re.compile(r"\*2\r\n.*\n.*\n.*\n(.*)\r\n")
STREAM: Final = re.compile(r"^master_replid:([0-9a-f]{16})", re.MULTILINE)


class RedisServer:
    """A client of the local Redis. All methods raise OSError; the caller limits their time."""

    def __init__(self, plan: ServicePlan) -> None:
        self.acknowledged: dict[str, Position] = {}
        """The position that each replica had acknowledged at the last sample, by address."""
        self.obstacle = Obstacle()
        """Why the replication link was down at the last sample."""
        self.origin = Origin()
        """As of the last sample."""
        self._params = plan.params
        self._plan = plan
        self._connection: RedisConnection | None = None
        self._lock = asyncio.Lock()
        self._rejected: int | None = None

    async def config(self) -> redis_config.Config:
        """The OCF agent ignores the includes, so none of them may prevent a login."""
        paths, plan = self._paths, self._plan
        return await asyncio.to_thread(
            redis_config.read, paths.config, paths.user, plan.unit, with_includes=plan.is_builtin
        )

    @property
    def _paths(self) -> redis_config.Installation:
        return redis_config.installation_of(self._plan)

    async def port(self) -> str:
        """Return the port to which replicas connect. It is the same on all nodes."""
        if "port" in self._params or not self._plan.is_builtin:
            return self._params.get("port", "6379")
        running = {name: await self._setting(name) for name in PORT_SETTINGS}
        return redis_config.replication_port(running if running["port"] else await self.config())

    async def health(self) -> Health:
        info = await self._ask(f"{INFO}\r\nINFO memory\r\nINFO clients\r\nINFO stats")
        numbers = {name: int(value) for name, value in NUMBER.findall(info)}
        if numbers.get("loading"):
            return Health.LOADING
        if await self._cannot_persist(info):
            return Health.CANNOT_PERSIST
        used = numbers.get("used_memory", 0) - numbers.get("mem_not_counted_for_evict", 0)
        if 0 < numbers.get("maxmemory", 0) < used and not _can_evict(info):
            return Health.OUT_OF_MEMORY
        if "\nrole:master" in info and "min_slaves_good_slaves" in numbers:
            needed = await self._setting("min-replicas-to-write")
            if numbers["min_slaves_good_slaves"] < (int(needed) if needed.isdecimal() else 1):
                return Health.AWAITS_REPLICA
        return Health.TOO_MANY_CLIENTS if self._is_full(numbers) else Health.SERVING

    def _is_full(self, numbers: dict[str, int]) -> bool:
        """A pool that reconnects is often just below the limit. Protected mode rejects, too."""
        earlier, self._rejected = self._rejected, numbers.get("rejected_connections", 0)
        has_rejected = earlier is not None and self._rejected > earlier
        clients = numbers.get("connected_clients", 0) + numbers.get("connected_slaves", 0)
        return 0 < numbers.get("maxclients", 0) <= (2 * clients if has_rejected else clients)

    async def _cannot_persist(self, info: str) -> bool:
        if "\naof_enabled:1" in info and "\naof_last_write_status:err" in info:
            return True
        if "\nrdb_last_bgsave_status:err" not in info:
            return False
        if stops := await self._setting("stop-writes-on-bgsave-error"):
            return stops == "yes" and bool(await self._setting("save"))
        return (await self._send("PING")).startswith("-MISCONF")  # before 7, only on a primary

    async def fields(self) -> dict[str, str]:
        """Return what INFO reports about replication and persistence."""
        return dict(FIELD.findall(await self._ask(INFO)))

    async def is_copying(self) -> bool:
        """Return True if this replica has reached its source. INFO omits the wait for a copy."""
        return not {"handshake", "sync", "connected"}.isdisjoint((await self._ask("ROLE")).split())

    async def replicate_from(self, host: str, port: str) -> None:
        """An ACL that was written for the OCF agent may permit only the command's old name."""
        await self._ask(f"{'REPLICAOF' if self._plan.is_builtin else 'SLAVEOF'} {host} {port}")

    async def accept_writes(self) -> None:
        await self._ask("REPLICAOF NO ONE")

    async def shut_down(self, option: str = "") -> None:
        """Return only if the server has refused to exit."""
        await self._ask(f"SHUTDOWN {option}", tolerated="-ERR Errors trying to SHUTDOWN")

    async def disconnect_clients(self) -> None:
        await self._ask("CLIENT KILL TYPE normal\r\nCLIENT KILL TYPE pubsub")

    async def sample(self) -> ReplicationSample:
        info = await self._ask(INFO)
        offset, stream = OFFSET.search(info), STREAM.search(info)
        if not (offset and stream):
            raise OSError("Redis reports no replication offset")
        key = f"0-{stream[1]}"
        self.acknowledged = {ip: {key: int(count)} for ip, count in REPLICA.findall(info)}
        position = {key: int(offset[1])}
        is_down = "\nmaster_link_status:down\r" in info
        self.obstacle = _why_down(info) if is_down else Obstacle()
        why = self.obstacle.text
        received, read = position, READ_OFFSET.search(info)
        # Unless the link is blocked, the excess is a partial command, which may never be completed.
        has_excess = read and int(read[1]) > int(offset[1])
        if (
            read
            and has_excess
            and BLOCKED.search(await self._ask("CLIENT LIST TYPE master", tolerated="-ERR"))
        ):
            received, why = {key: int(read[1])}, "it is paused by CLIENT PAUSE"
        self.origin = await self._origin(key, fields := dict(FIELD.findall(info)))
        if self._plan.is_builtin and is_writable_replica(fields):  # with OCF, it may be intended
            await self._leave_history()
            self.origin = self.origin._replace(is_writable=True)
        return ReplicationSample(
            received,
            position,
            is_known=True,
            why=why,
            is_receiving=not is_down,
            is_empty=not HAS_KEYS.search(info),
            is_volatile="\naof_enabled:0" in info,
            is_rewriting=bool(REWRITING.search(info)),
        )

    async def _leave_history(self) -> None:
        """Give a writable replica a new replication ID, so that it needs a full copy.

        Its own writes change neither its ID nor its offset, so it would pass for complete again,
        even after a restart from a snapshot. This cannot wait: the setting may soon be reverted.
        """
        await self._ask(f"REPLICAOF NO ONE\r\nREPLICAOF {' '.join(NO_SOURCE)}")

    async def _origin(self, stream: str, fields: dict[str, str]) -> Origin:
        host, is_linked = fields.get("master_host", ""), fields.get("master_link_status") == "up"
        origin = Origin(stream, fields.get("role") == "master", host, is_linked)
        if is_linked and origin != self.origin and (port := fields.get("master_port")):
            return origin._replace(has_other_port=port != await self.port())
        return origin

    async def has_position(self) -> bool:
        return True

    async def stamp_path(self) -> Path:
        """Several servers can share a directory, so the stamp is named after the snapshot."""
        if not (directory := await self._setting("dir")):
            if not (pid := PID.search(await self._ask("INFO server"))):
                raise OSError("Redis reports neither its directory nor its process ID")
            return Path(f"/proc/{pid[1]}/cwd/quorumdog-{self._params.get('port', '6379')}.stamp")
        return Path(directory, f"quorumdog-{Path(await self._setting('dbfilename')).name}.stamp")

    async def index_name(self) -> str:
        """Return the manifest or snapshot that a start loads, relative to the data directory."""
        if (await self.sample()).is_volatile:
            return await self._setting("dbfilename") or "dump.rdb"
        directory = await self._setting("appenddirname") or "appendonlydir"
        return f"{directory}/{await self._setting('appendfilename') or 'appendonly.aof'}.manifest"

    async def trim_log(self) -> int:
        """Prepare a start after a power failure. Return the number of zero bytes removed."""
        config = self._paths.config
        return await asyncio.to_thread(redis_log.trim, config, self._paths.user, self._plan.unit)

    async def settings(self) -> dict[str, str]:
        return {name: await self._setting(name) for name in durability.REDIS_SETTINGS}

    async def _setting(self, name: str) -> str:
        """Return the value of a setting; "" if CONFIG is renamed or forbidden."""
        found = SETTING.match(await self._ask(f"CONFIG GET {name}", tolerated=("-ERR", "-NOPERM")))
        return found[1] if found else ""

    async def block_writes(self) -> None:
        """Block writes with CLIENT PAUSE. The pause expires unless renewed within `PAUSE_MS`.

        Redis before 6.2 rejects the command, which is tolerated. If a write then misses the
        replica, the comparison of positions after the demotion detects that.
        """
        await self._ask(f"CLIENT PAUSE {PAUSE_MS} WRITE", tolerated="-ERR")

    async def reject_writes(self) -> None:
        """Make the server read-only, so that the blocked writes fail.

        This must happen before the OCF agent runs. The agent issues its own CLIENT PAUSE for all
        commands, and Redis would merge that pause with the one from `block_writes`.
        """
        if self._plan.is_builtin and await self._setting(durability.READ_ONLY) == "no":
            await self._ask(f"CONFIG SET {durability.READ_ONLY} yes", tolerated=("-ERR", "-NOPERM"))
        await self.replicate_from(*NO_SOURCE)

    async def unblock_writes(self) -> None:
        await self._ask("CLIENT UNPAUSE", tolerated="-ERR")

    async def resume_replication(self) -> None:
        """Cancel any CLIENT PAUSE on this replica, so that it applies what it has received.

        The OCF agent also pauses all clients briefly. If a longer pause were still active, Redis
        would block all clients until the longer pause ends.
        """
        with suppress(OSError):  # an ACL may forbid it; the backlog is then awaited
            await self.unblock_writes()

    async def denies_clients_at(self, address: str) -> bool:
        """Return whether protected mode turns away a client that connects to `address`.

        The conditions for that differ between versions, so the setting alone proves nothing.
        """
        if "\r\nyes\r\n" not in await self._send("CONFIG GET protected-mode"):
            return False
        reader, writer = await asyncio.open_connection(address, await self.port())
        try:
            with suppress(OSError):  # the server may have closed the connection already
                writer.write_eof()
            return (await reader.read(READ_SIZE)).startswith(b"-DENIED")
        finally:
            writer.close()

    def close(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None

    async def _ask(self, command: str, tolerated: str | tuple[str, ...] = ()) -> str:
        """Send one command per line. Raise an error reply, unless it starts with `tolerated`."""
        _check_serving(reply := await self._send(command))
        if not reply.startswith("-") or reply.startswith(tolerated):
            return reply
        if reply.startswith("-ERR unknown command"):
            name = command.partition(" ")[0]
            raise PermissionError(f"Redis has no command {name}; remove its `rename-command`")
        error = PermissionError if reply.startswith("-NOPERM") else OSError
        raise error(reply[1:].partition("\r")[0])

    async def _send(self, command: str) -> str:
        commands = [line.split() for line in command.encode().splitlines()]
        async with self._lock:
            if self._connection:
                # After a restart or CLIENT KILL. Each of our commands can be repeated safely.
                with suppress(ConnectionError):
                    return await self._request(self._connection, commands)
            return await self._request(await self._connect(), commands)

    async def _request(self, connection: RedisConnection, commands: list[list[bytes]]) -> str:
        self._connection = None  # `close` must not take the socket from a waiting reader
        try:
            if (reply := await connection.request(*commands)).startswith("-NOAUTH"):
                await self._log_in(connection)
                reply = await connection.request(*commands)
        except OSError:
            connection.close()
            raise
        except asyncio.CancelledError:
            self._connection = connection
            raise
        self._connection = connection
        return reply

    async def _connect(self) -> RedisConnection:
        try:
            connection = RedisConnection(self._paths.socket)
        except NotServingError:
            if not (path := await self._configured_socket()):
                raise
            connection = RedisConnection(path)
        try:
            if "acl_user" in self._params:  # the default user may need no password
                await self._log_in(connection)
        except (OSError, asyncio.CancelledError):
            connection.close()
            raise
        return connection

    async def _configured_socket(self) -> str:
        """Redis has only one Unix socket, so the built-in agent shares that of the applications."""
        with suppress(OSError):  # a start reports that
            if self._plan.is_builtin and (config := await self.config()).get("unixsocket"):
                return str(Path(config.get("dir", ""), config["unixsocket"]))
        return ""

    async def _password(self) -> bytes:
        try:
            if path := self._params.get("password_file"):
                return await asyncio.to_thread(password_file.first_line, "password_file", path)
            return os.fsencode((await self.config()).get("requirepass", ""))
        except OSError as error:
            raise PermissionError(f"cannot log in to Redis: {error}") from None

    async def _log_in(self, connection: RedisConnection) -> None:
        user = self._params.get("acl_user", "")
        login = [b"AUTH", *user.encode().split(), await self._password()]
        _check_serving(reply := await connection.request(login))
        if reply.startswith("-"):  # it may quote the password
            has_params = user or self._params.get("password_file")
            source = "`acl_user` and `password_file`" if has_params else "`requirepass`"
            raise PermissionError(
                f"Redis refuses the login of user {user or 'default'}; check {source}"
            )


def is_writable_replica(fields: dict[str, str]) -> bool:
    return fields.get("slave_read_only") == "0"


def _why_down(info: str) -> Obstacle:
    """Redis reports a refused login only in its log. INFO shows it like an unreachable primary."""
    is_expected = f"\nmaster_port:{NO_SOURCE[1]}\r" in info or "\nmaster_sync_in_progress:1" in info
    hint = "if the primary runs, check `masterauth`, `bind` and the firewall"
    return Obstacle("its replication link is down", "" if is_expected else hint)


def _check_serving(reply: str) -> None:
    for start, health in SIGNS_OF_LIFE.items():
        if reply.startswith(start):
            raise NotServingError(health, reply[1:].partition("\r")[0])


def _can_evict(info: str) -> bool:
    if "\nmaxmemory_policy:volatile" in info:
        return bool(HAS_EXPIRING_KEYS.search(info))
    return "\nmaxmemory_policy:noeviction" not in info
