"""The choice of the demo's temporary directory."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from watchdog.cli.demo import main


@pytest.fixture
def folder() -> Iterator[Path]:
    """Provide a directory with a short path below /tmp or /var/tmp, which have the sticky bit."""
    with tempfile.TemporaryDirectory(prefix="qp-", dir=main.choose("/tmp")) as made:
        yield Path(made)


def test_a_directory_owned_by_the_user_is_chosen(folder: Path) -> None:
    """TMPDIR may be in a home directory that other users cannot enter."""
    assert main.choose(str(folder)) in {str(folder), str(folder.parent)}
    assert main.is_usable(str(folder), is_shared=False)
    assert not main.is_usable(str(folder), is_shared=True)
    folder.chmod(0o755)
    assert main.is_usable(str(folder), is_shared=True)


def test_a_directory_in_which_hooks_would_be_refused_is_skipped(folder: Path) -> None:
    """Many systems have a umask of 002, so the group may write there."""
    folder.chmod(0o775)
    assert main.choose(str(folder)) != str(folder)


@pytest.mark.parametrize("name", ["missing", "x" * main.SIZE_MAX])
def test_a_missing_or_overlong_path_is_skipped(name: str, folder: Path) -> None:
    """The path of a socket is limited to 107 bytes."""
    if name != "missing":
        (folder / name).mkdir()
    assert not main.is_usable(str(folder / name), is_shared=False)
