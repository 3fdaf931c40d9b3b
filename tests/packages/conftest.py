"""The Debian packages that the tests share."""

import subprocess
from pathlib import Path

import pytest

from tests.support import REPOSITORY


@pytest.fixture(scope="session")
def packages(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """Build the package, and a copy with a later version."""
    folder = tmp_path_factory.mktemp("packages")
    subprocess.run(["make", "-s", "deb", f"DEB_DIR={folder}"], cwd=REPOSITORY, check=True)
    (first,) = folder.glob("*.deb")
    contents, later = folder / "contents", folder / "later.deb"
    subprocess.run(["dpkg-deb", "-R", first, contents], check=True)
    control = contents / "DEBIAN/control"
    control.write_text(control.read_text().replace("\nVersion: 0.", "\nVersion: 1."))
    subprocess.run(["dpkg-deb", "-Zxz", "-z0", "--build", contents, later], check=True)
    return first, later
