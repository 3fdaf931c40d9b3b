"""The command that root must type, ready to copy."""

import shlex
import shutil
import sys

from watchdog.cli.common.as_root import as_root


def test_the_words_stay_as_they_were_typed() -> None:
    """Blanks stay too; `sudo` is used only if it is installed."""
    start = "sudo " if shutil.which("sudo") else "as root: "
    assert as_root(["/bin/sh", "-c", "a b"]) == f"{start}sh -c 'a b'"


def test_a_program_that_sudo_would_not_find_has_its_whole_path() -> None:
    """For example a program in a virtual environment."""
    assert shlex.split(as_root([sys.executable, "x"]))[-2:] == [sys.executable, "x"]
