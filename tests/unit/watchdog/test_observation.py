"""An observation that failed is neither yes nor no."""

import errno

import pytest

from watchdog.observation import unreadable


def test_an_unknown_answer_names_its_subject_and_cannot_be_used_as_a_condition():
    unknown = unreadable("/proc/7/cwd", OSError(errno.EACCES, "Permission denied"))
    with pytest.raises(AssertionError, match="cannot read /proc/7/cwd: Permission denied"):
        bool(unknown)
