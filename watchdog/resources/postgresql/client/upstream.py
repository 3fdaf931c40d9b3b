"""Queries another member as a standby reaches it: with `psql`, which knows every way to log in."""

import asyncio
import contextlib
import os
import re
import subprocess
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql.client.remote_login import RemoteLogin
from watchdog.resources.postgresql.postmaster import Postmaster

PATH: Final = "/usr/local/bin:/usr/bin:/bin"
OUTPUT_MAX: Final = 300
LIMIT_S: Final = 10.0
_preamble: Final = re.compile(r"psql: error: |connection to server at .*? failed: ")


async def query(server: Postmaster, login: RemoteLogin, target: str, statement: str) -> str:
    """Return the output of `statement`. `target` is one of the connection strings of `login`.

    `server` is the local one. Raises OSError.
    """
    environment = {"PATH": PATH, "LC_ALL": "C", **_libpq_environment(server), **login.environment}
    process = await asyncio.create_subprocess_exec(
        _psql_of(server),
        *("-XAtqw", "-c", statement, "-d", target),
        env=environment,
        cwd=f"/proc/{server.pid}/cwd",  # paths in primary_conninfo may be relative
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(LIMIT_S):
            output, errors = await process.communicate()
    except TimeoutError:
        raise TimeoutError(f"no answer within {LIMIT_S:g} s") from None
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    if process.returncode:
        text = " ".join(errors.decode(errors="replace").split())
        raise OSError(_preamble.sub("", text)[:OUTPUT_MAX])
    return output.decode(errors="replace").strip()


def _libpq_environment(server: Postmaster) -> dict[str, str]:
    """The variables with which the server's own WAL receiver finds its credentials."""
    try:
        entries = os.fsdecode(Path(f"/proc/{server.pid}/environ").read_bytes()).split("\0")
    except OSError:
        return {}
    prefixes = "HOME=", "PGPASS", "PGSSL", "PGSERVICEFILE=", "PGSYSCONFDIR=", "PGUSER=", "KRB5"
    return dict(entry.partition("=")[::2] for entry in entries if entry.startswith(prefixes))


def _psql_of(server: Postmaster) -> Path:
    return Path(f"/proc/{server.pid}/exe").readlink().with_name("psql")
