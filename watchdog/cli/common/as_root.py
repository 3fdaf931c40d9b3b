"""Returns the command that the user typed, in the form in which root must type it.

Rule: the result can be copied. `sudo` searches programs in its own list of folders, so a command
from elsewhere, such as a virtual environment, gets its full path.
"""

import shlex
import shutil
import sys
from pathlib import Path
from typing import Final

SUDO_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Debian's `secure_path` (sudoers(5))."""


def as_root(argv: list[str] | None = None) -> str:
    """Return the same command with `sudo`, or with a note if there is no `sudo`."""
    program, *words = argv or sys.argv
    name = Path(program).name
    if shutil.which(name, path=SUDO_PATH) is None:
        name = str(Path(shutil.which(program) or program).absolute())
    typed = shlex.join([name, *words])
    return f"sudo {typed}" if shutil.which("sudo") else f"as root: {typed}"
