"""`copy-config` leaves alone what the keeper has chosen for one server."""

from watchdog.resources.postgresql.rules.node_specific import auto_changes


def test_only_an_operators_restart_after_crash_is_copied():
    keepers, operators = {"restart_after_crash": "No"}, {"restart_after_crash": "off"}
    assert not auto_changes(keepers, {}, ())
    assert not auto_changes({}, keepers, ())
    assert auto_changes(operators, {}, ()) == operators
