"""Runs `make install` into a directory, from which machines are booted."""

import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import suppress
from functools import cache
from pathlib import Path

from harness.processes import REPOSITORY

INSTALL_S = 240
PYTHONS = ("/usr/bin/python3", "/usr/local/bin/python3")
NOT_UNDER_MAKE = {k: v for k, v in os.environ.items() if k not in {"MAKEFLAGS", "MAKELEVEL"}}
"""`make test` runs these tests, and a make inside of another one prints more."""


def install(root: Path, python: str = "") -> None:
    subprocess.run(
        ["make", "-s", "install", f"DESTDIR={root}"],
        cwd=REPOSITORY,
        capture_output=True,
        timeout=INSTALL_S,
        check=True,
        env=installing(python),
    )


@cache
def installing(python: str = "") -> dict[str, str]:
    """The environment for `make install`: the libraries come from a directory that is kept.

    Several tests install, and a package index may take a minute each time.
    """
    python = python or everybodys_python()
    lock = REPOSITORY / "requirements.lock"
    ask = [python, "-c", "import sys; print(sys.implementation.cache_tag)"]
    tag = subprocess.run(ask, check=True, capture_output=True, text=True).stdout.strip()
    digest = hashlib.sha256(lock.read_bytes()).hexdigest()[:12]
    wheels = REPOSITORY / "build/wheels" / f"{tag}-{digest}"
    if not wheels.exists():
        wheels.parent.mkdir(parents=True, exist_ok=True)
        fetched = tempfile.mkdtemp(dir=wheels.parent)
        pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "--python", python]
        fetch = [*pip, "download", "-q", "--require-hashes", "-r", str(lock), "-d", fetched]
        subprocess.run(fetch, check=True, capture_output=True, timeout=INSTALL_S)
        with suppress(OSError):  # another run of the tests has created it meanwhile
            Path(fetched).rename(wheels)
        shutil.rmtree(fetched, ignore_errors=True)
    return {
        **NOT_UNDER_MAKE,
        "PYTHON": python,
        "PIP_NO_INDEX": "1",
        "PIP_FIND_LINKS": str(wheels),
    }


def everybodys_python() -> str:
    """A Python that the service's own user can run, too, so not one in a home directory."""
    own = str(Path(sys._base_executable).resolve())  # type: ignore[attr-defined]
    everybodys = (path for path in (own, *PYTHONS) if not path.startswith(("/root/", "/home/")))
    return next((path for path in everybodys if _is_new_enough(path)), own)


def _is_new_enough(python: str) -> bool:
    probe = [python, "-c", "import sys; sys.exit(sys.version_info < (3, 11))"]
    return Path(python).exists() and subprocess.run(probe, check=False).returncode == 0
