"""`quorumdog why` names the cause of each kind of failure, and says what it does not know."""

import pytest

from tests.unit.watchdog.history.nodes import Cluster
from watchdog.cli.monitoring.history import lines
from watchdog.history.causes import Explanation, explain
from watchdog.history.moves import find
from watchdog.history.reading import near


def why(cluster: Cluster, **faults: str) -> Explanation:
    """The explanation of the last move. `faults`: nodes that do not answer."""
    histories = cluster.histories(**faults)
    return explain(find(histories)[-1], histories)


def test_why_explains_a_service_that_died() -> None:
    """The check names it."""
    cluster = Cluster()
    reason = "no process: postgres; pid 4711 ended"
    cluster.a.say("check_down", part="lifecheck", check="db", reason=reason, fail_count=1)
    cluster.a.say("unhealthy", reason=f"db: {reason}")
    cluster.resign("a", 5, f"unhealthy: db: {reason}", "b")
    cluster.elect("b", 6, "a", f"unhealthy: db: {reason}")
    found = why(cluster)
    assert found.cause == f"on a, the check db went down: {reason}"
    assert found.then == (
        "a gave up the VIPs",
        "b was elected with the votes of c and itself",
        "b took the VIPs",
    )
    assert found.hint == "the service on a, and `quorumdog status` there"
    assert (found.besides, found.unknown) == ((), ())


def test_why_explains_a_service_that_was_killed_with_the_signal() -> None:
    """A recent kernel says it: the memory was short, or somebody typed `kill`."""
    cluster = Cluster()
    reason = "no process: postgres; pid 4711 ended"
    cluster.a.say("check_down", part="lifecheck", check="db", reason=reason)
    cluster.resign("a", 5, f"unhealthy: db: {reason}", "b")
    cluster.elect("b", 6, "a", f"unhealthy: db: {reason}")
    cluster.a.say("process_ended", part="lifecheck", pid=4712, how="exit code 1")
    cluster.a.say("process_ended", part="lifecheck", pid=4711, how="signal 9")
    cause = "on a, the check db went down: process 4711 was killed by SIGKILL"
    assert why(cluster).cause == cause


@pytest.mark.parametrize(
    ("loss", "text"),
    [
        ({"lost": 0}, "0 bytes were lost"),
        (
            {"lost": 0, "synchronous": True},
            (
                "0 bytes were lost, counting only commits that waited for the last known "
                "synchronous standbys"
            ),
        ),
    ],
)
def test_why_explains_a_database_server_that_exited(loss, text) -> None:
    """The keeper of the next coordinator promoted its standby before the VIPs went up."""
    cluster = Cluster()
    reason = "not here: PostgreSQL: it does not run"
    cluster.resign("a", 5, reason, "b")
    cluster.elect("b", 6, "a", reason)
    up = next(n for n, e in enumerate(cluster.b.entries) if e.text("why") == "epoch 6")
    order = {"order": "promote the server", "why": "it is ahead on timeline 3", **loss}
    cluster.b.say("order_done", part="keeper", **order)
    cluster.b.entries.insert(up, cluster.b.entries.pop())
    found = why(cluster)
    assert found.cause == "PostgreSQL on a was unavailable: it does not run"
    assert found.then[1:] == (
        "b was elected with the votes of c and itself",
        "PostgreSQL on b was promoted, because it is ahead on timeline 3",
        text,
        "b took the VIPs",
    )


@pytest.mark.parametrize(
    ("reason", "cause"),
    [
        ("drained by root: new disk", "a was drained by root: new disk"),
        ("planned switchover by eve", "the time had come for the planned switchover by eve"),
    ],
)
def test_a_move_caused_by_maintenance_is_explained(reason: str, cause: str) -> None:
    """It is no failure, so there is nothing to look at, and its own log lines are not repeated."""
    cluster = Cluster()
    kind = "drain" if "drain" in cause else "switchover"
    cluster.c.say("command_received", command=kind, to="a", uid=0, reason="new disk")
    for node in cluster.nodes.values():
        node.say("planned_work", kind=kind, node="a", by="root", on="c", reason="new disk")
    cluster.resign("a", 5, reason, "b")
    cluster.elect("b", 6, "a", reason)
    found = why(cluster)
    assert (found.cause, found.hint) == (cause, "")
    assert found.besides == () or kind == "switchover"


@pytest.mark.parametrize(
    ("text", "form"), [("reworded", "removal"), ("a leaves the cluster", "plain")]
)
def test_why_recognizes_a_removal_by_the_form_of_its_reason(text, form) -> None:
    cluster = Cluster()
    cluster.a.say("resigns", term=5, reason=text, reason_code="switchover", reason_form=form)
    cluster.elect("b", 6, "a", text)
    assert ("removed or replaced a" in why(cluster).cause) is (form == "removal")


def test_why_explains_a_coordinator_that_was_removed() -> None:
    """The command hands over by a switchover, and the history of that node is not asked."""
    cluster, reason = Cluster(), "a leaves the cluster"
    cluster.c.say("command_received", command="switchover", to="b", uid=0, reason=reason)
    cluster.resign("a", 5, reason, "b")
    cluster.elect("b", 6, "a", reason)
    histories = [one for one in cluster.histories() if one.name != "a"]
    found = explain(find(histories)[-1], histories)
    assert found.cause == "an operator removed or replaced a with `quorumdog node`"
    assert (found.away_ms, found.besides) == (None, ())
    assert found.unknown == ("what happened on a: it is no longer a member",)


def test_why_explains_a_probe_that_timed_out() -> None:
    cluster = Cluster()
    reason = "http: timed out after 500 ms: waiting for an answer"
    cluster.a.say("check_down", part="lifecheck", check="web", reason=reason, fail_count=3)
    cluster.resign("a", 5, f"unhealthy: web: {reason}", "b")
    cluster.elect("b", 6, "a", f"unhealthy: web: {reason}")
    assert why(cluster).cause == f"on a, the check web went down: {reason}"


def test_why_explains_a_node_process_that_was_killed() -> None:
    """Its guardian has seen the signal."""
    cluster = Cluster()
    cluster.a.say("history_opened")
    cluster.a.say("node_exited", why="code -9")
    cluster.a.say("going_off", why="node_gone")
    cluster.elect("b", 6, "a", "its node process died")
    cluster.a.say("node_started", pid=99)
    assert why(cluster).cause == "on a, the node process was killed by SIGKILL"


def test_why_explains_a_guardian_that_was_killed() -> None:
    """The machine goes on, and the service manager starts the daemon again."""
    cluster = Cluster()
    cluster.elect("b", 6, "a", "its node process died")
    cluster.a.start()
    cluster.a.say("going_off", why="start")
    found = why(cluster)
    assert found.cause == "the guardian of a was killed or crashed; the machine kept running"
    assert found.then[0] == "b was elected with the votes of c and itself"
    assert found.away_ms is None


@pytest.mark.parametrize(("off_ms", "up_ms"), [(600_000, 20_000), (90_000, 86_410_000)])
def test_why_explains_a_machine_without_power(off_ms: int, up_ms: int) -> None:
    """Its clock has begun again when it is back, after a short or a long time."""
    cluster = Cluster()
    cluster.clock.wait(1300)
    cluster.elect("b", 6, "a", "fell silent")
    cluster.clock.wait(off_ms)
    cluster.a.booted_ms = cluster.clock.ms - up_ms
    cluster.a.start()
    found = why(cluster)
    assert found.cause.startswith("the machine a rebooted without a shutdown: power")
    assert found.away_ms is None
    assert found.allowed_ms == 1400


def test_why_explains_a_guardian_that_was_killed_while_its_sentinel_could_still_write() -> None:
    """Then the end of the outage is known to a millisecond."""
    cluster = Cluster()
    cluster.a.say("sentinel_acted", part="guardian", why="the guardian is dead")
    cluster.clock.wait(50)
    cluster.elect("b", 6, "a", "its node process died")
    found = why(cluster)
    assert found.cause == "the guardian of a was killed or crashed; the machine kept running"
    assert found.away_ms is not None
    assert 50 <= found.away_ms < 70
    assert found.besides == ()


def test_the_outage_after_a_silent_death_begins_with_the_last_message() -> None:
    """The node that heard it last counts."""
    cluster = Cluster()
    cluster.clock.wait(1200)
    cluster.elect("b", 6, "a", "fell silent")
    for node, silent_ms in ((cluster.b, 1190), (cluster.c, 1230)):
        for entry in node.entries:
            if entry.event == "coordinator_changed" and entry.text("was") == "a":
                entry.fields["silent_ms"] = silent_ms  # type: ignore[index]
    found = why(cluster, a="not reachable")
    assert found.away_ms is not None
    assert 1190 <= found.away_ms < 1200


def test_why_explains_a_machine_that_is_still_without_power() -> None:
    """The others cannot know whether it was power, network or a hang; so this is not claimed."""
    cluster = Cluster()
    cluster.elect("b", 6, "a", "fell silent")
    found = why(cluster, a="timed out: no answer from 10.0.0.11:9000")
    assert (
        found.cause == "a stopped responding: it lost power or its network, or its processes hung"
    )
    assert found.unknown == ("what happened on a: timed out: no answer from 10.0.0.11:9000",)


def test_why_explains_a_cable_that_was_pulled() -> None:
    """The node noticed that its interface had no carrier."""
    cluster = Cluster()
    cluster.a.say("network_lost", reason="eth0 is down or has no carrier", term=5)
    cluster.resign("a", 5, "network_lost")
    cluster.elect("b", 6, "a", "fell silent")
    found = why(cluster)
    assert found.cause == "on a, the network was lost: eth0 is down or has no carrier"
    assert found.hint == "`ip link`, cable and switch port of a"


def test_why_explains_a_coordinator_partitioned_from_its_peers() -> None:
    """Its own interface worked, so the fault is between the nodes."""
    cluster = Cluster()
    cluster.a.say("lease_lost", why="last round 50 ms ago; b: silent; c: silent")
    cluster.resign("a", 5, "lease_lost")
    cluster.elect("b", 6, "a", "fell silent")
    found = why(cluster)
    assert found.cause == (
        "a lost contact with a quorum, although its own interface was up "
        "(last round 50 ms ago; b: silent; c: silent)"
    )
    assert found.hint == "the network between a and the other nodes"


def test_earlier_events_on_a_standby_are_not_the_cause() -> None:
    """The history of a does not reach back to its election, but to a crash before it."""
    cluster = Cluster()
    cluster.a.entries = [entry for entry in cluster.a.entries if entry.event != "election_won"]
    cluster.a.say("node_exited", why="code 1")
    cluster.clock.wait(3_600_000)
    cluster.resign("a", 5, "storage_bad", "b")
    cluster.elect("b", 6, "a", "storage_bad")
    assert why(cluster).cause == "a could not save its state"


def test_why_explains_an_escalation_hook_that_failed() -> None:
    """With its exit code and the last line of its output."""
    cluster = Cluster()
    cluster.a.say("hook_output", hook="escalation", text="mounting")
    cluster.a.say("hook_output", hook="escalation", text="no disk of that name")
    cluster.a.say("hook_exited", hook="escalation", why="exit code 3", ms=12)
    cluster.a.say("hook_ended", hook="escalation", ok="false", detail="exit code 3")
    cluster.a.say("alarm", name="HOOK_FAILED", text="the escalation hook failed: exit code 3")
    cluster.resign("a", 5, "hook_failed")
    cluster.elect("b", 6, "a", "hook_failed", hook="exit code 0")
    found = why(cluster)
    assert found.cause == (
        "on a, the escalation hook failed: exit code 3; its last output: no disk of that name"
    )
    assert found.then[-1] == "its escalation hook ended after 0.04 s: exit code 0"
    assert found.besides == ()


@pytest.mark.parametrize("reason", ["operator", "new disk"])
def test_why_explains_a_switchover_by_an_operator(reason: str) -> None:
    """Typed on a node that was not involved. The user is named."""
    cluster = Cluster()
    fields = {"command": "switchover", "to": "b", "reason": reason, "uid": 1000}
    cluster.c.say("command_received", **fields)
    cluster.resign("a", 5, reason, "b")
    cluster.elect("b", 6, "a", reason)
    found = why(cluster)
    text = "" if reason == "operator" else ', with the reason "new disk"'
    assert found.cause == f"on c, user 1000 ran `quorumdog switchover b`{text}"
    assert found.besides == ()


def test_why_explains_a_clean_shutdown() -> None:
    """An upgrade or a shutdown."""
    cluster = Cluster()
    cluster.a.say("stop_requested")
    cluster.resign("a", 5, "stop", "b")
    cluster.a.say("exiting", code=0, why="stopped")
    cluster.elect("b", 6, "a", "stop")
    assert why(cluster).cause == "on a, the daemon received SIGTERM"
    assert why(cluster, a="connection refused").cause == "the daemon of a was stopped"


def test_why_explains_another_machine_that_answers_for_the_vip() -> None:
    cluster = Cluster()
    text = "another machine answers for the VIP: 10.0.0.100 is at 52:54:00:12:34:56"
    cluster.a.say("alarm", name="VIP_CONFLICT", text=text)
    cluster.resign("a", 5, "vip_conflict")
    cluster.elect("b", 6, "a", "vip_conflict")
    found = why(cluster)
    assert found.cause == f"on a, the alarm VIP_CONFLICT was raised: {text}"


def test_why_explains_a_machine_that_was_starved_of_cpu() -> None:
    """The hypervisor is to blame, not the node or the network."""
    cluster = Cluster()
    cluster.a.say("guardian_stalled", part="guardian", late_ms=950, stolen_ms=900)
    cluster.a.say("node_stalled", late_ms=950, stolen_ms=900)
    cluster.resign("a", 5, "lease_lost; it woke 950 ms late, 900 ms taken by its hypervisor")
    cluster.elect("b", 6, "a", "fell silent")
    found = why(cluster)
    assert found.cause.endswith(
        "did not run for 950 ms, because the hypervisor withheld the CPU for 900 ms"
    )
    assert "hypervisor" in found.hint
    assert found.besides == ()


def test_a_short_delay_long_before_a_partition_is_not_the_cause() -> None:
    """The network is at fault: the reason does not say that the node woke late."""
    cluster = Cluster()
    cluster.a.say("node_stalled", late_ms=84, stolen_ms=20)
    cluster.resign("a", 5, "lease_lost")
    cluster.elect("b", 6, "a", "fell silent")
    found = why(cluster)
    assert found.cause.startswith("a lost contact with a quorum")
    assert found.hint == "the network between a and the other nodes"
    assert any("84 ms" in text for text in found.besides)


@pytest.mark.parametrize(("late_ms", "is_blamed"), [(81, False), (700, True)])
def test_a_stall_is_blamed_only_if_it_can_explain_the_silence_of_the_voters(late_ms, is_blamed):
    cluster = Cluster()
    voters = "; ".join(f"{name}: granted one of 982 ms ago, silent" for name in "bc")
    cluster.a.say("node_stalled", late_ms=late_ms, stolen_ms=10)
    cluster.a.say("lease_lost", why=f"last round 130 ms ago; {voters}")
    cluster.resign("a", 5, f"lease_lost; it woke {late_ms} ms late")
    cluster.elect("b", 6, "a", "fell silent")
    found = why(cluster)
    assert (f"{late_ms} ms" in found.cause) is is_blamed
    assert any(f"{late_ms} ms" in text for text in found.besides) is not is_blamed


def test_two_simultaneous_faults_are_both_reported() -> None:
    """One is the cause of the move, the other is listed beside it."""
    cluster = Cluster()
    cluster.c.say("node_exited", why="code -11")
    cluster.a.say("check_down", part="lifecheck", check="db", reason="no process", fail_count=1)
    cluster.resign("a", 5, "unhealthy: db: no process", "b")
    cluster.elect("b", 6, "a", "unhealthy: db: no process")
    found = why(cluster)
    assert found.cause == "on a, the check db went down: no process"
    assert found.besides == ("on c, the node process was killed by SIGSEGV",)


def test_the_cause_of_the_previous_move_is_not_repeated() -> None:
    """The VIP moves twice within seconds."""
    cluster = Cluster()
    cluster.a.say("node_exited", why="code -9")
    cluster.elect("b", 6, "a", "its node process died")
    cluster.clock.wait(2000)
    cluster.b.say("stop_requested")
    cluster.resign("b", 6, "stop", "c")
    cluster.elect("c", 7, "b", "stop")
    found = why(cluster)
    assert found.cause == "on b, the daemon received SIGTERM"
    assert found.besides == ()


def test_a_successor_that_could_not_take_over_is_a_part_of_the_move() -> None:
    """The request is why the first node lost the VIPs, and why it took so long."""
    cluster = Cluster()
    cluster.a.say("stop_requested")
    cluster.resign("a", 5, "stop")
    cluster.b.say("elected", term="6", votes="c")
    cluster.b.say("election_won", term=6, coordinator="b")
    cluster.b.say("resigns", term="6", reason="not_escalated")
    cluster.clock.wait(300)
    cluster.elect("c", 7, "b", "not_escalated")
    found = why(cluster)
    assert (found.move.former, found.move.winner) == ("a", "c")
    assert found.cause == "on a, the daemon received SIGTERM"
    assert found.then[:2] == (
        "a gave up the VIPs",
        "b was elected, but did not take the VIPs in time",
    )
    assert found.away_ms is not None
    assert found.away_ms > 300


def test_a_history_that_begins_after_the_move() -> None:
    """The disk of a was replaced, so nothing is claimed about its end."""
    cluster = Cluster()
    cluster.elect("b", 6, "a", "fell silent")
    cluster.a.entries = []
    cluster.a.start()
    found = why(cluster)
    assert found.cause.startswith("a stopped responding: ")
    assert found.unknown == ("what happened on a: its history begins after the move",)


def test_gaps_in_the_histories_are_listed_as_unknown() -> None:
    """Then nothing is invented: it says what is known and what is not."""
    cluster = Cluster()
    cluster.elect("b", 6, "a", "")
    cluster.b.say("history_lost", count=12, why="No space left on device")
    found = why(cluster, c="it runs an earlier version, which keeps no history")
    assert found.cause == ""
    assert found.then == ("b was elected with the votes of c and itself", "b took the VIPs")
    assert found.unknown == (
        "why a is no longer the coordinator: no history records it",
        "12 entries of b, which could not be written",
        "what happened on c: it runs an earlier version, which keeps no history",
    )


def test_moves_that_the_rate_limit_left_out_are_reported() -> None:
    """The move that is explained may then not be the last one."""
    cluster = Cluster()
    cluster.resign("a", 5, "operator", "b")
    cluster.elect("b", 6, "a", "operator")
    cluster.c.say("coordinator_changed", coordinator="b", was="a", term=6, held_back=9)
    assert why(cluster).unknown == ("some moves, too frequent for the history of c: see its log",)


def test_an_unknown_reason_is_passed_on() -> None:
    """A later version may have new ones."""
    cluster = Cluster()
    cluster.resign("a", 5, "something new")
    cluster.elect("b", 6, "a", "something new")
    assert why(cluster).cause == "a stepped down: something new"


def test_the_outage_is_corrected_for_clock_offsets() -> None:
    """It is the time between the removal on one node and the VIPs on the other."""
    for ahead_ms in (0, 5000, -5000):
        cluster = Cluster(b=ahead_ms)
        cluster.resign("a", 5, "lease_lost")
        cluster.clock.wait(400)
        cluster.elect("b", 6, "a", "fell silent")
        found = why(cluster)
        assert found.away_ms is not None
        assert 400 <= found.away_ms < 420
        said = [text for text in found.unknown if "clock of b" in text]
        assert len(said) == (1 if ahead_ms else 0)


def test_why_explains_the_first_election_of_a_cluster() -> None:
    """There was no coordinator before."""
    assert why(Cluster()).cause == "there was no previous coordinator, as when a cluster starts"


def test_why_explains_nodes_that_were_called_dead_by_others() -> None:
    """The verdict was typed on other nodes."""
    cluster = Cluster()
    fields = {"subject": "a", "verdict": "dead", "reason": "no answer", "uid": 0}
    cluster.b.say("inform_received", **fields)
    cluster.c.say("inform_received", **fields)
    cluster.resign("a", 5, "called_dead")
    cluster.elect("b", 6, "a", "called_dead")
    found = why(cluster)
    assert found.cause == "on b, root reported a as dead: no answer"
    assert found.besides == ("on c, root reported a as dead: no answer",)


def test_why_explains_a_service_that_failed_too_often() -> None:
    """A later restart on the next node is no part of the move."""
    cluster = Cluster()
    reason = "not here: service app failed 4 times"
    cluster.resign("a", 5, reason, "b")
    cluster.elect("b", 6, "a", reason)
    for took_ms in (250, 900):
        cluster.b.say("service_started", part="runner", service="app", took_ms=took_ms)
    found = why(cluster)
    assert found.cause == "on a, the service app failed 4 times"
    assert found.then[-1] == "b started the service app in 0.25 s"


def held_back() -> Cluster:
    """Return a cluster in which b is elected, and its service runner has not asked for the VIPs."""
    cluster = Cluster()
    cluster.resign("a", 5, "stop", "b")
    cluster.elect("b", 6, "a", "stop")
    del cluster.b.entries[-2]  # the guardian's `escalated`
    return cluster


def test_vips_that_the_service_runner_holds_back_have_not_moved() -> None:
    found = why(held_back())
    assert (found.then[-1], found.away_ms) == ("b did not take the VIPs", None)
    text = "\n".join(lines(found))
    assert "b was elected, but has not taken the VIPs" in text
    assert "moved" not in text
    assert "at most" not in text


def test_pending_fencing_is_named_with_its_remedy() -> None:
    cluster = held_back()
    cluster.b.say("fencing", part="runner", target="a")
    cluster.b.say("fence_failed", part="runner", target="a", why="exit code 1")
    waiting = "b is waiting until a is fenced (if it is powered off: `quorumdog service fenced a`)"
    assert why(cluster).then[-1] == waiting
    cluster.b.say("resigns", term="6", reason="stop")
    assert why(cluster).then[-2:] == (
        "b was elected, but did not take the VIPs: the daemon of b was stopped",
        "no node has taken over",
    )


def test_a_coordinator_that_could_not_fence_is_a_part_of_the_next_move() -> None:
    cluster = held_back()
    cluster.resign("b", 6, "stop", "c")
    cluster.elect("c", 7, "b", "stop")
    move = why(cluster).move
    assert (move.former, move.winner, move.tried) == ("a", "c", ((6, "b"),))


def test_fencing_is_listed_before_the_promotion_that_waited_for_it() -> None:
    cluster = held_back()
    cluster.b.say("fencing", part="runner", target="a")
    cluster.b.say("fenced", part="runner", target="a")
    cluster.b.say("order_done", part="keeper", action="promote", lost=0)
    assert why(cluster).then[2:] == (
        "b fenced a",
        "PostgreSQL on b was promoted",
        "0 bytes were lost",
        "b did not take the VIPs",
    )


def test_a_late_confirmation_on_another_node_ends_the_outage() -> None:
    cluster = held_back()
    cluster.b.say("fencing", part="runner", target="a")
    cluster.clock.wait(300_000)
    cluster.c.say("service_ordered", part="runner", action="fenced", service="a", by="root")
    cluster.b.say("escalated", part="guardian", why="epoch 6")
    move = find(cluster.histories())[-1]
    found = explain(move, near(cluster.histories(), move))
    assert found.then[2:] == ("root confirmed that a is fenced", "b took the VIPs")
    assert found.away_ms > 300_000


def test_a_service_that_was_killed_during_the_handover_is_mentioned() -> None:
    cluster = Cluster()
    cluster.a.say("service_killed", part="runner", service="pool", why="stop: timed out after 15s")
    cluster.resign("a", 5, "stop", "b")
    cluster.elect("b", 6, "a", "stop")
    assert why(cluster).besides == ("on a, the service pool was killed: stop: timed out after 15s",)


def test_the_exit_of_a_process_is_explained_by_fields_and_not_by_words() -> None:
    cluster = Cluster()
    cluster.a.say("check_down", part="lifecheck", check="db", reason="reworded", pid=4711)
    cluster.resign("a", 5, "unhealthy: db: reworded", "b")
    cluster.elect("b", 6, "a", "unhealthy: db: reworded")
    cluster.a.say("process_ended", part="lifecheck", pid=4711, how="reworded", code=-9)
    assert why(cluster).cause.endswith("process 4711 was killed by SIGKILL")


@pytest.mark.parametrize("event", ["lease_lost", "going_off"])
def test_a_stall_is_explained_by_fields_and_not_by_words(event) -> None:
    cluster = Cluster()
    cluster.a.say(event, why="reworded", late_ms=950, stolen_ms=0)
    cluster.resign("a", 5, "lease_lost")
    cluster.elect("b", 6, "a", "fell silent")
    assert why(cluster).cause == "a did not run in time: it woke 950 ms late"


def test_giving_way_to_a_replica_is_not_called_a_failed_promotion() -> None:
    cluster = Cluster()
    reason = "unhealthy: service db has more recent data on b"
    cluster.a.say("resigns", term="5", reason=reason, reason_code="service_data", successor="b")
    cluster.a.say("off", why=reason)
    cluster.elect("b", 6, "a", reason)
    assert why(cluster).cause.startswith("a replicated service on a had failed, or ranked behind")
