"""Runs a cluster on a released version, taken from the repository's history.

`use_release` installs one copy for all nodes. `ReleasedNodes` gives each node its own virtual
environment, whose source directory is a symbolic link. Changing the link acts like a package
upgrade: running processes keep the old code, and new ones load the new.
"""

import atexit
import compileall
import fcntl
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import venv
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from harness import compile_cache, missing_calls
from harness.processes import REPOSITORY
from watchdog.cli.demo.scenario import DemoCluster
from watchdog.system import libc, spawn

V0_1_0: Final = "1cc84ef"
V0_2_0: Final = "9795431b"
V0_3_0: Final = "e8f70936"
V0_4_0: Final = "dc052164"
V0_5_0: Final = "42fbe264"
PACKAGES: Final = ("watchdog", "ipc", "lifecheck")
SHARED: Final = "COMPILED_RELEASES"
"""This variable may name a directory in which the processes of one run share compiled releases."""


class Release(NamedTuple):
    """The commit of a release, and the modules as which its guardian starts two children."""

    commit: str
    keeper: bytes = b"watchdog.resources.postgresql"
    runner: bytes = b"watchdog.resources.services"


RELEASES: Final = {
    "0.2.0": Release(V0_2_0, b"watchdog.keeper", b"watchdog.runner"),
    "0.3.0": Release(V0_3_0),
    "0.4.0": Release(V0_4_0),
    "0.5.0": Release(V0_5_0),
}
"""The releases that manage PostgreSQL and services, which 0.1.0 does not."""
GIT: Final = ("git", "-c", f"safe.directory={REPOSITORY}", "-C", str(REPOSITORY))


def has_history() -> bool:
    """Return whether `export` can work, which it cannot in an unpacked archive of the source."""
    if not (REPOSITORY / ".git").exists() or not shutil.which("git"):
        return False
    return (
        _is_shallow()
        or subprocess.call([*GIT, "cat-file", "-e", V0_1_0], stderr=subprocess.DEVNULL) == 0
    )


def _is_shallow() -> bool:
    return subprocess.check_output([*GIT, "rev-parse", "--is-shallow-repository"]) == b"true\n"


def export(commit: str, directory: Path) -> None:
    """Unpack the product as it was at a commit. A shallow clone fetches its history first."""
    if _is_shallow():
        subprocess.run([*GIT, "fetch", "--quiet", "--unshallow"], check=True)
    archive = subprocess.check_output([*GIT, "-c", "tar.umask=022", "archive", commit, *PACKAGES])
    directory.mkdir(exist_ok=True)
    subprocess.run(["tar", "-x", "-C", directory], input=archive, check=True)
    if missing_calls.is_needed():
        package = directory / "watchdog"
        for source in map(Path, (libc.__file__, spawn.__file__, missing_calls.__file__)):
            shutil.copyfile(source, package / f"_{source.name}")
        with (package / "__init__.py").open("a", encoding="utf-8") as file:
            file.write("from . import _libc, _missing_calls, _spawn\n")
            file.write("_missing_calls.supply(_libc, _spawn)\n")


def compile_packages(directory: Path) -> None:
    """Write the product's bytecode, as an installation does.

    Unprivileged child processes cannot write it, and would compile their modules at each start.
    """
    for package in PACKAGES:
        compileall.compile_dir(directory / package, quiet=2)


def install(commit: str, directory: Path) -> None:
    """Unpack a release with its bytecode. Compiling takes seconds, so a run does it once."""
    compiled = Path(os.environ.get(SHARED) or _own_directory(), commit.encode().hex())
    with compiled.with_suffix(".lock").open("wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not compiled.exists():
            partial = compiled.with_suffix(".partial")
            export(commit, partial)
            compile_packages(partial)
            partial.chmod(0o755)
            partial.rename(compiled)
    shutil.copytree(compiled, directory, dirs_exist_ok=True)


@cache
def _own_directory() -> str:
    directory = tempfile.mkdtemp(prefix="quorumdog-release-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return directory


def _dependencies() -> str:
    """The lines of a .pth file that gives an environment the libraries of this one."""
    return f"{sysconfig.get_path('purelib')}\n{compile_cache.start_lines()}"


def use_release(daemons: DemoCluster, commit: str) -> None:
    """Install `commit` in a virtual environment, and run all daemons and commands from there."""
    environment = daemons.folder / "venv"
    venv.create(environment, symlinks=True)
    (libraries,) = environment.glob("lib/*/site-packages")
    (libraries / "dependencies.pth").write_text(_dependencies(), encoding="utf-8")
    install(commit, libraries)
    command, python = daemons.command, str(environment / "bin/python")

    def released(name: str, *arguments: str) -> list[str]:
        return [python if word == sys.executable else word for word in command(name, *arguments)]

    daemons.command = released  # type: ignore[method-assign]


class ReleasedNodes:
    """Makes a cluster that has not started yet run daemons and commands of `commit`."""

    def __init__(self, cluster: DemoCluster, commit: str) -> None:
        self._directory = cluster.folder
        self._upgraded: set[str] = set()
        self.source = cluster.folder / "release"
        install(commit, self.source)
        for name in cluster.names:
            environment = self._environment(name)
            venv.create(environment, symlinks=True)
            (environment / "source").symlink_to(self.source)
            (libraries,) = environment.glob("lib/*/site-packages")
            paths = f"{environment / 'source'}\n{_dependencies()}"
            (libraries / "quorumdog.pth").write_text(paths, encoding="utf-8")
        command = cluster.command

        def on_node(name: str, *arguments: str) -> list[str]:
            words = command(name, *arguments)
            if name in self._upgraded and arguments and arguments[0] != "run":
                return words  # the same code, and the fork server can run it
            return [self._python(name) if word == sys.executable else word for word in words]

        cluster.command = on_node  # type: ignore[method-assign]

    def upgrade(self, name: str) -> None:
        """Install the checkout's version on a node, without restarting anything."""
        link = self._environment(name) / "source.new"
        link.symlink_to(REPOSITORY)
        link.replace(link.with_name("source"))
        self._upgraded.add(name)

    def installed(self, name: str) -> Path:
        """The source tree that a new process on this node imports."""
        command = [self._python(name), "-I", "-c", "import watchdog; print(watchdog.__file__)"]
        return Path(subprocess.check_output(command, text=True).strip()).resolve().parents[1]

    def _environment(self, name: str) -> Path:
        return self._directory / name / "venv"

    def _python(self, name: str) -> str:
        return str(self._environment(name) / "bin/python")
