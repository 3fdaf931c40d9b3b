"""Where the socket may be created; tests/integration/ipc/test_server.py tests the server."""

import os
import stat
from pathlib import Path

import pytest

from ipc.binding import SocketPathError, bind


def test_socket_is_made_for_owner_and_group_only(tmp_path: Path) -> None:
    """Other users of the machine have no access to the cluster."""
    path = tmp_path / "s"
    with bind(path, os.getegid()):
        assert stat.S_IMODE(path.stat().st_mode) == 0o660


def test_a_stale_socket_is_replaced(tmp_path: Path) -> None:
    """A killed daemon leaves its socket behind."""
    path = tmp_path / "s"
    bind(path).close()
    with bind(path):
        assert path.is_socket()


def test_socket_in_use_is_not_replaced(tmp_path: Path) -> None:
    """A second daemon must not take over the clients of the first one."""
    path = tmp_path / "s"
    with bind(path), pytest.raises(SocketPathError, match="another daemon"):
        bind(path)


def test_file_in_the_way_is_never_removed(tmp_path: Path) -> None:
    """A file is never removed only because of its name."""
    path = tmp_path / "s"
    path.write_text("precious")
    with pytest.raises(SocketPathError, match="not a socket owned by this daemon"):
        bind(path)
    assert path.read_text() == "precious"


def test_symlink_in_the_way_is_never_followed(tmp_path: Path) -> None:
    """It could point to the socket of another program."""
    with bind(tmp_path / "other"):
        (tmp_path / "s").symlink_to(tmp_path / "other")
        with pytest.raises(SocketPathError, match="not a socket owned by this daemon"):
            bind(tmp_path / "s")


def test_an_overlong_path_is_refused_with_the_limit(tmp_path: Path) -> None:
    """The error of the kernel does not mention the limit."""
    with pytest.raises(SocketPathError, match="107 bytes"):
        bind(tmp_path / ("x" * 108))


def test_missing_directory_is_named(tmp_path: Path) -> None:
    """The error says what failed, where and why, and what to check."""
    with pytest.raises(SocketPathError, match="No such file"):
        bind(tmp_path / "none" / "s")
