"""The file in /run that lets a service's unit start without quorumdog.

An administrator creates it empty. `quorumdog service test` writes its pid into it, which also
suspends the regular probes that would stop the service under test.
"""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from watchdog.resources.agents import pid_files


def path_of(name: str) -> Path:
    return Path(f"/run/quorumdog.manual.{name}")


def is_under_test(name: str) -> bool:
    return pid_files.pid_in(str(path_of(name))) != 0


@contextlib.contextmanager
def under_test(name: str) -> Iterator[None]:
    """Let this process start the service `name` on this node, within the `with` block."""
    path = path_of(name)
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # without root privileges, the start shows the error
            undo = (lambda: path.write_text("")) if path.exists() else path.unlink
            path.write_text(f"{os.getpid()}\n")
            stack.callback(undo)
        yield
