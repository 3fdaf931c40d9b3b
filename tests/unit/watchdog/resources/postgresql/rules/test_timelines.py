"""Timeline histories."""

from watchdog.resources.postgresql.rules import timelines

HISTORY = (
    "1\t0/3000060\tno recovery target specified\n\n2\t0/5000000\tno recovery target specified\n"
)


def test_the_history_gives_the_switch_point_of_a_timeline() -> None:
    """A server with WAL beyond that point cannot follow."""
    assert [span.end for span in timelines.parse_lineage(3, HISTORY)] == [
        0x3000060,
        0x5000000,
        None,
    ]
