"""What the built-in agents declare in place of OCF meta-data. No I/O."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.plan.services import MonitorPlan
from watchdog.resources.agents.metadata import AgentMetadata, AgentParameter

TIMEOUTS_MS: Final = {
    "start": 900_000,  # crash recovery can take long, and an exit is noticed at once
    "stop": 120_000,
    "promote": 30_000,
    "demote": 30_000,
    "notify": 30_000,
}
MONITOR: Final = MonitorPlan(0, 5_000, 3_000)


class Engine(NamedTuple):
    units: tuple[str, ...]
    """The distributions' names for the unit. The first one that is installed is the default."""
    parameters: Mapping[str, str]
    """The summary of each parameter."""
    required: tuple[str, ...] = ()

    @property
    def metadata(self) -> AgentMetadata:
        rows = self.parameters.items()
        parameters = {name: AgentParameter(name in self.required, "", text) for name, text in rows}
        return AgentMetadata(parameters, TIMEOUTS_MS, {0: MONITOR})


REDIS: Final = Engine(
    units=("redis-server.service", "redis.service", "valkey-server.service", "valkey.service"),
    parameters={
        "config": "the configuration file",
    },
)

MARIADB: Final = Engine(
    units=("mariadb.service",),
    parameters={
        "config": "the configuration file",
    },
)

ENGINES: Final = {"redis": REDIS, "mariadb": MARIADB}
