"""`quorumdog why` explains an ongoing outage, and neither loses nor invents moves."""

import pytest

from tests.unit.watchdog.history.answering import FakeDaemon
from tests.unit.watchdog.history.nodes import Cluster, Node
from watchdog.cli.monitoring.history import lines
from watchdog.history.causes import explain
from watchdog.history.moves import CurrentState, NodeHistory, find, joined
from watchdog.history.reading import all_moves, last_move, nearest_move, run, why_json
from watchdog.status.legacy import VIP_ANSWERS
from watchdog.status.reasons import Reason, ReasonCode

UNHEALTHY = "unhealthy: db: refused"
HOUR_MS = 3_600_000


def why(histories):
    return explain(find(histories)[-1], histories)


def routes(histories):
    return [f"{move.former}>{move.winner}" for move in find(histories)]


def asked_on_c(cluster, state, **faults):
    a, b, c = cluster.histories(**faults)
    return [c._replace(current=state), a, b]


def check_down_everywhere():
    cluster = Cluster()
    cluster.a.say("check_down", part="lifecheck", check="db", reason="refused")
    cluster.resign("a", 5, UNHEALTHY)
    return cluster


def keep_logging(cluster, ms):
    for _ in range(100):
        cluster.clock.wait(ms // 100)
        for node in cluster.nodes.values():
            node.say("reloaded")


def test_an_outage_is_explained_with_what_prevents_a_takeover():
    cluster = check_down_everywhere()
    unfit = (
        ("a", Reason(ReasonCode.UNHEALTHY, "db: refused")),
        ("b", Reason(ReasonCode.DRAINED, "drained by root")),
        ("c", Reason(ReasonCode.WITNESS, "witness")),
    )
    state = CurrentState(cluster.clock.ms, "", 3, 2, unfit, (), (("b", "VIP_CONFLICT"),))
    found = why(asked_on_c(cluster, state))
    first, *rest = lines(found)
    assert first.endswith("OUTAGE: no node has the VIPs since a lost them")
    assert rest[:6] == [
        "  first:    on a, the check db went down: refused",
        "  then:     a gave up the VIPs; no node has taken over",
        "  away:     not over yet",
        "  now:      a cannot take over: db: refused",
        "  now:      b cannot take over: drained by root",
        "  now:      b has the alarm VIP_CONFLICT",
    ]
    body = why_json(found)
    assert (body["state"], body["from"], body["to"]) == ("outage", "a", "")
    assert isinstance(body["term"], int), "a field keeps the type that it has after a move"


@pytest.mark.parametrize("winner", ["a", "b"])
def test_a_long_outage_has_its_cause_and_length_after_the_repair(winner):
    cluster = check_down_everywhere()
    began_ms = cluster.clock.ms
    keep_logging(cluster, HOUR_MS)
    during = run(last_move(), FakeDaemon(cluster.histories(), size=20).history)
    assert explain(during.move, during.histories).cause == "on a, the check db went down: refused"
    cluster.elect(winner, 6, "a", UNHEALTHY)
    keep_logging(cluster, HOUR_MS)
    for steps in (last_move(), nearest_move(began_ms + 60_000)):
        details = run(steps, FakeDaemon(cluster.histories(), size=20).history)
        found = explain(details.move, details.histories)
        assert (found.move.winner, found.cause) == (winner, "on a, the check db went down: refused")
        assert HOUR_MS < found.away_ms < HOUR_MS + 1000
        assert found.away_bound == "at_least"


def test_the_list_of_moves_has_an_outage_that_began_before_its_period():
    cluster = check_down_everywhere()
    keep_logging(cluster, 48 * HOUR_MS)
    daemon = FakeDaemon(cluster.histories(), size=20)
    histories = run(all_moves(cluster.clock.ms - HOUR_MS), daemon.history)
    assert why(histories).cause == "on a, the check db went down: refused"


def test_a_dead_coordinator_without_a_successor_is_an_outage():
    cluster = Cluster()
    cluster.c.say("coordinator_lost", was="a", epoch=5, reason="fell silent", silent_ms=1100)
    lost = tuple((name, Reason(ReasonCode.SILENT, "silent")) for name in "ab")
    state = CurrentState(cluster.clock.ms, "", 1, 2, (), lost)
    found = why(asked_on_c(cluster, state, a="down", b="down"))
    assert found.cause.startswith("a stopped responding")
    assert found.now[0] == "c has no quorum: it reaches 1 of the 2 votes that it needs"
    assert "no reachable node has the VIPs" in next(lines(found)), "c may be the one cut off"


def test_a_coordinator_whose_vip_still_answers_is_not_reported_as_dead():
    cluster = Cluster()
    cluster.c.say("coordinator_lost", was="a", epoch=5, reason="fell silent", silent_ms=1100)
    state = CurrentState(
        cluster.clock.ms, "", 1, 2, waiting=f"{VIP_ANSWERS} (10.0.0.100)", vip_answers=True
    )
    found = why(asked_on_c(cluster, state, a="down", b="down"))
    assert next(lines(found)).endswith(": no coordinator is reachable, but the VIP still answers")
    assert found.cause == "a stopped responding to c, but is probably running"
    assert found.hint.startswith("firewall rules")


def test_a_daemon_of_an_earlier_version_shows_an_outage_by_its_lost_quorum():
    cluster = Cluster()
    cluster.c.say("quorum_lost")
    assert routes(asked_on_c(cluster, None, a="down", b="down"))[-1] == "a>"


def test_a_node_that_has_not_found_the_coordinator_yet_reports_no_outage():
    cluster = Cluster()
    cluster.c.start()
    assert routes(asked_on_c(cluster, CurrentState(cluster.clock.ms, "", 3, 2))) == [">a"]


def test_the_files_of_a_stopped_coordinator_show_no_outage():
    """Its successor is not in them."""
    cluster = Cluster()
    cluster.resign("a", 5, "stop", "b")
    a, b, c = cluster.histories(b="not queried", c="not queried")
    found = why([a._replace(is_offline=True), b, c])
    assert found.move.winner == "a"
    assert found.since[0].endswith("the coordinator stepped down: the daemon of a was stopped")


def test_a_quorum_lost_to_stopped_daemons_is_not_blamed_on_the_network():
    cluster = Cluster()
    voters = "b: granted one of 90000 ms ago, silent; c: granted one of 905 ms ago, stopped"
    cluster.a.say("lease_lost", why=f"last round 35 ms ago; {voters}")
    cluster.resign("a", 5, "lease_lost")
    found = why(cluster.histories())
    assert found.cause == (
        "a lost its quorum, because the daemon was stopped on c (no reply from b for 90000 ms)"
    )
    assert "network" not in found.hint


def test_a_daemon_that_was_stopped_long_ago_is_not_blamed_for_a_partition():
    cluster = Cluster()
    voters = "b: granted one of 900 ms ago, silent; c: granted one of 90000 ms ago, stopped"
    cluster.a.say("lease_lost", why=f"last round 35 ms ago; {voters}")
    cluster.resign("a", 5, "lease_lost")
    found = why(cluster.histories())
    assert found.cause.endswith("(no reply from b for 900 ms; the daemon of c was stopped)")
    assert "network" in found.hint


@pytest.mark.parametrize("off", ["", "a", "b", "ab"])
def test_every_move_is_known_while_its_nodes_are_off(off):
    cluster = Cluster()
    for term, (former, winner) in enumerate(("ab", "ba", "ab", "ba", "ab"), 6):
        cluster.resign(former, term - 1, f"move {term}", winner)
        cluster.elect(winner, term, former, f"move {term}")
    moves = find(cluster.histories(**dict.fromkeys(off, "down")))[-5:]
    assert [(m.former + m.winner, m.reason.text) for m in moves] == [
        (route, f"move {term}") for term, route in enumerate(("ab", "ba", "ab", "ba", "ab"), 6)
    ]


def test_a_witness_knows_that_the_same_node_took_the_vips_back():
    cluster = Cluster()
    cluster.c.say("coordinator_lost", was="a", epoch=5, reason="fell silent")
    cluster.c.say("coordinator_returned", coordinator="a", epoch=5, term=7)
    assert routes(cluster.histories(a="down", b="down")) == [], "only c was away"
    cluster.c.say("coordinator_lost", was="a", epoch=5, reason=UNHEALTHY, had_vips=True)
    cluster.clock.wait(9000)
    cluster.c.say("coordinator_returned", coordinator="a", epoch=8, term=8)
    found = why(cluster.histories(a="down", b="down"))
    assert (found.move.former, found.move.winner, found.move.reason.text) == ("a", "a", UNHEALTHY)
    assert (found.away_ms, found.away_bound) == (9001, "at_least")


@pytest.mark.parametrize("is_legacy", [False, True])
def test_a_node_that_never_took_the_vips_is_not_a_move_when_it_is_off(is_legacy):
    cluster = Cluster()
    cluster.resign("a", 5, "stop")
    cluster.c.say("coordinator_changed", coordinator="b", was="a", reason="stop", term=6)
    if not is_legacy:
        cluster.c.say("coordinator_lost", was="b", epoch=6, reason="vip_conflict", had_vips=False)
    cluster.elect("c", 7, "b", "b handed over" if is_legacy else "vip_conflict")
    assert routes(cluster.histories(b="down")) == [">a", "a>c"]


@pytest.mark.parametrize(
    ("text", "form", "expected"),
    [("reworded", "handed_over", [">a", "a>c"]), ("b handed over", "plain", [">a", "a>b", "b>c"])],
)
def test_the_form_of_a_reason_shows_that_a_node_never_took_the_vips(text, form, expected):
    cluster = Cluster()
    cluster.resign("a", 5, "stop")
    cluster.c.say("coordinator_changed", coordinator="b", was="a", reason="stop", term=6)
    cluster.a.say(
        "coordinator_changed", coordinator="c", was="b", reason=text, reason_form=form, term=7
    )
    assert routes(cluster.histories(b="down")) == expected


def test_a_cloned_history_adds_no_move_and_no_event():
    cluster = Cluster()
    cluster.b.say("node_exited", why="code -9")
    cluster.resign("a", 5, "stop", "b")
    cluster.elect("b", 6, "a", "stop")
    clone = Node("d", cluster.clock)
    clone.entries = list(cluster.b.entries)
    clone.start()
    assert routes([*cluster.histories(), clone.history()]) == [">a", "a>b"]
    found = why([*cluster.histories(), joined([clone.history()])])
    assert found.besides == ("on b, the node process was killed by SIGKILL",)


def test_the_cloned_history_of_a_standby_is_recognized_by_its_name():
    node = Cluster().c
    node.say("history_opened", node="c")
    node.say("node_exited", why="code -9")
    node.say("history_opened", node="d")
    assert joined([NodeHistory("d", tuple(node.entries))]).entries == (node.entries[-1],)


def test_the_command_of_a_slow_switchover_is_found():
    cluster = Cluster()
    cluster.c.say("command_received", command="switchover", to="b", reason="operator", uid=7)
    cluster.a.say("prepares", reason="operator", successor="b")
    keep_logging(cluster, 120_000)
    cluster.resign("a", 5, "operator", "b")
    cluster.elect("b", 6, "a", "operator")
    cluster.c.say("command_received", command="switchover", to="c", reason="operator", uid=8)
    details = run(last_move(), FakeDaemon(cluster.histories(), size=20).history)
    found = explain(details.move, details.histories)
    assert found.cause == "on c, user 7 ran `quorumdog switchover b`"
    assert found.away_bound == "at_least", "the services were stopped before the VIPs were removed"


def test_a_switchover_that_left_the_vips_in_place_is_listed():
    cluster = Cluster()
    cluster.a.say("alarm", name="HANDOVER_FAILED", text="app did not stop")
    keep_logging(cluster, 1000)
    assert why(cluster.histories()).since == (
        "60 s later, on a, a switchover failed: app did not stop",
    )


def test_a_switchover_whose_target_failed_is_named():
    cluster = Cluster()
    cluster.c.say("command_received", command="switchover", to="b", reason="operator", uid=0)
    cluster.resign("a", 5, "operator", "b")
    cluster.elect("b", 6, "a", "operator")
    cluster.b.say("hook_ended", hook="escalation", ok="false", detail="exit code 32")
    cluster.resign("b", 6, "hook_failed")
    cluster.elect("a", 7, "b", "hook_failed")
    assert why(cluster.histories()).cause == (
        "the switchover to b failed: on b, the escalation hook failed: exit code 32"
    )


def test_the_outage_after_a_cut_begins_with_the_last_message():
    """The node removes its VIPs only when its lease expires, but clients lost it before."""
    cluster = Cluster()
    cluster.clock.wait(900)
    cluster.resign("a", 5, "lease_lost")
    cluster.clock.wait(300)
    cluster.c.say("coordinator_lost", was="a", epoch=5, reason="fell silent", silent_ms=1204)
    cluster.elect("b", 6, "a", "fell silent")
    found = why(cluster.histories())
    assert (found.away_ms, found.away_bound) == (1210, "at_most")


def test_a_slow_hook_is_shown_with_the_outage():
    cluster = Cluster()
    cluster.resign("a", 5, "stop", "b")
    cluster.elect("b", 6, "a", "stop")
    cluster.clock.wait(3000)
    cluster.b.say("hook_ended", hook="escalation", ok="true")
    text = "  away:     about 0.01 s; hook and services were ready 3.00 s later"
    assert text in lines(why(cluster.histories()))


def test_a_little_cpu_steal_is_not_blamed_for_a_long_stall():
    cluster = Cluster()
    cluster.a.say("guardian_stalled", part="guardian", late_ms=3385, stolen_ms=250)
    cluster.resign("a", 5, "lease_lost; it woke 3385 ms late, 250 ms taken by its hypervisor")
    cluster.elect("b", 6, "a", "fell silent")
    found = why(cluster.histories())
    assert "did not run for 3385 ms (CPU steal: 250 ms)" in found.cause
    assert "hypervisor" not in found.cause + found.hint


def test_a_stall_of_a_starting_standby_is_not_listed():
    cluster = Cluster()
    cluster.c.start()
    cluster.c.say("node_stalled", late_ms=128, stolen_ms=30)
    cluster.resign("a", 5, "stop", "b")
    cluster.elect("b", 6, "a", "stop")
    assert why(cluster.histories()).besides == ()


@pytest.mark.parametrize("reason", ["pid 141; dying; wanted 1: db", "pid 141 is exiting"])
def test_the_signal_of_a_process_that_was_still_exiting_is_named(reason):
    cluster = Cluster()
    cluster.a.say("check_down", part="lifecheck", check="db", reason=reason)
    cluster.resign("a", 5, UNHEALTHY, "b")
    cluster.elect("b", 6, "a", UNHEALTHY)
    cluster.a.say("process_ended", part="lifecheck", pid=1, how="signal 9")
    assert why(cluster.histories()).cause.endswith(reason), "another process explains nothing"
    cluster.a.say("process_ended", part="lifecheck", pid=141, how="signal 11")
    assert why(cluster.histories()).cause.endswith("down: process 141 was killed by SIGSEGV")


@pytest.mark.parametrize(
    ("reason", "away_s"),
    [("vip_link_down: eth1 is down", 2), ("lease_lost", 2), ("network_lost", 2), ("failback", 0)],
)
def test_the_outage_after_a_link_loss_begins_when_the_link_last_failed(reason, away_s):
    """The peers still hear the coordinator, over another link."""
    cluster = Cluster()
    for down in (1, 0, 1, 2):
        cluster.a.say("vip_links_changed", down=down)
        cluster.clock.wait(1000)
    cluster.resign("a", 5, reason)
    cluster.c.say("coordinator_lost", was="a", epoch=5, reason=reason, silent_ms=0)
    cluster.elect("b", 6, "a", reason)
    cluster.a.say("vip_links_changed", down=0)
    found = why(cluster.histories())
    assert (round(found.away_ms / 1000), found.away_bound) == (away_s, "about")


def test_stopped_voters_are_recognized_whatever_the_wording_of_the_log():
    cluster = Cluster()
    cluster.a.say("lease_lost", why="reworded", voters="b:900:1:,c::0:")
    cluster.resign("a", 5, "lease_lost")
    assert why(cluster.histories()).cause.endswith("stopped on b (no reply from c)")
