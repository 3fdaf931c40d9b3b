"""Queries another member with `psql`, which supports every authentication method of a standby."""

import asyncio
import os
import re
from functools import partial
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql.client.remote_login import RemoteLogin
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.system.child_process import ChildProcess, popen

PATH: Final = "/usr/local/bin:/usr/bin:/bin"
OUTPUT_MAX: Final = 300
RESULT_MAX: Final = 1 << 20
LIMIT_S: Final = 10.0
_preamble: Final = re.compile(r"psql: error: |connection to server at .*? failed: ")


async def query(server: Postmaster, login: RemoteLogin, target: str, statement: str) -> str:
    """Run `statement` on another node with `psql`, and return its output.

    `target` is a connection string of `login`. `server` is the local postmaster, whose `psql` and
    credentials are used. Raises OSError.
    """
    environment = {"PATH": PATH, "LC_ALL": "C", **_libpq_environment(server), **login.environment}
    argv = [str(_psql_of(server)), "-XAtqw", "-c", statement, "-d", target]
    cwd = f"/proc/{server.pid}/cwd"  # paths in primary_conninfo may be relative
    with os.fdopen(os.memfd_create("stderr"), "rb") as errors:
        start = partial(popen, argv, env=environment, cwd=cwd, stderr=errors)
        child = ChildProcess(start, RESULT_MAX)
        try:
            async with asyncio.timeout(LIMIT_S):
                code = await child.wait()
        except TimeoutError:
            raise TimeoutError(f"no answer within {LIMIT_S:g} s") from None
        finally:
            child.release()
        text = " ".join(os.pread(errors.fileno(), RESULT_MAX, 0).decode(errors="replace").split())
    if code:
        raise OSError(_preamble.sub("", text)[:OUTPUT_MAX])
    return child.output().strip()


def _libpq_environment(server: Postmaster) -> dict[str, str]:
    """Return the variables with which the server's own WAL receiver finds its credentials."""
    try:
        entries = os.fsdecode(Path(f"/proc/{server.pid}/environ").read_bytes()).split("\0")
    except OSError:
        return {}
    prefixes = "HOME=", "PGPASS", "PGSSL", "PGSERVICEFILE=", "PGSYSCONFDIR=", "PGUSER=", "KRB5"
    return dict(entry.partition("=")[::2] for entry in entries if entry.startswith(prefixes))


def _psql_of(server: Postmaster) -> Path:
    return Path(f"/proc/{server.pid}/exe").readlink().with_name("psql")
