"""The built-in agent's part for MariaDB: GTID replication with semi-synchronous commits.

A commit returns only after a replica has received it. Waiting is switched on before the server
becomes writable. A demotion leaves it on, because switching it off would acknowledge the waiting
commits. It ends when the server follows another primary, as the SQL thread would wait too.
"""

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import CloneEvent
from watchdog.resources.agents.driver import Launch, Role
from watchdog.resources.services.mariadb import NO_BINLOG, MariadbServer
from watchdog.resources.services.mariadb_session import (
    DEBIAN_SOCKET,
    SqlError,
    literal,
    password_of,
)
from watchdog.resources.services.rules.durability import FOREVER_MS

OPTIONS: Final = (
    "--read-only=ON",
    "--skip-slave-start",
    "--log-slave-updates",
    "--gtid-strict-mode",
    "--sync-binlog=1",
    # With this role, crash recovery discards the commits that were waiting for a replica. It would
    # also discard acknowledged ones, unless InnoDB syncs both the prepare and the commit.
    "--init-rpl-role=SLAVE",
    "--innodb-flush-log-at-trx-commit=3",
    "--rpl-semi-sync-master-enabled=OFF",
    "--rpl-semi-sync-master-wait-point=AFTER_SYNC",
    f"--rpl-semi-sync-master-timeout={FOREVER_MS}",
    "--rpl-semi-sync-slave-enabled",
    "--rpl-semi-sync-slave-kill-conn-timeout=1",  # STOP SLAVE waits this long for a lost primary
    "--master-retry-count=4294967295",
)
ROLE: Final = "SELECT @@read_only IN ('0', 'OFF') AS is_writable, @@log_bin AS has_binlog"
RESET: Final = "STOP SLAVE; RESET SLAVE ALL"
"""This also replaces a relay log that a power failure has damaged. The position is in InnoDB."""
PROMOTE: Final = f"""SET GLOBAL rpl_semi_sync_master_timeout = {FOREVER_MS},
  rpl_semi_sync_master_wait_no_slave = ON, rpl_semi_sync_master_enabled = ON;
SET GLOBAL read_only = OFF"""
REPLICATE: Final = "SET GLOBAL rpl_semi_sync_master_enabled = OFF; START SLAVE"
ACCESS_DENIED: Final = (1045, 1698, 4151)
PASSWORD_SIZE_MAX: Final = 96
PORT_MAX: Final = 65_535
POLL_S: Final = 0.05
CONNECT_POLLS: Final = 20


class MariadbDriver:
    """Implements `Driver` on the session of `server`."""

    def __init__(self, plan: ServicePlan, server: MariadbServer) -> None:
        self._params, self._server = plan.params, server

    def launch(self) -> Launch:
        params = self._params
        source_options(params)  # both refuse invalid parameters
        password_of(params, "admin")
        config = [f"--defaults-file={params['config']}"] if "config" in params else []
        socket = [f"--socket={params['socket']}"] if "socket" in params else []
        return Launch(
            (*OPTIONS, *socket),
            (params.get("binary", "mariadbd"), *config),
            params.get("user", "mysql"),
            (str(Path(params.get("socket", DEBIAN_SOCKET)).parent),),
        )

    async def role(self) -> Role:
        try:
            row = await self._server.query(ROLE)
        except SqlError as error:
            if error.code in ACCESS_DENIED:
                raise PermissionError(f"{error}; check admin_user and admin_passwd") from None
            raise
        return "promoted" if row["is_writable"] == "1" else "running"

    async def promote(self) -> None:
        if await self.role() == "running":  # otherwise this would end a synchronous fallback
            await self._detach(may_discard=False)
            await self._server.query(PROMOTE)

    async def demote(self) -> None:
        await self._server.reject_writes()
        await self._server.unblock_writes()

    async def follow(self, address: str) -> None:
        server = self._server
        if await self.role() == "promoted":
            raise OSError("it is writable")
        await self._await_connection(address)
        await server.sample()
        if server.source == address:
            return
        options = await asyncio.to_thread(source_options, self._params)
        await self._detach(may_discard=True)
        try:
            await server.query(f"CHANGE MASTER TO MASTER_HOST = {literal(address)}, {options}")
        except SqlError as error:  # its text can quote a part of the password
            raise OSError(f"CHANGE MASTER fails with error {error.code}") from None
        await server.query(REPLICATE)

    async def notify(self, event: CloneEvent, *, is_local: bool) -> None:
        """Do nothing: `ReplicationWatch` admits starting replicas, and detaches from a primary."""

    async def prepare_stop(self) -> None:
        """Do nothing: SIGTERM is a clean shutdown."""

    def close(self) -> None:
        self._server.close()

    async def _await_connection(self, address: str) -> None:
        """Give a connection that is being opened a second. Ending it can deadlock the primary."""
        for _ in range(CONNECT_POLLS):
            status = await self._server.query("SHOW SLAVE STATUS")
            if status.get("Master_Host") != address or status["Slave_IO_Running"] in ("Yes", "No"):
                return
            await asyncio.sleep(POLL_S)

    async def _detach(self, *, may_discard: bool) -> None:
        """End replication once the relay log is applied or, if `may_discard`, cannot be."""
        server = self._server
        if (await server.query(ROLE))["has_binlog"] != "1":
            raise OSError(NO_BINLOG.text)
        while (sample := await server.sample()).has_relay_log:
            if may_discard and sample.is_stopped:
                break
            await server.apply_relay_log()
            await asyncio.sleep(POLL_S if sample.backlog else 0)
        await server.query(RESET)


def source_options(params: Mapping[str, str]) -> str:
    """Return the options of CHANGE MASTER except the host. Raises OSError for invalid `params`.

    All are given, because RESET SLAVE ALL keeps some of the earlier ones.
    """
    port, password = params.get("replication_port", "3306"), password_of(params, "replication")
    files = {x: params.get(f"replication_master_ssl_{x}", "") for x in ("ca", "cert", "key")}
    verify = params.get("replication_master_ssl_verify", "true" if files["ca"] else "")
    if not (port.isascii() and port.isdecimal() and 0 < float(port) <= PORT_MAX):
        raise OSError(f"replication_port must be a number from 1 to {PORT_MAX}")
    if len(password.encode()) > PASSWORD_SIZE_MAX or "\n" in password:
        raise OSError(f"replication_passwd must be one line of at most {PASSWORD_SIZE_MAX} bytes")
    if verify not in ("", "true", "false"):
        raise OSError("replication_master_ssl_verify must be true or false")
    options = {
        "PORT": port,
        "USER": literal(params.get("replication_user", "")),
        "PASSWORD": literal(password),
        "USE_GTID": "current_pos",
        "CONNECT_RETRY": "1",  # commits wait for the replica, and the default is a minute
        "SSL": "1",
        **{f"SSL_{kind.upper()}": literal(path) for kind, path in files.items()},
        "SSL_VERIFY_SERVER_CERT": str(int(verify == "true")),
    }
    default = "" if verify else " /*M!110400 , MASTER_SSL_VERIFY_SERVER_CERT = 1 */"
    return ", ".join(f"MASTER_{name} = {value}" for name, value in options.items()) + default
