"""One kill of PostgreSQL as a row."""

from bench.postgres_killed import kill, rss_mib
from bench.query_client import Timestamps
from watchdog.cli.demo.timeline import HolderChange

MS = 1_000_000
VIP = "10.77.0.100"
FOUND = Timestamps(1000 * MS, 1035 * MS, "beta", 17)


def test_the_move_counts_from_the_kill_to_the_next_node() -> None:
    """What came before, what went, and the killed node's own addresses say nothing."""
    changes = [
        HolderChange(900 * MS, "beta", True, VIP),
        HolderChange(1004 * MS, "alpha", False, VIP),
        HolderChange(1010 * MS, "alpha", True, VIP),
        HolderChange(1018 * MS, "beta", True, VIP),
        HolderChange(1019 * MS, "gamma", True, VIP),
    ]
    row = kill("alpha", FOUND, changes)
    assert (row["moved_ms"], row["answered_ms"], row["to"], row["asked"]) == (18, 35, "beta", 17)


def test_an_unobserved_move_has_no_duration() -> None:
    """The answer is there all the same."""
    assert kill("alpha", FOUND, [])["moved_ms"] is None


def test_resident_memory_is_read_from_its_own_line() -> None:
    """VmHWM is the most that it ever was."""
    assert rss_mib("VmHWM:\t 99999 kB\nVmRSS:\t 36352 kB\n") == 35.5
