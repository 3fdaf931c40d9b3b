"""Finds the local server for `quorumdog init --postgresql`, and derives its configuration."""

import json
import os
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import click

from watchdog.cli.common.local import REFUSED_CODE, fail
from watchdog.cli.setup.privileges import as_root
from watchdog.config.derived import timing_of
from watchdog.config.postgresql import configured_settings
from watchdog.config.schema import Config
from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.rules import requirements, settings, stats
from watchdog.system import procfs
from watchdog.timing.instant import MS

ROOT: Final = Path("/")
SECRET_NAME: Final = "replication-password"  # noqa: S105 a file name
PORT: Final = "5432"
LAYOUTS: Final = ("var/lib/pgsql/*/data", "var/lib/pgsql/data", "usr/local/pgsql/data")
"""The data directories of PGDG's RPMs, of RHEL's, and of a source build. They may be empty."""
UNITS: Final = {"": 8192, "B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}
"""The units of `shared_buffers`; a bare number counts blocks."""
OVERHEAD: Final = 1.1
"""The size of a server's shared memory, relative to `shared_buffers`."""


class LocalServer(NamedTuple):
    data: Path
    version: str = ""
    """Empty if the directory has no database yet."""
    port: str = PORT
    memory: int = 0
    is_running: bool = False

    def __str__(self) -> str:
        if not self.version:
            return f"{self.data} (no database yet)"
        state = "running" if self.is_running else "stopped"
        return f"{self.data} (PostgreSQL {self.version}, port {self.port}, {state})"


def choose(named: str | None) -> LocalServer:
    """Return the server in the directory `named`, the only local one, or the operator's choice."""
    try:
        places = [Path(os.path.abspath(named))] if named else _directories()  # noqa: PTH100
        found = [*map(_inspect, places)]
    except PermissionError as error:
        fail(REFUSED_CODE, f"cannot read {error.filename}", as_root())
    except (OSError, ValueError) as error:
        fail(REFUSED_CODE, f"cannot inspect PostgreSQL: {error}", "name a server with --pgdata DIR")
    found = [server for server in found if server.version] or found
    if not found:
        remedy = "install it first, or name its data directory with --pgdata DIR"
        fail(REFUSED_CODE, "no PostgreSQL server was found on this machine", remedy)
    server = _ask(found) if found[1:] else found[0]
    for problem in requirements.version_problems(int(server.version or requirements.NEWEST)):
        fail(REFUSED_CODE, f"{server.data}: {problem.cause}", problem.remedy)
    if not server.version and any(server.data.glob("*")):
        remedy = "`SHOW data_directory` in psql prints the path for --pgdata"
        fail(REFUSED_CODE, f"{server.data} is not a PostgreSQL data directory", remedy)
    return server


def _directories() -> list[Path]:
    files = ROOT.glob("etc/postgresql/*/*/postgresql.conf")
    named = (settings.read(x.read_text(errors="replace")).get("data_directory") for x in files)
    found = [Path(data) for data in named if data]
    found += [path for layout in LAYOUTS for path in sorted(ROOT.glob(layout))]
    found += _running()
    if not found:  # Debian with `create_main_cluster = false`
        programs = sorted(ROOT.glob("usr/lib/postgresql/*/bin/initdb"))
        found = [ROOT / "var/lib/postgresql" / one.parts[-3] / "main" for one in programs]
    return sorted({path.resolve(): path for path in reversed(found)}.values())


def _running() -> Iterator[Path]:
    """Yield the data directories of running servers, such as Patroni's; not those in containers."""
    for pid in procfs.pids():
        with suppress(OSError):
            if procfs.read(f"/proc/{pid}/comm", 16).strip() in (b"postgres", b"postmaster"):
                data = Path(f"/proc/{pid}/cwd").readlink()
                if data.is_relative_to(ROOT) and (one := postmaster.find(data)) and one.pid == pid:
                    yield data


def _inspect(data: Path) -> LocalServer:
    if not (data / "PG_VERSION").exists():
        return LocalServer(data)
    version = postmaster.require_major_version(data)
    values, running = configured_settings(data, version), postmaster.find(data)
    size = re.fullmatch(r"(\d+(?:\.\d+)?)\s*(\w*)", values.get("shared_buffers", ""))
    memory = int(float(size[1]) * UNITS.get(size[2], 0) * OVERHEAD) if size else 0
    port = str(running.port) if running else values.get("port", PORT)
    return LocalServer(data, version, port, memory, is_running=running is not None)


def _ask(servers: list[LocalServer]) -> LocalServer:
    what = "this machine has several PostgreSQL servers"
    if not (sys.stdin and sys.stdin.isatty()):
        fail(REFUSED_CODE, f"{what}; add one of these:", *(f"--pgdata {one}" for one in servers))
    click.echo(f"{what}:")
    for number, server in enumerate(servers, 1):
        click.echo(f"  {number}  {server}")
    chosen: int = click.prompt("Which one", type=click.IntRange(1, len(servers)))
    return servers[chosen - 1]


def tables(server: LocalServer, node: str, secret: Path, config: Config) -> str:
    """Return `[postgresql]`, and a `[timing]` if the lease in `config` is too short for it."""
    lines = ["", "[postgresql]", f"data = {json.dumps(str(server.data), ensure_ascii=False)}"]
    lines.append(f'password_file = "{secret}"  # not needed on a witness')
    lines.append(f'first_primary = "{node}"  # the node whose database the cluster starts with')
    timing = timing_of(config.cluster, config.hooks, config.timing)
    limits = stats.LeaseTimes(timing.soft_ns // MS, timing.slack_ns // MS, timing.hard_ms)
    if (hard := stats.hard_needed(server.memory, limits)) > limits.hard:
        lines += ["", "[timing]", f'hard = "{hard}ms"  # a killed server must free shared_buffers']
    return "\n".join(lines) + "\n"
