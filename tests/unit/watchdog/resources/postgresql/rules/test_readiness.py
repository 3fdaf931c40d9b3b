"""Which conditions become problems, on which node, and when.

What keeps clients or other members from using a server, and which node has the fault.
"""

from functools import partial
from typing import Any

import pytest

from tests.task_views import show
from tests.unit.watchdog.resources.postgresql.rules.samples import sample, sender
from watchdog.conditions import postgresql as conditions
from watchdog.conditions.model import Report
from watchdog.resources.postgresql.login_errors import classify
from watchdog.resources.postgresql.rules import stats, streaming
from watchdog.resources.postgresql.rules.login_failure import replication_problem
from watchdog.resources.postgresql.rules.readiness import (
    GraceFilter,
    ReadinessRules,
    ServerSettings,
    commits_wait,
)
from watchdog.resources.postgresql.rules.requirements import rejoin_problems
from watchdog.resources.postgresql.rules.streaming import LocalReplication
from watchdog.resources.postgresql.rules.task_channel import TaskChannel
from watchdog.status.postgresql import NodeProblem, encode

STANDBY = sample(role="standby")
confirming = partial(sender, sync="quorum")


class Observer:
    """One keeper in a cluster whose primary is on `a`."""

    def __init__(self, node: str, members: str = "abc") -> None:
        self.others = {name: f"10.0.0.{ord(name)}" for name in members if name != node}
        self.peers: dict[str, dict[str, object]] = {n: {"standby_name": n} for n in self.others}
        self.channel = TaskChannel()
        show(self.channel, primary="a", peers=self.peers)
        self.channel.publish("standby_name", node)
        self.rules = ReadinessRules(node, {node: "", **self.others}, self.channel, lag_max=1000)
        self.settings = ServerSettings()
        self._grace = GraceFilter()
        self._now_ms = 0

    def after(self, seconds: int, seen: dict[str, Any] | Report) -> list[str]:
        """Poll once a second, and return what is reported at the end."""
        facts, failure, channel, found = {}, None, self.channel, []
        if isinstance(seen, Report):
            failure = seen
        else:
            facts = stats.facts(seen, self.others, self.rules.standby_names())
        for _ in range(seconds):
            self._now_ms += 1000
            new = self.rules.findings(facts, self.settings, failure)
            found = self._grace.update(
                new, self._now_ms, channel.view.primary, is_paused=channel.view.is_paused
            )
        return [f"{finding.node} {finding.problem.code}" for finding in found]


@pytest.mark.parametrize(
    ("seen", "code"),
    [
        (conditions.SERVER_DOWN.report(), "server_down"),
        (STANDBY | {"streaming": False}, "not_streaming"),
        (STANDBY | {"replay_paused": True}, "replay_paused"),
        (STANDBY | {"replay_behind_bytes": 1}, "replay_blocked"),
        (sample(), "not_a_standby"),
    ],
)
def test_a_problem_is_reported_only_while_it_lasts(
    seen: dict[str, Any] | Report, code: str
) -> None:
    """One bad poll raises no alarm, and one good poll clears none."""
    keeper = Observer("b")
    assert keeper.after(60, STANDBY) == keeper.after(2, seen) == []
    assert keeper.after(40, seen) == keeper.after(1, STANDBY) == [f"b {code}"]
    assert keeper.after(1, STANDBY) == []


def test_a_crash_loop_is_reported_although_its_symptoms_alternate() -> None:
    """None of them lasts for its grace period."""
    keeper = Observer("b")
    for _ in range(3):
        keeper.after(3, conditions.SERVER_STARTING.report())
        keeper.after(3, STANDBY | {"streaming": False})
    assert keeper.after(1, conditions.SERVER_DOWN.report()) == ["b server_down"]


def test_a_standby_gets_time_to_follow_a_new_primary() -> None:
    """And has nothing to stream from while there is none."""
    keeper, detached = Observer("b"), STANDBY | {"streaming": False}
    show(keeper.channel, primary=None)
    assert keeper.after(60, detached) == []
    show(keeper.channel, primary="c")
    assert keeper.after(10, detached) == []
    assert keeper.after(1, detached) == ["b not_streaming"]


def test_a_pause_excuses_a_stopped_server_but_not_its_settings() -> None:
    """The operator is still there to correct them."""
    keeper = Observer("b")
    show(keeper.channel, is_paused=True)
    assert keeper.after(60, conditions.SERVER_DOWN.report()) == []
    keeper.settings = ServerSettings({"max_connections": "100"})
    keeper.peers["a"]["limits"] = [200]
    assert keeper.after(1, conditions.SERVER_DOWN.report()) == ["b settings_below_primary"]


@pytest.mark.parametrize(("node", "key"), [("a", "next_limits"), ("c", "limits")])
def test_settings_that_will_be_too_low_are_a_warning(node: str, key: str) -> None:
    """After the primary's next restart, or after a failover to the other standby."""
    keeper = Observer("b")
    keeper.settings = ServerSettings({"max_connections": "100"})
    keeper.peers[node][key] = [200]
    assert keeper.after(60, STANDBY) == []
    (advice,) = keeper.rules.advice(keeper.settings)
    assert f"on {node}: max_connections (100 < 200)" in advice.text


def test_replay_that_advances_is_not_blocked() -> None:
    """A busy standby always has a backlog."""
    keeper = Observer("b")
    for step in range(5):
        busy = STANDBY | {"replay_behind_bytes": 9, "replay_lsn": f"0/{step}"}
        assert keeper.after(20, busy) == []


def test_a_delayed_standby_is_only_a_warning() -> None:
    """It does not even reconnect before it has replayed the WAL on its disk."""
    standby, primary = Observer("b"), Observer("a")
    standby.settings = ServerSettings({"recovery_min_apply_delay": "3600000"})
    waiting = STANDBY | {"replay_behind_bytes": 9, "replay_delayed": True, "streaming": False}
    primary.peers["b"]["awaits_delay"] = True
    assert standby.after(60, waiting) == primary.after(60, sample(sender("c"))) == []
    assert "recovery_min_apply_delay" in "".join(
        x.text for x in standby.rules.advice(standby.settings)
    )


def test_a_primary_needs_no_restart_after_a_recovery_target_was_removed() -> None:
    """Unlike a standby, which still obeys it."""
    primary, standby = Observer("a"), Observer("b")
    primary.settings = standby.settings = ServerSettings({"recovery_target_name": "x"})
    assert primary.after(1, sample()) == []
    assert standby.after(1, STANDBY) == ["b recovery_target_set"]


@pytest.mark.parametrize(
    ("senders", "published", "expected"),
    [
        ([sender("c")], {}, []),
        ([], {}, ["c not_streaming"]),
        ([], {"problems": [{}]}, []),
        ([sender("c", 1)], {}, ["c not_streaming"]),
        ([sender("c", 1001)], {}, ["c lag_exceeded"]),
        ([sender("Own", 1001)], {"standby_name": "own"}, ["c lag_exceeded"]),
        ([sender("own", 1001, address="10.0.0.99")], {}, ["c lag_exceeded"]),
        ([sender("own")], {}, []),
        (
            [sender("x", address="10.0.0.99", is_standby=False)],
            {"standby_name": "c"},
            ["c not_streaming"],
        ),
    ],
)
def test_the_primary_reports_standby_problems_that_only_it_can_see(
    senders: list[dict[str, Any]], published: dict[str, object], expected: list[str]
) -> None:
    """Also for a keeper of version 0.2.0, which publishes nothing."""
    keeper = Observer("a")
    keeper.peers["c"] = published
    assert keeper.after(60, sample(sender("b"), *senders)) == expected


@pytest.mark.parametrize(
    ("members", "names", "blocks"),
    [
        ("abc", "ANY 1 (a, b, c)", ""),
        ("abc", "B, c", ""),
        ("abc", "*", ""),
        ("abcd", "ANY 2 (b, c, d, barman)", ""),
        ("abc", "ANY 1 (b, c, barman)", "failover"),
        ("abc", "ANY 2 (a, b, c)", "commits"),
        ("abc", "b", "commits"),
        ("ab", "ANY 1 (a, b)", "commits"),
    ],
)
def test_synchronous_names_must_work_without_the_primary(
    members: str, names: str, blocks: str
) -> None:
    """The promoted standby cannot confirm its own commits."""
    found = Observer("a", members).after(
        60, sample(*map(confirming, members[1:]), synchronous=names)
    )
    assert found == ([f"a synchronous_blocks_{blocks}"] if blocks else [])


@pytest.mark.parametrize("was_seen", [True, False])
def test_the_application_name_of_an_absent_member_is_not_a_stranger(was_seen: bool) -> None:
    """Its node may be drained and switched off."""
    keeper, names = Observer("a"), "ANY 1 (b, own)"
    if was_seen:
        keeper.peers["c"]["standby_name"] = "own"
        assert keeper.after(60, sample(confirming("b"), confirming("own"), synchronous=names)) == []
    del keeper.peers["c"]
    assert keeper.after(60, sample(confirming("b"), synchronous=names)) == []


@pytest.mark.parametrize(("names", "outsider"), [("*", "debezium"), ("ANY 1 (a, b, c)", "a")])
def test_a_non_member_that_can_confirm_commits_is_a_problem(names: str, outsider: str) -> None:
    """The old WAL sender of a standby that has reconnected is not one."""
    senders = [sender(name, sync="quorum") for name in "bcc"]
    assert Observer("a").after(60, sample(*senders, synchronous=names)) == []
    senders.append(sender(outsider, sync="quorum", address="192.0.2.9"))
    assert Observer("a").after(60, sample(*senders, synchronous=names)) == [
        "a synchronous_bypassed"
    ]


def test_a_delayed_standby_that_does_not_stream_is_a_problem_if_it_is_the_only_one() -> None:
    primary = Observer("a", "ab")
    primary.peers["b"]["awaits_delay"] = True
    assert primary.after(60, sample()) == ["b not_streaming"]


@pytest.mark.parametrize(("rejoin", "count"), [("copy", 0), ("rewind", 1), ("off", 0)])
def test_a_server_needs_either_a_rewind_or_a_clone(rejoin, count) -> None:
    found = rejoin_problems(rejoin, [], can_rewind=False)
    assert len(list(found)) == count


@pytest.mark.parametrize(
    ("names", "confirming"),
    [
        ("", None),
        ("ANY 1 (a, B, c)", (1, ("b", "c"), 1)),
        ("2 (*)", (2, ("b", "c", "d"), 2)),
        ("ANY 2 (b, c, barman)", (1, ("b", "c"), 2)),
    ],
)
def test_the_primary_tells_which_members_a_failover_needs(names, confirming) -> None:
    observer = Observer("a", "abcd")
    facts = stats.facts(sample(synchronous=names), observer.others, {})
    assert observer.rules.confirming(facts) == confirming


ANY4, ANY6, VIP4, VIP6 = "0.0.0.0", "::", "10.0.0.100", "fd00::100"
LOCAL = LocalReplication("a", {"primary_conninfo": "user=repl"})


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
    show(keeper.channel, vips=[VIP4, VIP6])
    keeper.channel.publish("listener", [port, standby])
    assert keeper.after(1, STANDBY) == [], "an older primary publishes nothing"
    keeper.peers["a"]["listener"] = [5432, primary]
    assert keeper.after(1, STANDBY) == found


def test_missing_synchronous_standbys_are_an_outage_even_in_a_pause():
    keeper, seen = Observer("a"), sample(synchronous="ANY 1 (b, c)")
    show(keeper.channel, is_paused=True)
    assert keeper.after(20, seen) == ["a commits_wait"]
    assert keeper.after(20, seen | {"synchronous_commit": "local"}) == []
    assert keeper.after(20, seen | {"standbys": [sender("b", sync="quorum")]}) == []


def test_commits_that_wait_under_an_empty_list_are_blamed_on_the_checkpointer():
    assert "checkpointer" in commits_wait("", ends_by_itself=True).cause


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
    failure = classify(error, {"28P01": "", "28000": ""} if "password" in error else {})
    own, theirs = streaming.attribute_login_problems(
        [("b", replication_problem(LOCAL, "b", failure, is_primary=False))], {}
    )
    assert ["a"] * len(own) + [*theirs] == [node]


def test_a_node_that_alone_reaches_no_server_has_the_fault_itself():
    found = [
        (x, replication_problem(LOCAL, x, classify("timeout expired", None), is_primary=False))
        for x in "bc"
    ]
    own, theirs = streaming.attribute_login_problems(found, {})
    assert ([one.code for one in own], theirs) == (["replication_login_failed"], {})
    confirmed = {"b": {"problems": encode([NodeProblem("c", "server_unreachable", "", "")])}}
    assert streaming.attribute_login_problems(found, confirmed) == ([], dict(found))


@pytest.mark.parametrize(("names", "nodes"), [("*", "bcxy"), ("b, old", "bx"), ("b, c", "bc")])
def test_a_failover_also_needs_the_removed_standbys_that_match_the_list(names, nodes) -> None:
    observer = Observer("a", "abc")
    observer.channel.show(observer.channel.view._replace(removed_standbys={"x": "Old", "y": "y"}))
    facts = stats.facts(sample(synchronous=names), observer.others, {})
    assert observer.rules.confirming(facts).nodes == (*nodes,)
