"""A kept session with the local MariaDB or MySQL, through its command-line client.

The client supports every authentication plugin of its server. It gets the password in its
environment and the statements on its standard input, so neither is visible to other users.
"""

import asyncio
import contextlib
import os
import re
import signal
from asyncio.subprocess import PIPE, Process
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from lifecheck.probes import outcomes
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import ENVIRONMENT
from watchdog.resources.services import password_file
from watchdog.resources.services.rules.health import Health, NotServingError

MARIADB_REPLY_SIZE_MAX: Final = 1 << 20
END: Final = b"end_of_reply\n1\n"
ERROR: Final = re.compile(r"^ERROR (\d{1,5})\b", re.MULTILINE)
CANNOT_CONNECT: Final = 2002
NO_LISTENER: Final = ("(2)", "(111)")
"""The client appends the errno to `CANNOT_CONNECT`; these are ENOENT and ECONNREFUSED."""
CONNECTION_LIMITS: Final = (1040, 1203, 1226)
EARLY_LIMIT: Final = re.compile(r"\b1040 - ")
"""A client that wants TLS wraps an error that precedes the handshake in `CANNOT_CONNECT`."""
BUILTIN_OPTIONS: Final = ("--skip-ssl", "--default-character-set=utf8mb4")
"""From 11.4 on, the client would use TLS even on a Unix socket."""
UNLOGGED: Final = ", sql_log_off = 1, slow_query_log = 0"
"""MariaDB would log CHANGE MASTER with its password."""
DEBIAN_SOCKET: Final = "/var/run/mysqld/mysqld.sock"
OTHER_SOCKET: Final = "/var/lib/mysql/mysql.sock"


class SqlError(OSError):
    """An error of the server or its client. `code` is 0 if the client has printed none."""

    def __init__(self, code: int, why: str) -> None:
        super().__init__(why)
        self.code = code


class MariadbSession:
    """Runs the statements of any number of tasks in turn, and connects when needed."""

    def __init__(self, plan: ServicePlan) -> None:
        self._plan = plan
        self._client: Process | None = None
        self._turn = asyncio.Lock()
        self._owes_reply = False

    @property
    def is_open(self) -> bool:
        return self._client is not None

    async def run(self, statements: str) -> dict[str, str]:
        """Return the columns of all results by name. Each may have one row. Raises OSError.

        An error closes the session, which releases its locks. So does a cancellation, because the
        statement may be waiting for a lock. A cancelled SELECT or SHOW keeps the session, as a busy
        server may admit no other, and the next call discards the reply.
        """
        async with self._turn:
            client = self._client = self._client or await self._connect()
            assert client.stdin is not None, "no input pipe"
            if self._owes_reply:
                await self._reply(client)
            self._owes_reply = True
            client.stdin.write(f"{statements}; SELECT 1 AS end_of_reply//\n".encode())
            try:
                return columns_of(await self._reply(client))
            except asyncio.CancelledError:
                if not statements.startswith(("SELECT", "SHOW")):
                    self.close()
                raise

    def close(self) -> None:
        client, self._client = self._client, None
        if client is not None and client.stdin is not None:
            client.stdin.close()
            if client.returncode is None:  # `terminate` could reap it before the event loop does
                with contextlib.suppress(ProcessLookupError):
                    os.kill(client.pid, signal.SIGTERM)

    async def _reply(self, client: Process) -> bytes:
        assert client.stdout is not None, "no output pipe"
        assert client.stderr is not None, "no error pipe"
        try:
            reply = await client.stdout.readuntil(END)
        except asyncio.IncompleteReadError:
            try:
                await client.wait()
                errors = await client.stderr.read(MARIADB_REPLY_SIZE_MAX)
            finally:
                self.close()
            raise error_of(outcomes.decoded(errors)) from None
        except asyncio.LimitOverrunError:
            self.close()
            raise OSError("its reply is too long") from None
        self._owes_reply = False
        return reply.removesuffix(END)

    async def _connect(self) -> Process:
        params, is_builtin = self._plan.params, self._plan.is_builtin
        account = "admin" if is_builtin else "replication"
        self._owes_reply = False
        return await asyncio.create_subprocess_exec(
            *params.get("client_binary", "mariadb" if is_builtin else "mysql").split()[:1],
            *("--no-defaults", "--batch", "--unbuffered", "--skip-reconnect"),
            *(BUILTIN_OPTIONS if is_builtin else ()),
            "--binary-mode",  # disables client commands such as `system`
            "--local-infile=0",  # or the server could ask for any file that root can read
            "--delimiter=//",
            f"--init-command=SET sql_mode = '', autocommit = 1{UNLOGGED if is_builtin else ''}",
            f"--socket={params.get('socket') or await asyncio.to_thread(_default_socket)}",
            f"--user={params.get(f'{account}_user', 'root')}",
            env=ENVIRONMENT | {"MYSQL_PWD": await asyncio.to_thread(password_of, params, account)},
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
            limit=MARIADB_REPLY_SIZE_MAX,
        )


def _default_socket() -> str:
    return DEBIAN_SOCKET if Path(DEBIAN_SOCKET).exists() else OTHER_SOCKET


def password_of(params: Mapping[str, str], account: str) -> str:
    """Return the parameter ACCOUNT_passwd, or the first line of ACCOUNT_passwd_file."""
    name = f"{account}_passwd"
    if not (path := params.get(f"{name}_file")):
        return params.get(name, "")
    if name in params:
        raise OSError(f"set either {name} or {name}_file")
    password = password_file.first_line(f"{name}_file", path).decode(errors="replace")
    if not password or {"\0", "\ufffd"} & set(password):
        raise OSError(f"the first line of {name}_file must be the password, in UTF-8")
    return password


def error_of(errors: str) -> OSError:
    """Classify what the client has printed before it exited."""
    found, line = ERROR.search(errors), outcomes.last_line(errors)
    code = int(found[1]) if found else 0
    why = line.partition(": ")[2] or line or "its client has exited"
    if code in CONNECTION_LIMITS or (code == CANNOT_CONNECT and EARLY_LIMIT.search(errors)):
        return NotServingError(Health.TOO_MANY_CLIENTS, why)
    if code == CANNOT_CONNECT and errors.rstrip().endswith(NO_LISTENER):
        return NotServingError(Health.NOT_LISTENING, why)
    return SqlError(code, why)


def literal(text: str) -> str:
    """Quote `text` for this session, whose `sql_mode` allows backslash escapes."""
    escapes = {"\\": r"\\", "'": "''", "\n": r"\n", "\r": r"\r", "\0": r"\0"}
    return "'" + "".join(escapes.get(x, x) for x in text) + "'"


def columns_of(output: bytes) -> dict[str, str]:
    """Parse results of one row each, as `mariadb --batch` prints them. Raises OSError.

    SHOW SLAVE STATUS quotes the statements of applications. In this format they cannot forge a
    column, because the client escapes tabs, newlines and backslashes, which `--vertical` does not.
    The escapes are those of an SQL string, and are left in the values.
    """
    lines = [line.split("\t") for line in outcomes.decoded(output).split("\n")[:-1]]
    found: dict[str, str] = {}
    try:
        for names, values in zip(lines[::2], lines[1::2], strict=True):
            found.update(zip(names, values, strict=True))
    except ValueError:
        raise OSError("its reply is not a table") from None
    return found
