"""What keeps clients or other members from using a server, and which node has the fault."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.samples import sample, sender
from tests.unit.watchdog.resources.postgresql.rules.test_readiness import STANDBY, Observer
from watchdog.resources.postgresql.rules import logins
from watchdog.resources.postgresql.rules.local_state import LocalState
from watchdog.status.postgresql import NodeProblem, encode

ANY4, ANY6, VIP4, VIP6 = "0.0.0.0", "::", "10.0.0.100", "fd00::100"
LOCAL = LocalState("a", {"primary_conninfo": "user=repl"})


@pytest.mark.parametrize(
    ("primary", "standby", "port", "found"),
    [
        ([ANY4, ANY6], [VIP4, VIP6], 5432, []),
        ([ANY4], [ANY4], 5432, []),
        (["10.0.0.1"], ["10.0.0.2"], 5433, []),
        (["10.0.0.1"], ["127.0.0.1", "::1"], 5432, ["b not_listening"]),
        ([ANY4], ["10.0.0.2"], 5432, ["b not_listening"]),
        ([ANY4, ANY6], [ANY4], 5432, ["b not_listening"]),
        ([ANY4], [ANY4], 5433, ["b port_differs"]),
    ],
)
def test_a_standby_must_answer_at_the_vips_of_the_primary(primary, standby, port, found):
    keeper = Observer("b")
    keeper.state.vips = [VIP4, VIP6]
    keeper.state.publish("listener", [port, standby])
    assert keeper.after(1, STANDBY) == [], "an older primary publishes nothing"
    keeper.peers["a"]["listener"] = [5432, primary]
    assert keeper.after(1, STANDBY) == found


def test_missing_synchronous_standbys_are_an_outage_even_in_a_pause():
    keeper, seen = Observer("a"), sample(synchronous="ANY 1 (b, c)")
    keeper.state.is_paused = True
    assert keeper.after(20, seen) == ["a commits_wait"]
    assert keeper.after(20, seen | {"synchronous_commit": "local"}) == []
    assert keeper.after(20, seen | {"standbys": [sender("b", sync="quorum")]}) == []


def test_waiting_commits_are_an_outage_only_if_nothing_advances():
    keeper = Observer("a")
    for number in range(30):
        sessions = {"free": 1, "awaits_standby": str(number), "awaits_disk": True}
        busy = sample(sender("b"), sender("c"), sessions=sessions, flush_lsn=f"1/{number}")
        assert keeper.after(1, busy) == []
    assert keeper.after(10, busy) == ["a commits_stalled", "a commits_wait"]


@pytest.mark.parametrize(
    ("error", "node"),
    [
        ("Connection refused Is the server running on that host", "b"),
        ("timeout expired", "b"),
        ("FATAL: no pg_hba.conf entry for replication connection", "b"),
        ("SSL error: certificate verify failed", "b"),
        ("FATAL: password authentication failed FATAL: no pg_hba.conf entry", "a"),
        ('root certificate file "root.crt" does not exist', "a"),
        ("Network is unreachable", "a"),
    ],
)
def test_a_failed_login_is_a_problem_of_the_node_with_the_fault(error, node):
    own, theirs = logins.attributed(
        [("b", logins.login_problem(LOCAL, "b", error, is_primary=False))], {}
    )
    assert ["a"] * len(own) + [*theirs] == [node]


def test_a_node_that_alone_reaches_no_server_has_the_fault_itself():
    found = [(x, logins.login_problem(LOCAL, x, "timeout expired", is_primary=False)) for x in "bc"]
    own, theirs = logins.attributed(found, {})
    assert ([one.code for one in own], theirs) == ([logins.FAILED], {})
    confirmed = {"b": {"problems": encode([NodeProblem("c", logins.UNREACHABLE, "", "")])}}
    assert logins.attributed(found, confirmed) == ([], dict(found))
