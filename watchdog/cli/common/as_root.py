"""Builds the command line to suggest when a command needs root privileges.

The result can be pasted into a shell. `sudo` searches only its own `secure_path`, so a program
installed elsewhere, such as in a virtual environment, is given with its full path.
"""

import shlex
import shutil
import sys
from pathlib import Path
from typing import Final

SUDO_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Debian's `secure_path` (sudoers(5))."""


def as_root(argv: list[str] | None = None) -> str:
    """Return the current command line prefixed with `sudo`, or with "as root:" without sudo."""
    program, *words = argv or sys.argv
    name = Path(program).name
    if shutil.which(name, path=SUDO_PATH) is None:
        name = str(Path(shutil.which(program) or program).absolute())
    typed = shlex.join([name, *words])
    return f"sudo {typed}" if shutil.which("sudo") else f"as root: {typed}"
