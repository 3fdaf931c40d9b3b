"""The `quorumdog` entry point."""

import sys

try:
    from watchdog import __version__  # noqa: F401
except ImportError:
    sys.exit(
        "quorumdog: its package `watchdog` was overwritten or removed by another one of that name\n"
        "    why: PyPI's `watchdog` (file system events) installs into the same directory\n"
        "    do:  install quorumdog into an environment of its own: `make install`"
    )


def main() -> None:
    from watchdog.cli import group

    group.main(prog_name="quorumdog")
