"""The command that root must type, ready to copy."""

import shlex
import shutil
import sys

from watchdog.cli.common.as_root import as_root


def test_arguments_are_preserved() -> None:
    """Spaces are quoted, and `sudo` is suggested only if it is installed."""
    start = "sudo " if shutil.which("sudo") else "as root: "
    assert as_root(["/bin/sh", "-c", "a b"]) == f"{start}sh -c 'a b'"


def test_a_program_outside_the_sudo_path_gets_its_full_path() -> None:
    """For example a program in a virtual environment."""
    assert shlex.split(as_root([sys.executable, "x"]))[-2:] == [sys.executable, "x"]
