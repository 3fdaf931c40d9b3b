"""The built-in agent for Redis and Valkey.

Every server starts as a replica without a source. The command line overrides the configuration, in
which CONFIG REWRITE may have stored any role. Such a replica neither accepts writes nor gives its
data to another. It keeps its replication ID and offset, so a demoted primary needs no full copy.
"""

import asyncio
from contextlib import suppress
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import CloneEvent
from watchdog.resources.agents.driver import Launch, Role
from watchdog.resources.services import password_file, redis_config
from watchdog.resources.services.redis import NO_SOURCE, RedisServer, is_writable_replica
from watchdog.resources.services.rules.health import Health, NotServingError
from watchdog.timing import clock

NEEDED_COMMANDS: Final = ("CLIENT", "INFO", "REPLICAOF", "ROLE")
CONNECT_MS: Final = 3_000
"""How long a replica may fail to reach its primary. It tries once a second."""
POLL_MIN_S: Final = 0.005
POLL_MAX_S: Final = 0.25


class RedisDriver:
    """Implements `Driver`, whose caller limits the time of each loop."""

    def __init__(self, plan: ServicePlan, server: RedisServer) -> None:
        self._plan, self._server = plan, server

    def launch(self) -> Launch:
        paths = redis_config.installation_of(self._plan)
        config = redis_config.read(paths.config, paths.user, self._plan.unit)
        if why := _objection(config):
            raise OSError(f"{paths.config} {why}")
        if file := self._plan.params.get("password_file"):
            password_file.first_line("password_file", file)
        options = ["--replicaof", *NO_SOURCE, "--replica-read-only", "yes"]
        if not config.get("unixsocket"):
            options += "--unixsocket", paths.socket, "--unixsocketperm", "700"
        command = paths.program, str(paths.config), "--daemonize", "no", "--supervised", "no"
        return Launch(tuple(options), command, paths.user, (paths.rundir,))

    async def role(self) -> Role:
        fields = await self._server.fields()
        if fields.get("loading") == "1" and _source_in(fields) == NO_SOURCE:
            raise NotServingError(Health.LOADING, "Redis is loading its data")
        if "role" not in fields:
            raise OSError("Redis reports no role")
        _check_read_only(fields)
        return "promoted" if fields["role"] == "master" else "running"

    async def promote(self) -> None:
        await self._server.accept_writes()

    async def demote(self) -> None:
        """Also disconnect the clients, while the VIP is still here to tell them."""
        await self._server.reject_writes()
        with suppress(PermissionError):
            await self._server.disconnect_clients()
        _check_read_only(await self._server.fields())

    async def follow(self, address: str) -> None:
        """Return once the link is up, which may need a full copy."""
        server = self._server
        source = address, await server.port()
        if _source_in(await server.fields()) != source:
            await server.replicate_from(*source)
        reached_ms, pause_s = clock.now_ms(), POLL_MIN_S
        while (await server.fields()).get("master_link_status") != "up":
            if await server.is_copying():
                reached_ms = clock.now_ms()
            elif clock.now_ms() - reached_ms >= CONNECT_MS:
                raise OSError(
                    f"cannot replicate from {address} port {source[1]}; see the log of Redis, "
                    "and check `bind`, `masterauth` and the firewall"
                )
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, POLL_MAX_S)

    async def notify(self, event: CloneEvent, *, is_local: bool) -> None:
        """Leave a former primary, which could return with older data."""
        if event[:2] == ("post", "demote") and not is_local and await self.role() == "running":
            await self._server.replicate_from(*NO_SOURCE)

    async def prepare_stop(self) -> None:
        """Redis ignores SIGTERM while it writes its first log, and if it cannot save a snapshot."""
        while True:  # until the server exits, which raises OSError
            await self._server.shut_down()
            if (await self._server.fields()).get("aof_enabled") == "1":
                await self._server.shut_down("NOSAVE")  # a start would not load the snapshot
            await asyncio.sleep(POLL_MAX_S)

    def close(self) -> None:
        self._server.close()


def _check_read_only(fields: dict[str, str]) -> None:
    """The failure leads to a restart, which overrides the setting."""
    if is_writable_replica(fields):
        raise PermissionError("it accepts writes as a replica; keep `replica-read-only yes`")


def _source_in(fields: dict[str, str]) -> tuple[str, str]:
    return fields.get("master_host", ""), fields.get("master_port", "")


def _objection(config: redis_config.Config) -> str:
    for command in NEEDED_COMMANDS:
        if f"rename-command {command.lower()}" in config:
            return f"renames {command}, which quorumdog needs; restrict it with an ACL instead"
    if config.get("cluster-enabled", "").lower() == "yes":
        return "enables Redis Cluster, which has its own failover; set `cluster-enabled no`"
    if config.get("requirepass") and not (config.get("masterauth") or config.get("primaryauth")):
        return "has `requirepass`, so a replica must log in; also set `masterauth`"
    if redis_config.replication_port(config) == "0":
        return "has no port for replication; set `port`, or `tls-port` and `tls-replication yes`"
    return ""
