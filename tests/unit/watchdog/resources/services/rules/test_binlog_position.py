"""The record that keeps a replica of the mysql agent at its position."""

from watchdog.resources.services.rules.binlog_position import BinlogSource


def test_a_replica_keeps_its_position_until_the_next_promotion() -> None:
    attributes = {"forever::db_REPL_INFO": "10.0.0.1|binlog.1|4"}
    source, alone = BinlogSource("db", "b", attributes), {"b": "starting"}
    assert (source.primary, source.states_for_start(alone)) == ("", alone)
    attributes[source.key] = source.record_for("a")
    assert (source.primary, source.states_for_start(alone)) == ("a", alone | {"a": "promoted"})
    assert source.states_for_start({"c": "promoted"}) == {"c": "promoted"}
    attributes["forever::db_REPL_INFO"] = "10.0.0.1|binlog.2|4"
    assert (source.primary, source.states_for_start(alone)) == ("", alone)
