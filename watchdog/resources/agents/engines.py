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
        "acl_user": "the ACL user as which quorumdog logs in",
        "password_file": "a file with its password, instead of `requirepass`",
        "port": "the port to which replicas connect",
        "rundir": "the directory of the Unix socket",
        "user": "the account that runs the server",
        "bin": "the server's program, if there is no unit",
    },
)

MARIADB: Final = Engine(
    units=("mariadb.service",),
    parameters={
        "replication_user": "the account with which replicas connect to the primary",
        "replication_passwd": "its password",
        "replication_passwd_file": "a file with that password",
        "replication_port": "the port of all servers",
        "replication_master_ssl_ca": "the CA that has signed the servers' certificates",
        "replication_master_ssl_cert": "the replica's client certificate",
        "replication_master_ssl_key": "its private key",
        "replication_master_ssl_verify": "whether a replica verifies the primary's certificate",
        "admin_user": "the account with which quorumdog manages the local server",
        "admin_passwd": "its password",
        "admin_passwd_file": "a file with that password",
        "socket": "the server's Unix socket",
        "client_binary": "the command-line client",
        "binary": "without a unit: the server's program",
        "config": "without a unit: the configuration file",
        "user": "without a unit: the user that runs the server",
    },
    required=("replication_user",),
)

ENGINES: Final = {"redis": REDIS, "mariadb": MARIADB}
