"""The row check finds every durability violation and reports no false ones."""

import pytest

from tests.nemesis.rows import NS, Durability, Outcome, RowOrigin, Write, faults, two_primaries

ALPHA = RowOrigin("alpha", 1, 7)
BETA = RowOrigin("beta", 2, 7)
SYNCHRONOUS = Durability()


def write(number, place=ALPHA, outcome=Outcome.ACKNOWLEDGED):
    """A row that was sent at second `number`, and answered half a second later."""
    return Write(number, number * NS, number * NS + NS // 2, outcome, place)


def judged(writes, beta, alpha=None, promise=SYNCHRONOUS):
    """Return the violations found when beta is the primary with these rows."""
    tables = {"beta": dict(beta), "alpha": dict(beta if alpha is None else alpha)}
    return faults(writes, tables, "beta", promise)


def test_nothing_is_wrong_when_every_acknowledged_row_is_there():
    """Rows whose answer was lost may be there or not."""
    unknown = [write(3, None, Outcome.UNKNOWN), write(4, None, Outcome.UNKNOWN)]
    writes = [write(1), write(2), *unknown, write(5, BETA)]
    assert judged(writes, {1: ALPHA, 2: ALPHA, 3: ALPHA, 5: BETA}) == []


def test_an_acknowledged_row_that_is_missing_is_lost():
    """The promise of synchronous replication."""
    (fault,) = judged([write(1), write(2)], {1: ALPHA})
    assert fault == "LOST 1 rows (2): acknowledged, but not there"


def test_a_row_that_was_acknowledged_with_a_warning_may_be_missing():
    """The server has warned that no standby may have it."""
    assert judged([write(1), write(2, outcome=Outcome.WARNED)], {1: ALPHA}) == []


def test_the_last_rows_of_an_asynchronous_primary_may_be_missing():
    """Those of the promised time before its last one."""
    writes = [*map(write, range(1, 8)), write(8, BETA)]
    table = {1: ALPHA, 2: ALPHA, 3: ALPHA, 4: ALPHA, 5: ALPHA, 8: BETA}
    assert judged(writes, table, promise=Durability(loss_s=1.5)) == []
    del table[5], table[4]
    (fault,) = judged(writes, table, promise=Durability(loss_s=1.5))
    assert fault.startswith("LOST 2 rows (4, 5)")


def test_a_hole_in_the_rows_is_never_allowed():
    """A later row of the same server is there, so replication had passed this one."""
    faults_found = judged(
        [write(1), write(2), write(3)], {1: ALPHA, 3: ALPHA}, None, Durability(9.0)
    )
    assert faults_found == ["LOST 1 rows (2): later rows of the same server are there"]


def test_a_refused_row_must_not_be_there():
    """The client may have written it again."""
    (fault,) = judged([write(1, None, Outcome.REFUSED)], {1: ALPHA})
    assert "although refused" in fault


def test_a_standby_with_other_rows_than_the_primary_has_diverged():
    """An old primary that was not rewound, for example."""
    more = {1: ALPHA, 2: ALPHA}
    (fault,) = judged([write(1)], {1: ALPHA}, more)
    assert fault == "DIVERGED: 1 rows (2) on alpha, but not on beta"


def test_two_servers_on_one_timeline_are_two_primaries():
    """Even if both have rows that no client saw confirmed."""
    other = RowOrigin("beta", 1, 7)
    found = judged([write(1)], {1: ALPHA, 3: other}, {1: ALPHA, 2: ALPHA})
    assert "TWO PRIMARIES: alpha and beta wrote on timeline 1" in found


@pytest.mark.parametrize("outcome", [Outcome.ACKNOWLEDGED, Outcome.WARNED])
def test_an_old_primary_that_accepts_writes_after_the_new_one_is_detected(outcome):
    """It does not matter whether the row survives."""
    writes = [write(1), write(2, BETA), write(3, ALPHA, outcome)]
    found = judged(writes, {1: ALPHA, 2: BETA, 3: ALPHA})
    assert found == [
        "TWO PRIMARIES: alpha took row 3 on timeline 1 after beta had begun timeline 2"
    ]


def test_a_row_in_flight_during_the_failover_is_not_an_error():
    """It was sent before the new primary confirmed anything."""
    late = Write(2, 2 * NS, 9 * NS, Outcome.ACKNOWLEDGED, ALPHA)
    writes = [write(1), late, write(3, BETA)]
    assert judged(writes, {1: ALPHA, 2: ALPHA, 3: BETA}) == []


@pytest.mark.parametrize(("order", "count"), [("aabb", 0), ("aba", 1), ("abab", 1), ("abA", 0)])
def test_a_second_primary_is_found_although_it_commits_nothing(order: str, count: int) -> None:
    """A server may lead again, but only on a new timeline."""
    places = {"a": RowOrigin("a", 1, 7), "b": RowOrigin("b", 2, 7), "A": RowOrigin("a", 3, 7)}
    probes = [Write(0, 2 * n, 2 * n + 1, Outcome.PROBED, places[x]) for n, x in enumerate(order)]
    assert len(two_primaries(probes, [])) == count
