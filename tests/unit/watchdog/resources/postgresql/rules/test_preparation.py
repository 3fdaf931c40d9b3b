"""The plan of `quorumdog postgresql prepare`, and the standby list that it requests."""

import pytest

from watchdog.resources.postgresql.rules import access, names_override, preparation, synchronous
from watchdog.resources.postgresql.rules.access import RolePolicy
from watchdog.resources.postgresql.rules.preparation import Request, Role, ServerFacts, plan
from watchdog.resources.postgresql.rules.synchronous import StandbyList, managed

MEMBERS = {"a": ["10.0.0.1"], "b": ["10.0.0.2"]}
REQUEST = Request("a", "repl", "/secret", MEMBERS, ["10.0.0.1", "10.0.0.100"], 1024)
POLICY = RolePolicy(access.EXCLUSIVE)
SETTINGS = {
    "listen_addresses": "*",
    "wal_level": "logical",
    "max_wal_senders": "10",
    "max_replication_slots": "10",
    "wal_log_hints": "on",
    "hot_standby": "on",
    "full_page_writes": "on",
    "wal_keep_size": "2048",
    "data_checksums": "off",
    "data_directory": "/pg",
    "hba_file": "/pg/pg_hba.conf",
    "primary_conninfo": "host=b user=repl passfile=/pg/quorumdog.pgpass",
    "ssl": "off",
    "synchronous_standby_names": "",
}


def server(**values):
    """A prepared server, except for these settings."""
    hba = access.with_block("", access.rules("repl", POLICY, MEMBERS, has_tls=False))
    settings, role = SETTINGS | values, Role(POLICY, has_password=True)
    return ServerFacts(
        settings,
        settings,
        hba,
        role,
        [],
        has_passfile=True,
        host_addresses={"db1": ["10.0.0.1"]},
    )


def test_a_prepared_server_needs_nothing():
    assert not any(plan(REQUEST, server()))
    assert not any(plan(REQUEST, server(wal_log_hints="off", data_checksums="on")))


@pytest.mark.parametrize(
    ("present", "vips", "is_kept"),
    [
        ("localhost", [], False),
        ("", [], False),
        ('localhost, "db1"', [], True),
        ("10.0.0.1,10.0.0.100", ["10.0.0.100"], False),
        ("0.0.0.0", ["10.0.0.100"], True),
        ("0.0.0.0", ["fd00::100"], False),
        ("0.0.0.0, ::", ["fd00::100"], True),
    ],
)
def test_listen_addresses_are_kept_if_they_suffice(present, vips, is_kept):
    steps = plan(REQUEST._replace(listens_at=["10.0.0.1", *vips]), server(listen_addresses=present))
    assert steps.settings == ({} if is_kept else {"listen_addresses": "*"})


def test_wal_level_is_raised_before_the_senders_that_need_it():
    steps = plan(REQUEST, server(wal_level="minimal", max_wal_senders="0", wal_keep_size="0"))
    assert list(steps.settings) == ["wal_level", "max_wal_senders", "wal_keep_size"]
    assert steps.restart_for == ["wal_level", "max_wal_senders"]


def test_a_postponed_restart_is_all_that_remains():
    steps = plan(REQUEST, server(wal_log_hints="off")._replace(configured=SETTINGS))
    assert (steps.settings, steps.restart_for) == ({}, ["wal_log_hints"])


def test_an_existing_role_keeps_its_md5_password_and_its_other_clients():
    facts = server(ssl="on")._replace(role=Role(RolePolicy(is_md5=True), has_password=True))
    steps = plan(REQUEST, facts)
    assert not steps.sets_password
    assert [rule.split()[:5:4] for rule in steps.rules] == [["hostssl", "md5"]] * 2


def test_a_superuser_is_not_used_for_replication():
    with pytest.raises(ValueError, match="is a superuser"):
        plan(REQUEST, server()._replace(role=Role(POLICY, has_password=True, is_superuser=True)))


def test_tls_options_are_kept_and_no_secret_is_printed():
    facts = server(primary_conninfo="host=b password=hush sslpassword=hush sslmode=verify-full")
    steps = plan(REQUEST, facts)
    assert "verify-full" in steps.settings["primary_conninfo"]
    assert "hush" not in str(list(preparation.describe(steps, REQUEST, facts)))


def test_trust_rules_that_become_reachable_are_pointed_out():
    facts = server(listen_addresses="localhost")._replace(trusted=["all"])
    (warning,) = preparation.warnings(plan(REQUEST, facts), REQUEST, facts)
    assert "without a password" in warning


def test_synchronous_replication_is_only_requested_and_its_cost_explained():
    request = REQUEST._replace(synchronous=1)
    steps = plan(request, server())
    assert not steps.settings
    assert steps.statements == [f'ALTER ROLE "repl" SET {access.STANDBYS} = 1']
    assert "all commits wait" in next(preparation.warnings(steps, request, server()))


def test_an_operators_list_is_cleared_only_on_request():
    facts = server(synchronous_standby_names="b")
    assert not any(plan(REQUEST, facts))
    assert plan(REQUEST._replace(synchronous=0), facts).settings == {names_override.NAMES: ""}
    with pytest.raises(ValueError, match="already set"):
        plan(REQUEST._replace(synchronous=1), facts)


@pytest.mark.parametrize(
    ("text", "need", "members", "senders", "wanted"),
    [
        ("", 1, "bc", {"b": 9}, managed(1, "ab")),
        ("", 2, "bc", {"b": 9, "c": 0}, None),
        ("", 1, "b", {"backup": 9}, None),
        ("", 1, "b", {"b": 8}, None),
        (managed(1, "ab"), 1, "bc", {"b": 9, "c": 9}, managed(1, "abc")),
        (managed(1, "abc"), 1, "bc", {"b": 9}, None),
        (managed(1, "abc"), 1, "b", {"b": 9, "c": 9}, None),
        (managed(2, "abc"), 2, "b", {"b": 9}, None),
        ('ANY 1 ("a", "b")', 1, "bc", {"b": 9, "c": 9}, None),
    ],
    ids=[
        "enough",
        "catching up",
        "non-member",
        "behind",
        "added",
        "down",
        "removed but connected",
        "too few left",
        "the operator's",
    ],
)
def test_the_list_changes_only_for_standbys_that_can_confirm(text, need, members, senders, wanted):
    assert StandbyList().step(text, need, "a", {*members}, senders, 9) == (wanted or text)


def test_a_removed_standby_stays_listed_until_another_has_its_commits():
    rule, text = StandbyList(), managed(1, "abc")
    assert rule.step(text, 1, "a", {"b"}, {"b": 1, "c": 5}, 5) == text
    assert rule.step(text, 1, "a", {"b"}, {"b": 5}, 10) == text
    assert rule.step(text, 1, "a", {"b"}, {"b": 9}, 20) == text
    assert rule.step(text, 1, "a", {"b"}, {"b": 10}, 30) == managed(1, "ab")


def test_a_member_without_a_daemon_stays_listed_but_is_not_added():
    assert synchronous.member_names(managed(1, "ab"), "bcd", {"d": "Pg-4"}) == {"b", "pg-4"}
