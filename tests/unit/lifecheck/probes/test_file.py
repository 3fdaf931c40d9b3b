"""The age of a file."""

from lifecheck.probes.file import evaluate


def test_a_file_must_not_be_older_than_allowed() -> None:
    """The text has both ages."""
    assert evaluate("/f", 10.0, 10_000).ok
    late = evaluate("/f", 10.1, 10_000)
    assert not late.ok
    assert late.detail == "/f was written 10.1 s ago, 10 s allowed"
    assert evaluate("/f", 1e9, None).ok


def test_a_modification_time_in_the_future_counts_as_recent() -> None:
    """After the clock was set back, a file may be newer than now."""
    assert evaluate("/f", -500.0, 1) == (True, "/f was written 0.0 s ago")
