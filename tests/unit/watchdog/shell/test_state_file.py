"""Descriptions of the file types that may be found at the state file's path."""

import stat

import pytest

from watchdog.shell.state_file import kind_of


@pytest.mark.parametrize(
    ("mode", "words"),
    [
        (stat.S_IFDIR, "a directory"),
        (stat.S_IFIFO, "a fifo"),
        (stat.S_IFSOCK, "a socket"),
        (stat.S_IFREG, "a file"),
        (stat.S_IFCHR, "a device"),
        (stat.S_IFBLK, "a device"),
    ],
)
def test_each_file_type_has_a_description_for_error_messages(mode: int, words: str) -> None:
    """The operator must know what to move away."""
    assert kind_of(mode | 0o600) == words
