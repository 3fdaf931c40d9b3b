"""A server's processes show whether it is busy or hung."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import cases
from watchdog.resources.postgresql.activity import is_busy
from watchdog.system.procfs import ProcStat


def processes(states, *ticks):
    used = dict(enumerate(ticks))
    return {n: ProcStat(x, 0, 0, 0, 0, used.get(n, 0), 1, 0, 0) for n, x in enumerate(states)}


@cases(
    ("after", "expected"),
    starved_postmaster=(processes("RS"), True),
    starved_backend=(processes("SSR"), True),
    slow_reads=(processes("SDS"), True),
    lock_contention=(processes("SSS", 0, 100), True),
    frozen_postmaster=(processes("TR", 0, 100), False),
    spinning_postmaster=(processes("RS", 500), False),
    deadlock=(processes("STS"), False),
    gone=({}, False),
)
def test_a_server_is_busy_if_it_accepts_connections_and_works(after, expected):
    assert is_busy(0, processes("SS"), after) == expected
