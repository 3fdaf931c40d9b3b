"""Memory for less privileged processes: they can read it, and no process can change it."""

import os

import pytest

from watchdog.guardian import main
from watchdog.guardian.storage import sealed_memory


def test_sealed_memory_can_be_read_and_not_changed() -> None:
    """The next node process gets the same plan."""
    fd = sealed_memory.sealed("plan", b"x" * 100_000)
    assert os.read(fd, 1 << 20) == b"x" * 100_000
    again = os.open(f"/proc/self/fd/{fd}", os.O_RDWR)
    for change in (
        lambda: os.pwrite(again, b"y", 0),
        lambda: os.ftruncate(again, 0),
        lambda: os.pwrite(again, b"y", 100_000),
    ):
        with pytest.raises(PermissionError):
            change()
    assert not os.get_inheritable(fd)
    os.close(again)
    os.close(fd)


def test_the_authkey_is_passed_as_raw_bytes(tmp_path) -> None:
    """A key file may have the bytes themselves or hex digits; both are the same key."""
    key = bytes(range(100, 132))
    for content in (key, key.hex().encode() + b"\r\n"):
        (tmp_path / "authkey").write_bytes(content)
        fd = main._key_memory(str(tmp_path / "authkey"))
        assert os.read(fd, 100) == key
        os.close(fd)
