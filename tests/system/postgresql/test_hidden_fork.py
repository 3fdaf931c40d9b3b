"""A timeline that two servers have begun at the same position is not their common history."""

from tests.system.postgresql.test_rejoin import put
from watchdog.resources.postgresql.markers import STANDBY_SIGNAL


def test_a_server_that_was_promoted_twice_is_not_rewound_without_a_comparison(make_servers):
    servers = make_servers("", "-k")
    servers.copy()
    servers.wait("a", "select state from pg_stat_replication", "streaming")
    for table in ("on_timeline_2", "on_timeline_3"):
        servers.stop("a")
        if table == "on_timeline_2":
            servers.ask("b", "select pg_promote()")
        put(servers.data("a") / STANDBY_SIGNAL, "")
        servers.start("a")
        servers.ask("a", "select pg_promote()")
        servers.ask("a", f"create table {table} ()")
    servers.ask("b", "select pg_switch_wal(); checkpoint; " * 2)
    assert "have begun timeline 2" in servers.work("rejoin", "a", "b", rejoin="rewind")
