"""Reads the replication offset of Redis, and blocks its writes for a handover.

The server is reached with the socket and the password that its OCF agent uses.
"""

import asyncio
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.services import redis_log
from watchdog.resources.services.rules import durability
from watchdog.resources.services.rules.state import (
    Position,
    ReplicationSample,
)

PAUSE_MS: Final = 3_000
"""How long the writes stay blocked if this process does not renew the pause."""
REDIS_REPLY_SIZE_MAX: Final = 65_536
INFO: Final = "INFO replication\r\nINFO persistence\r\nINFO keyspace"
"""Any client can add lines to the section `errorstats`, and so push the keys out of a full INFO's
first `REDIS_REPLY_SIZE_MAX` bytes. Before version 7, one command returns only one section."""
PASSWORD: Final = re.compile(rb"^[ \t]*requirepass[ \t]+(.*?)[ \t]*$", re.MULTILINE)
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
        self._params = plan.params
        self._password = b""

    async def sample(self) -> ReplicationSample:
        info = await self._ask(INFO)
        offset, stream = OFFSET.search(info), STREAM.search(info)
        if not (offset and stream):
            raise OSError("Redis reports no replication offset")
        key = f"0-{stream[1]}"
        self.acknowledged = {ip: {key: int(count)} for ip, count in REPLICA.findall(info)}
        position = {key: int(offset[1])}
        is_down = "\nmaster_link_status:down\r" in info
        why = "its replication link is down" if is_down else ""
        received, read = position, READ_OFFSET.search(info)
        # Unless the link is blocked, the excess is a partial command, which may never be completed.
        has_excess = read and int(read[1]) > int(offset[1])
        if (
            read
            and has_excess
            and BLOCKED.search(await self._ask("CLIENT LIST TYPE master", may_fail=True))
        ):
            received, why = {key: int(read[1])}, "it is paused by CLIENT PAUSE"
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
        user = self._params.get("user", "redis")
        return await asyncio.to_thread(lambda: redis_log.trim(self._config(), user))

    async def settings(self) -> dict[str, str]:
        return {name: await self._setting(name) for name in durability.REDIS_SETTINGS}

    async def _setting(self, name: str) -> str:
        """Return the value of a setting; "" if CONFIG is renamed or forbidden."""
        try:
            found = SETTING.match(await self._ask(f"CONFIG GET {name}", may_fail=True))
        except OSError as error:
            if str(error).startswith("NOPERM"):
                return ""
            raise
        return found[1] if found else ""

    async def block_writes(self) -> None:
        """Block writes with CLIENT PAUSE. The pause expires unless renewed within `PAUSE_MS`.

        Redis before 6.2 rejects the command, which is tolerated. If a write then misses the
        replica, the comparison of positions after the demotion detects that.
        """
        await self._ask(f"CLIENT PAUSE {PAUSE_MS} WRITE", may_fail=True)

    async def reject_writes(self) -> None:
        """Make the server read-only, so that the blocked writes fail.

        This must happen before the OCF agent runs. The agent issues its own CLIENT PAUSE for all
        commands, and Redis would merge that pause with the one from `block_writes`.
        """
        await self._ask(f"SLAVEOF no-such-master {self._params.get('port', '6379')}")

    async def unblock_writes(self) -> None:
        await self._ask("CLIENT UNPAUSE", may_fail=True)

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
        reader, writer = await asyncio.open_connection(address, self._params.get("port", "6379"))
        try:
            with suppress(OSError):  # the server may have closed the connection already
                writer.write_eof()
            return (await reader.read(REDIS_REPLY_SIZE_MAX)).startswith(b"-DENIED")
        finally:
            writer.close()

    def close(self) -> None:
        self._password = b""

    async def _ask(self, command: str, *, may_fail: bool = False) -> str:
        reply = await self._send(command)
        if reply.startswith("-NOAUTH"):
            self._password = await asyncio.to_thread(self._read_password)
            reply = await self._send(command)
        if not reply.startswith(("+", "$", "*")) and not (may_fail and reply.startswith("-ERR")):
            raise OSError(reply[1:].partition("\r")[0] or "Redis has closed the connection")
        return reply

    async def _send(self, command: str) -> str:
        rundir, password = self._params.get("rundir", "/var/run/redis"), self._password
        path = f"{rundir}/{self._params.get('socket_name', 'redis.sock')}"
        login = (
            b"*2\r\n$4\r\nAUTH\r\n$%d\r\n%b\r\n" % (len(password), password) if password else b""
        )
        reader, writer = await asyncio.open_unix_connection(path)
        try:
            writer.write(login + command.encode() + b"\r\nQUIT\r\n")
            reply = b""
            while len(reply) < REDIS_REPLY_SIZE_MAX and (
                more := await reader.read(REDIS_REPLY_SIZE_MAX)
            ):
                reply += more
            return (reply.partition(b"\n")[2] if login else reply).decode(errors="replace")
        finally:
            writer.close()

    def _config(self) -> Path:
        default = "/etc/redis.conf" if Path("/etc/redis.conf").exists() else "/etc/redis/redis.conf"
        return Path(self._params.get("config", default))

    def _read_password(self) -> bytes:
        found: list[bytes] = PASSWORD.findall(self._config().read_bytes())
        return found[-1] if found else b""
