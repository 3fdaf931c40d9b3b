"""Which row ends an outage."""

from bench.ha.insert_client import Commit
from bench.ha.outage import NS_PER_S, after_loss, after_switchover


def rows(*seconds: tuple[float, float, str]) -> list[Commit]:
    """Rows by the seconds of their begin and end."""
    return [Commit(int(a * NS_PER_S), int(b * NS_PER_S), folder) for a, b, folder in seconds]


def test_an_outage_ends_with_the_first_write_that_began_after_the_failure() -> None:
    """The old primary may have confirmed one just before its end."""
    found = after_loss(rows((0.9, 1.1, "old"), (1.2, 2.5, "new"), (1.3, 2.0, "new")), NS_PER_S)
    assert found == (1.0, "new")
    assert after_loss(rows((0.9, 1.1, "old")), NS_PER_S) is None


def test_a_server_that_recovers_by_itself_ends_the_outage_too() -> None:
    """The client does not care which server takes its rows."""
    assert after_loss(rows((4.0, 4.5, "old")), NS_PER_S) == (3.5, "old")


def test_a_switchover_is_measured_between_the_last_row_and_the_next() -> None:
    """The old primary takes rows until it is stopped."""
    found = rows((1.0, 1.1, "old"), (1.9, 2.0, "old"), (2.1, 2.4, "new"), (2.2, 2.5, "new"))
    assert after_switchover(found, NS_PER_S, "old") == (0.4, "new")
    assert after_switchover(found[:2], NS_PER_S, "old") is None
