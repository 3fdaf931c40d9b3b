"""Options, plug-ins and shared fixtures of the system tests."""

import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import nullcontext, suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from harness import fork_server, release
from harness.disks import mounted
from tests.integration.namespaces import private_network
from tests.support import REPOSITORY
from tests.system.failures import FailureClassifier
from tests.system.file_queue import FileQueue
from tests.system.postgresql.servers import Servers
from tests.system.versions import VersionSelector
from watchdog.cli.demo import host

FOLDER = Path(__file__).parent
INSTALL_S = 240
PYTHONS = ("/usr/bin/python3", "/usr/local/bin/python3")
NOT_UNDER_MAKE = {k: v for k, v in os.environ.items() if k not in {"MAKEFLAGS", "MAKELEVEL"}}
"""`make test` runs these tests, and a make inside of another one prints more."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Options for the lanes (__main__.py)."""
    parser.addoption("--failed-to", help="file for the tests that failed, as JSON")
    parser.addoption("--claims", type=Path, help="directory in which the lanes claim test files")
    parser.addoption("--lane", type=int, default=0, help="number of this lane")
    parser.addoption("--shard", type=int, nargs=2, default=(1, 1), help="a number and a count")
    parser.addoption("--fail-fast", action="store_true", help="stop at the first final failure")


def pytest_configure(config: pytest.Config) -> None:
    """Register the plug-ins of the system tests."""
    config.pluginmanager.register(FailureClassifier(lambda item: FOLDER in item.path.parents))
    config.pluginmanager.register(VersionSelector())
    if claims := config.getoption("--claims", None):
        queue = FileQueue(claims, config.getoption("--lane"), config.getoption("--shard"))
        config.pluginmanager.register(queue)
        os.environ[release.SHARED] = str(claims)  # all lanes share it, and the run deletes it


@pytest.fixture(scope="session", autouse=True)
def _fork_server() -> None:
    """Start it before any test changes what it would inherit."""
    if os.environ.get(fork_server.VARIABLE):
        fork_server.start()


@pytest.fixture(scope="module", autouse=True)
def _own_network(request: pytest.FixtureRequest) -> Iterator[None]:
    """Run each file in a network namespace, so that no other lane can take its loopback ports."""
    needs_host = request.node.get_closest_marker("host_network")
    is_private = not needs_host and host.has(host.Feature.NETWORK_NAMESPACES)
    with private_network() if is_private else nullcontext():
        yield


@cache
def installing() -> dict[str, str]:
    """The environment for `make install`: the libraries come from a directory that is kept.

    Several tests install, and a package index may take a minute each time.
    """
    python = _everybodys_python()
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


@pytest.fixture(scope="session")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A DESTDIR that `make install` has populated once."""
    root = tmp_path_factory.mktemp("stage")
    subprocess.run(
        ["make", "-s", "install", f"DESTDIR={root}"],
        cwd=REPOSITORY,
        capture_output=True,
        timeout=INSTALL_S,
        check=True,
        env=installing(),
    )
    return root


def _everybodys_python() -> str:
    """A Python that the service's own user can run, too, so not one in a home directory."""
    own = str(Path(sys._base_executable).resolve())  # type: ignore[attr-defined]
    everybodys = (path for path in (own, *PYTHONS) if not path.startswith(("/root/", "/home/")))
    return next((path for path in everybodys if _is_new_enough(path)), own)


def _is_new_enough(python: str) -> bool:
    probe = [python, "-c", "import sys; sys.exit(sys.version_info < (3, 11))"]
    return Path(python).exists() and subprocess.run(probe, check=False).returncode == 0


@pytest.fixture
def make_servers():
    """Make PostgreSQL servers on loopback, with extra settings and options of initdb."""
    made = []
    with TemporaryDirectory(prefix="quorumdog-test-") as folder, mounted(Path(folder), "16g"):

        def make(more="", *options):
            made.append(Servers(Path(folder), more, options))
            return made[0]

        yield make
        for servers in made:
            servers.end()
