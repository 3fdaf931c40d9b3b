"""Which data a clone may replace, and which settings it does not inherit.

What a new standby accepts as the primary's configuration.
"""

import json

import pytest

from watchdog.resources.postgresql.rules import requirements
from watchdog.resources.postgresql.rules.cloning import (
    LocalData,
    is_primary,
    login_advice,
    loss,
    node_settings,
    parse_export,
)
from watchdog.resources.postgresql.rules.server import PrimaryRecord


def test_only_files_below_the_configuration_directory_are_accepted():
    files = dict.fromkeys(("/etc/pg/conf.d/a.conf", "/etc/pg/../b.conf", "/etc/pg2/c.conf"), "23")
    reply = {"config": "/etc/pg/main.conf", "data": "/data", "settings": None, "files": files}
    assert parse_export(json.dumps(reply)) == (
        "/etc/pg",
        "main.conf",
        "/data",
        {},
        {"conf.d/a.conf": "#"},
        (),
        None,
    )


SOURCE = PrimaryRecord(0, 7, 2, "a")
STANDBY = LocalData(exists=True, system=7, timeline=2, has_tables=True)
DEFAULT = LocalData(exists=True, system=9, timeline=1, was_primary=True, is_running=True)


@pytest.mark.parametrize(
    ("local", "record", "text"),
    [
        (LocalData(), PrimaryRecord(5, 7, 2, "b"), ""),
        (STANDBY, SOURCE, ""),
        (DEFAULT, SOURCE, ""),
        (STANDBY._replace(timeline=1, was_primary=True), PrimaryRecord(5, 7, 1, "b"), ""),
        (LocalData(exists=True), None, "damaged"),
        (DEFAULT._replace(has_tables=True), None, "another database"),
        (DEFAULT._replace(is_prepared=True), None, "another database"),
        (DEFAULT, PrimaryRecord(5, 9, 1, "b"), "another database"),
        (STANDBY._replace(was_primary=True), None, "last primary"),
        (STANDBY, PrimaryRecord(5, 7, 2, "b"), "last primary"),
        (STANDBY._replace(timeline=3), None, "old primary"),
    ],
)
def test_data_that_may_exist_nowhere_else_is_a_loss(local, record, text):
    found = loss(local, SOURCE, record, "b")
    assert text in found
    assert bool(found) == bool(text)


def test_the_only_running_primary_that_may_be_replaced_is_an_unused_one():
    assert not is_primary(DEFAULT, SOURCE, 7)
    assert is_primary(DEFAULT, None, 9)
    assert is_primary(DEFAULT, PrimaryRecord(5, 9, 1, "b"))
    assert is_primary(DEFAULT._replace(has_tables=True), None)
    assert is_primary(DEFAULT._replace(is_prepared=True), None)


@pytest.mark.parametrize(
    ("theirs", "ours", "wanted"),
    [
        ("*", "localhost", None),
        ("localhost, 10.0.0.1", "", "10.0.0.2,localhost"),
        ("a.example,10.0.0.100", "10.1.0.2", "10.0.0.100,10.0.0.2,10.1.0.2"),
        ("10.0.0.1", "*", "*"),
    ],
)
def test_a_standby_listens_at_its_own_addresses(theirs, ours, wanted):
    name = "listen_addresses"
    found = node_settings(
        {name: theirs}, {name: ours}, ["10.0.0.2"], ["10.0.0.100"], is_member=False
    )
    assert found.get(name) == wanted


@pytest.mark.parametrize(("is_member", "slot"), [(True, "b"), (False, None)])
def test_the_slot_and_the_recovery_target_of_the_primary_are_not_inherited(is_member, slot):
    primary = {"listen_addresses": "*", "primary_slot_name": "a", "recovery_target_name": "x"}
    found = node_settings(primary, {"primary_slot_name": "b"}, [], [], is_member=is_member)
    assert found == {"primary_slot_name": slot, "recovery_target_name": None}


@pytest.mark.parametrize(
    ("error", "remedy"),
    [
        ("timeout expired", "firewall"),
        ("fe_sendauth: no password supplied", "/secret"),
        ("FATAL: no pg_hba.conf entry", "node add"),
        (
            "FATAL: password authentication failed connection to server FATAL: no pg_hba.conf",
            "/secret",
        ),
        ('FATAL: role "x" does not exist', "prepare"),
    ],
)
def test_a_failed_login_has_a_remedy_for_its_cause(error, remedy):
    assert remedy in login_advice(error, "b", "a", "5432", "/secret").splitlines()[1]


def test_a_start_needs_the_configured_directories_outside_run():
    settings = {
        "log_directory": "/unused",
        "unix_socket_directories": '/var/run/postgresql, @abstract, "/srv/sockets"',
        "stats_temp_directory": "/srv/stats",
    }
    found = [path for _, path in requirements.writable_directories(settings)]
    assert found == ["/srv/sockets", "/srv/stats"]
