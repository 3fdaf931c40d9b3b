"""Key files are replaced atomically, and only their owner can read them."""

from pathlib import Path

import pytest

from watchdog.system import private_file


def test_a_temporary_file_left_by_a_crash_is_replaced(tmp_path: Path) -> None:
    (tmp_path / ".key.draft").write_bytes(b"a longer half")
    private_file.replace(tmp_path / "key", b"new")
    assert private_file.read(tmp_path / "key", 100) == b"new"
    assert [path.stat().st_mode & 0o777 for path in tmp_path.iterdir()] == [0o600]


def test_a_failed_write_leaves_no_copy_of_the_key(tmp_path: Path) -> None:
    (tmp_path / "key").mkdir()
    with pytest.raises(IsADirectoryError):
        private_file.replace(tmp_path / "key", b"new")
    assert list(tmp_path.iterdir()) == [tmp_path / "key"]
