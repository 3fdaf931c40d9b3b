"""Creates the client of a service's server, and the built-in agent's driver that shares it."""

import asyncio
from contextlib import closing
from pathlib import Path

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.agent import Agent
from watchdog.resources.agents.calls import AgentContext
from watchdog.resources.agents.driver import Driver
from watchdog.resources.services.mariadb import MariadbServer
from watchdog.resources.services.mariadb_driver import MariadbDriver
from watchdog.resources.services.redis import RedisServer
from watchdog.resources.services.redis_driver import RedisDriver
from watchdog.resources.services.rules.health import Health, health_of

Client = RedisServer | MariadbServer


def agent_of(plan: ServicePlan, context: AgentContext) -> Agent:
    """Return an agent for use outside the service runner."""
    return Agent(plan, context, driver=driver_of(plan, client_of(plan, context.directory)))


def client_of(plan: ServicePlan, directory: str) -> Client | None:
    """`directory` must outlive the service runner, but not a reboot."""
    if not plan.lag_unit:
        return None
    if plan.is_redis:
        return RedisServer(plan)
    return MariadbServer(plan, Path(directory, f"{plan.name}.connections"))


def driver_of(plan: ServicePlan, client: Client | None) -> Driver | None:
    if not plan.is_builtin or client is None:
        return None
    if isinstance(client, RedisServer):
        return RedisDriver(plan, client)

    return MariadbDriver(plan, client)


async def is_silent(plan: ServicePlan, timeout_s: float) -> bool:
    """Return True if the server neither answers nor refuses a new connection."""
    client = RedisServer(plan) if plan.is_redis else MariadbServer(plan)
    question = client.fields if isinstance(client, RedisServer) else client.has_position
    try:
        with closing(client):
            async with asyncio.timeout(timeout_s):
                await question()
    except OSError as error:
        return health_of(error) is Health.SILENT
    return False
