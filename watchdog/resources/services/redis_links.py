"""Detects a Redis replica that has lost its replication link.

The agent's monitor does not test the link, so such a replica would count as complete while it falls
behind. It is asked through the Unix socket, and with the password, that the agent uses.
"""

import asyncio
import contextlib
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from watchdog.log.writer import LogWriter
from watchdog.plan.services import ServicePlan
from watchdog.resources.services.rules.state import ServiceState

PERIOD_S: Final = 1.0
LINK_DOWN: Final = b"\r\nmaster_link_status:down\r\n"
REPLY_SIZE_MAX: Final = 65_536
PASSWORD: Final = re.compile(rb"^[ \t]*requirepass[ \t]+(.*?)[ \t]*$", re.MULTILINE)


class RedisLinkWatch:
    """Makes a replica follow the promoted instance again if two polls in a row find no link.

    One poll is not enough: the link also drops just before this node learns of a handover.
    """

    def __init__(self, services: Mapping[str, ServiceState], log: LogWriter) -> None:
        self._services = services
        self._log = log
        self._down: set[tuple[str, str]] = set()
        """The services that had no link at the last poll, each with the node that it follows."""

    async def run(self) -> None:
        while True:
            await asyncio.sleep(PERIOD_S)
            await self.poll()

    async def poll(self) -> None:
        earlier, self._down = self._down, set()
        for name, service in list(self._services.items()):
            leader = _leader_of(service)
            if not (leader and await is_link_down(service.plan) and leader == _leader_of(service)):
                continue
            self._down.add((name, leader))
            if (name, leader) in earlier:
                why = f"its replication link to {leader} is down"
                self._log.warning("service_not_following", service=name, why=why)
                service.followed = ""


def _leader_of(service: ServiceState) -> str:
    """Return the node that a synchronized Redis replica follows; "" for any other service."""
    is_redis = service.plan.kind == "ocf" and service.plan.target.endswith("/redis")
    is_notifying = service.job is not None and service.job.verb == "follow"
    return service.followed if is_redis and service.status == "running" and not is_notifying else ""


async def is_link_down(plan: ServicePlan) -> bool:
    """Return True if the server reports that it has no link; False also if it does not answer."""
    rundir = plan.params.get("rundir", "/var/run/redis")
    path = f"{rundir}/{plan.params.get('socket_name', 'redis.sock')}"
    with contextlib.suppress(OSError):  # includes TimeoutError
        async with asyncio.timeout(PERIOD_S):
            reply = await _ask(path, b"")
            if reply.startswith(b"-NOAUTH"):
                reply = await _ask(path, await asyncio.to_thread(_password, plan))
            return LINK_DOWN in reply
    return False


async def _ask(path: str, password: bytes) -> bytes:
    """Return the server's replies to AUTH, if there is a `password`, and to INFO."""
    login = b"*2\r\n$4\r\nAUTH\r\n$%d\r\n%b\r\n" % (len(password), password) if password else b""
    reader, writer = await asyncio.open_unix_connection(path)
    try:
        writer.write(login + b"INFO replication\r\nQUIT\r\n")
        reply = b""
        while len(reply) < REPLY_SIZE_MAX and (more := await reader.read(REPLY_SIZE_MAX)):
            reply += more
        return reply
    finally:
        writer.close()


def _password(plan: ServicePlan) -> bytes:
    default = "/etc/redis.conf" if Path("/etc/redis.conf").exists() else "/etc/redis/redis.conf"
    found: list[bytes] = PASSWORD.findall(Path(plan.params.get("config", default)).read_bytes())
    return found[-1] if found else b""
