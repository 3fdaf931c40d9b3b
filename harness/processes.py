"""Helpers for finding and starting the programs that fixtures need."""

import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.cli.demo.lab import LabError

REPOSITORY: Final = Path(__file__).resolve().parents[1]
EXIT_S: Final = 5.0


def binary(name: str, folder: str | None = None) -> str:
    """The path of a program that must be installed."""
    found = shutil.which(name, path=folder)
    assert found, f"{name} is not installed: packaging/prerequisites.sh installs it"
    return found


def put_script(file: Path, *lines: str) -> None:
    """Write an executable shell script."""
    file.write_text("\n".join(["#!/bin/sh", *lines, ""]), encoding="utf-8")
    file.chmod(0o755)


class HelperProcess:
    """A module of this repository in its own process, which exits when its stdin is closed."""

    def __init__(self, module: str, *arguments: str, enter: Sequence[str] = ()) -> None:
        """`enter` is a command prefix, for example to run it in a network namespace."""
        self._module = module
        self._process = subprocess.Popen(
            [*enter, sys.executable, "-m", module, *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            cwd=REPOSITORY,
            start_new_session=True,
        )

    def send(self, line: str) -> None:
        assert self._process.stdin
        self._process.stdin.write(f"{line}\n".encode())

    def receive(self) -> bytes:
        """Wait for the next line of output. Raises LabError if the process has exited."""
        assert self._process.stdout
        if not (line := self._process.stdout.readline()):
            self.close()
            raise LabError(f"{self._module} has exited; its error is above")
        return line

    def close(self) -> None:
        """Ask the process to exit, and kill it if it does not."""
        assert self._process.stdin
        with self._process:
            self._process.stdin.close()
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(EXIT_S)
            self._process.kill()
