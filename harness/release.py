"""Runs a whole cluster on a commit from the repository's history."""

import compileall
import subprocess
import sys
import sysconfig
import venv

from harness.processes import REPOSITORY
from watchdog.cli.demo.cluster import DemoCluster


def use_release(daemons: DemoCluster, commit: str) -> None:
    """Install `commit` in a virtual environment, and run all daemons and commands from there."""
    environment = daemons.folder / "venv"
    venv.create(environment, symlinks=True)
    (libraries,) = environment.glob("lib/*/site-packages")
    (libraries / "dependencies.pth").write_text(sysconfig.get_path("purelib"), encoding="utf-8")
    git = ["git", "-C", str(REPOSITORY), "-c", "tar.umask=022", "archive", commit]
    archive = subprocess.check_output([*git, "watchdog", "ipc", "lifecheck"])
    subprocess.run(["tar", "-x", "-C", libraries], input=archive, check=True)
    compileall.compile_dir(libraries, quiet=1)  # unprivileged children cannot write bytecode
    command, python = daemons.command, str(environment / "bin/python")

    def released(name: str, *arguments: str) -> list[str]:
        return [python if word == sys.executable else word for word in command(name, *arguments)]

    daemons.command = released  # type: ignore[method-assign]
