"""One PostgreSQL server: its data directory, and the programs that work on it.

All tests and benchmarks create their servers with `Instance`. `harness.databases` puts one on each
host of a cluster.
"""

import atexit
import os
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from harness.processes import binary
from watchdog.cli.demo.lab import LabError

VERSIONS: Final = os.environ.get("POSTGRESQL", "/usr/lib/postgresql")
"""The directory with one subdirectory per version; `make databases` overrides it."""
PORT: Final = 5432
USER: Final = "postgres"
AS_OWNER: Final = ("setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--reset-env")
TIMEOUT_S: Final = 120.0


def postgresql(program: str) -> str:
    """The path of a program of the newest installed version."""
    folders = sorted(Path(VERSIONS).glob("*/bin"))
    assert folders, f"PostgreSQL is not installed below {VERSIONS}"
    return binary(program, str(folders[-1]))


def search_path() -> str:
    """A value for PATH with which commands find the version under test."""
    return f"{Path(postgresql('postgres')).parent}:{os.environ['PATH']}"


def psql(conninfo: str, sql: str) -> list[str]:
    """The command that runs `sql` as the superuser, and prints bare rows."""
    login = f"user={USER} dbname={USER} {conninfo}"
    return [postgresql("psql"), "-XAtq", "-v", "ON_ERROR_STOP=1", "-c", sql, login]


def run_as_owner(*argv: str, enter: Sequence[str] = ()) -> str:
    """Run a program as the owner of the data, and return its output. Raises LabError."""
    done = subprocess.run(
        [*enter, *AS_OWNER, *argv],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
        cwd="/",
    )
    if done.returncode:
        raise LabError(f"{argv[0]}: {done.stdout}{done.stderr}")
    return done.stdout


def make_directory(path: Path, mode: int = 0o700) -> None:
    """Replace `path` with an empty directory that belongs to the database user."""
    shutil.rmtree(path, ignore_errors=True)
    path.mkdir(mode=mode, parents=True)
    shutil.chown(path, USER, USER)


class Instance:
    """A data directory. `enter` is the command prefix that runs a program on its host."""

    def __init__(self, data: Path, enter: Sequence[str] = ()) -> None:
        self.data = data
        self._enter = enter

    def run(self, program: str, *arguments: str) -> str:
        """Run one of PostgreSQL's programs on this data directory."""
        argv = postgresql(program), "-D", str(self.data), *arguments
        return run_as_owner(*argv, enter=self._enter)

    def initdb(self, *options: str) -> None:
        """Create an empty database cluster that trusts local connections."""
        make_directory(self.data)
        self.run("initdb", "-A", "trust", "--no-sync", *options)

    def create(self, *options: str) -> None:
        """A faster `initdb`. Clusters with equal options have the same system identifier."""
        shutil.rmtree(self.data, ignore_errors=True)
        self.copy_from(_template(options))

    def clone(self, conninfo: str, *options: str) -> None:
        """Become a standby of a running server."""
        make_directory(self.data)
        self.run("pg_basebackup", "-R", "-c", "fast", "--no-sync", "-d", conninfo, *options)

    def copy_from(self, source: "Instance") -> None:
        """Copy the files of a stopped server."""
        self.data.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        subprocess.run(["cp", "-a", "--sparse=always", source.data, self.data], check=True)

    def configure(self, lines: str, file: str = "postgresql.conf") -> None:
        """Append to a file in the data directory, which is created if necessary."""
        with (self.data / file).open("a", encoding="utf-8") as opened:
            opened.write(lines)
        shutil.chown(self.data / file, USER, USER)

    def trust(self, network: str) -> None:
        """Let clients and standbys from `network` log in without a password."""
        self.configure(f"host all,replication all {network} trust\n", "pg_hba.conf")

    def start(self, *options: str, log: Path | None = None) -> None:
        """Start the server in the background, and wait until it accepts connections."""
        self.run("pg_ctl", "-w", "-s", "-l", str(log or self.data / "log"), *options, "start")

    def stop(self, mode: str = "fast") -> None:
        self.run("pg_ctl", "-w", "-s", "-m", mode, "stop")

    def postmaster_pid(self) -> int:
        """The pid in postmaster.pid, which may be stale."""
        return int((self.data / "postmaster.pid").read_text(encoding="ascii").partition("\n")[0])

    def pids(self) -> list[int]:
        """All processes of the server, the postmaster first; also those that outlived it."""
        found = []
        for folder in Path("/proc").iterdir():
            with suppress(OSError):  # the process has exited
                if folder.name.isdigit() and (folder / "cwd").readlink() == self.data:
                    found.append(int(folder.name))
        with suppress(OSError, ValueError):
            first = self.postmaster_pid()
            found.sort(key=lambda pid: pid != first)
        return found


@cache
def _template(options: tuple[str, ...]) -> Instance:
    folder = Path(tempfile.mkdtemp(prefix="quorumdog-template-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    folder.chmod(0o755)
    template = Instance(folder / "data")
    template.initdb(*options)
    return template
