"""The members' block in pg_hba.conf, and the password of their role."""

import pytest

from watchdog.plan.model import MemberPlan
from watchdog.resources.postgresql.rules import access
from watchdog.resources.postgresql.rules.access import RolePolicy

MEMBERS = {"a": ["10.0.0.1", "fd00::1"], "b": ["10.0.0.2"]}
RULES = access.rules("repl", RolePolicy(access.EXCLUSIVE), MEMBERS, has_tls=False)


def test_only_single_addresses_are_admitted_and_all_others_rejected():
    assert RULES == [
        'host replication,postgres "repl" 10.0.0.1/32 scram-sha-256  # a',
        'host replication,postgres "repl" fd00::1/128 scram-sha-256  # a',
        'host replication,postgres "repl" 10.0.0.2/32 scram-sha-256  # b',
        'host replication,all "repl" all reject',
    ]


@pytest.mark.parametrize(
    "text",
    [
        "",
        "host all all all reject",
        "include_dir hba.d\n",
        "# \udce9\r\nlocal all all peer\r\n",
        "local all \\\n all peer \\",
    ],
)
def test_a_new_block_precedes_the_unchanged_file(text):
    changed = access.with_block(text, RULES)
    assert changed.startswith(access.BEGIN)
    assert changed.endswith(f"\n{text}")
    assert changed.count("\r\n") in (0, changed.count("\n"))
    assert access.with_block(changed, RULES) == changed
    assert access.admitted(changed) == MEMBERS


def test_a_rule_above_the_block_stays_there():
    own = "host replication repl 10.9.9.9/32 md5  # backup\n"
    changed = access.with_block(own + access.with_block("", RULES), RULES[2:])
    assert changed.startswith(own)
    assert access.admitted(changed) == {"b": ["10.0.0.2"]}


@pytest.mark.parametrize("rest", ["", access.with_block("", RULES)])
def test_a_lost_end_marker_deletes_no_rule(rest):
    with pytest.raises(ValueError, match="once each"):
        access.with_block(f"{access.BEGIN}\nlocal all all peer\n{rest}", RULES)


def test_second_links_and_hosts_count_but_not_the_second_link_of_a_replaced_machine():
    configured = [
        MemberPlan(name, f"10.0.0.{n}", 1, 1, 1, is_witness=False, second_address=f"FD00:0::{n}")
        for n, name in enumerate("abc", 1)
    ]
    servers, hosts = {"a": "10.0.0.1", "b": "10.0.0.22"}, {"a": ["10.1.0.1"], "c": ["10.1.0.3"]}
    assert access.member_addresses(servers, configured, hosts) == {
        "a": ["10.0.0.1", "fd00::1", "10.1.0.1"],
        "b": ["10.0.0.22"],
    }


@pytest.mark.parametrize(
    "verifier",
    ["md53175bce1d3201d16594cebf9d7eb3f9d", access.scram_verifier("postgres", b"salt", 7)],
)
def test_a_password_is_compared_with_either_kind_of_verifier(verifier):
    assert access.is_password_of(verifier, "postgres", "postgres")
    assert not access.is_password_of(verifier, "postgres", "other")
