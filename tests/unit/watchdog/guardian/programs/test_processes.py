"""The mark is read from the text of /proc/PID/limits."""

import pytest

from watchdog.guardian.programs.processes import mark_in

LIMITS = b"""Limit                     Soft Limit           Hard Limit           Units
Max locked memory         8388608              8388608              bytes
Max file locks            5                    4294967297           locks
Max pending signals       96365                96365                signals
"""


def test_the_mark_is_read_from_the_hard_limit_of_file_locks() -> None:
    """A program may change its soft limit, but cannot raise the hard one."""
    assert mark_in(LIMITS) == 4294967297


@pytest.mark.parametrize(
    "text",
    [
        b"",
        LIMITS.replace(b"4294967297", b"unlimited"),
        LIMITS.replace(b"4294967297           locks", b""),
        b"Max file locks",
    ],
)
def test_a_process_without_a_mark_never_matches(text: bytes) -> None:
    """0 means: no mark."""
    assert mark_in(text) == 0
