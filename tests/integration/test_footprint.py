"""Processes that run long or start often do not load large modules that they have no use for."""

import subprocess
import sys

import pytest

UNWANTED = {
    "watchdog.guardian.main": ("_hashlib", "_ssl", "asyncio", "pathlib", "argparse"),
    "lifecheck.__main__": ("argparse",),
    "watchdog.shell.__main__": ("argparse", "shutil"),
    "watchdog.resources.postgresql.admin.__main__": (
        "asyncio",
        "inspect",
        "watchdog.guardian.rules",
    ),
    "watchdog.cli.setup.preflight": ("cryptography", "watchdog.core.messages"),
}


def output_of(code: str) -> list[str]:
    return subprocess.check_output([sys.executable, "-I", "-c", code], text=True).split()


@pytest.mark.parametrize("entry", UNWANTED)
def test_a_process_does_not_load_modules_that_it_does_not_need(entry: str) -> None:
    code = f"import sys; old = set(sys.modules); import {entry}; print(*sys.modules.keys() - old)"
    loaded = output_of(code)
    assert entry in loaded
    assert not set(loaded).intersection(UNWANTED[entry])
