"""`python -m tests.nemesis.skewed FILE run ...`: `quorumdog run` with another wall clock.

FILE says how far the wall clock of the node process and lifecheck is off (`+3600`). It is read
again all the time, so a write to it makes the clock jump (libfaketime). Monotonic clocks and the
machine's own clock do not change. The guardian is not affected, because the library would also
change its timers.
"""

import json
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from watchdog.system import libc

LIBRARIES: Final = Path("/usr/lib")
NAME: Final = "libfaketime.so.1"
MONOTONIC_WAITS: Final = (b"timerfd_settime", b"pthread_cond_timedwait")
"""The node's timer and the wait for the GIL. libfaketime shifts their deadlines as if they were on
the wall clock, and has no option against that. The timer then fails, and the wait spins."""


def library(directory: Path) -> str:
    """Write a copy of libfaketime that does not export MONOTONIC_WAITS, and return its path."""
    found = next(iter(sorted(LIBRARIES.glob(f"*/faketime/{NAME}"))), None)
    if found is None:
        raise SystemExit(f"{NAME} is not installed: packaging/prerequisites.sh installs it")
    copy, code = directory / NAME, found.read_bytes()
    for name in MONOTONIC_WAITS:  # the first occurrence is in the table of dynamic symbols
        code = code.replace(name + b"\0", name.upper() + b"\0", 1)
    copy.unlink(missing_ok=True)  # a process of an earlier start may still have it mapped
    copy.write_bytes(code)
    copy.chmod(0o644)
    return str(copy)


def environment(file: str) -> dict[str, str]:
    """The environment that gives a process another wall clock."""
    return {
        "LD_PRELOAD": library(Path(file).parent),
        "FAKETIME_TIMESTAMP_FILE": file,
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        "DONT_FAKE_MONOTONIC": "1",
    }


def become_guardian(plan: Mapping[str, Any]) -> None:
    """As in the product, but its children get another environment."""
    from watchdog.guardian.main import run

    descriptor = libc.memfd_create("plan", 0)
    os.write(descriptor, json.dumps(plan).encode())
    os.lseek(descriptor, 0, os.SEEK_SET)
    sys.exit(run(descriptor))


def main() -> None:
    """Run `quorumdog` with this change."""
    from watchdog.cli import main as quorumdog
    from watchdog.cli.daemon import run as verb
    from watchdog.guardian.programs import children

    verb.become_guardian = become_guardian  # type: ignore[assignment]
    children.ENVIRONMENT.update(environment(sys.argv[1]))
    sys.argv = [sys.argv[0], *sys.argv[2:]]
    quorumdog()


if __name__ == "__main__":
    main()
