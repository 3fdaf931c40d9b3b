"""`why` counts from the first symptom until the successor serves."""

import pytest

from tests.unit.watchdog.history.answering import FakeDaemon
from tests.unit.watchdog.history.nodes import Cluster
from watchdog.cli.monitoring.history import lines
from watchdog.history.causes import explain
from watchdog.history.moves import find
from watchdog.history.reading import last_move, run


def resign(cluster, code):
    cluster.a.say("resigns", term=5, reason=code, reason_code=code)
    cluster.a.say("going_off", why=code)
    cluster.b.say("coordinator_lost", was="a", epoch=5, reason=code, reason_code=code)


def take_over(cluster, reason="a handed over", *, is_completed=True):
    cluster.clock.wait(1000)
    cluster.elect("b", 6, "a", reason)
    cluster.clock.wait(2000)
    if is_completed:
        cluster.b.say("takeover_completed")


def explained(cluster, **faults):
    histories = sorted(cluster.histories(**faults), key=lambda one: bool(one.error))
    return explain(find(histories)[-1], histories)


def seconds(cluster, **faults):
    """The total, its bound, detection, stop, election and promotion."""
    found = explained(cluster, **faults).downtime
    return tuple(round(x / 1000) if isinstance(x, int) else x for x in found)


@pytest.mark.parametrize("ahead_ms", [0, 90_000])
def test_a_hung_primary_counts_from_its_first_unanswered_poll(ahead_ms):
    cluster = Cluster(a=ahead_ms)
    resign(cluster, "postgresql")
    cluster.a.say("primary_was_down", subject="a", for_ms=31_000)
    cluster.c.say("primary_was_down", subject="a", for_ms=26_000)
    take_over(cluster)
    assert [*lines(explained(cluster))][3:5] == [
        "  downtime: at least 34.01 s: detection 31.00 s, election 1.01 s, promotion 2.00 s",
        "  away:     at least 1.01 s",
    ]
    assert seconds(cluster, a="its disk hangs") == (29, "at_least", 26, 0, 1, 2)


def test_a_slow_stop_of_a_failed_service_is_shown_apart_from_its_detection():
    cluster = Cluster()
    cluster.a.say("prepares", reason="service_failed")
    cluster.clock.wait(60_000)
    resign(cluster, "service_failed")
    cluster.a.say("service_was_down", subject="a", service="db", for_ms=80_000)
    take_over(cluster)
    assert seconds(cluster) == (83, "at_least", 20, 60, 1, 2)


def test_a_switchover_does_not_count_while_the_primary_still_serves():
    cluster = Cluster()
    cluster.a.say("prepares", reason="switchover")
    cluster.clock.wait(30_000)
    resign(cluster, "switchover")
    cluster.a.say("primary_was_down", subject="a", for_ms=4000)
    take_over(cluster)
    assert seconds(cluster) == (7, "about", 0, 4, 1, 2)


def test_only_a_check_that_caused_the_move_counts():
    cluster = Cluster()
    cluster.a.say("check_down", check="backup", on_fail="report", failing_ms=50_000)
    cluster.a.say("check_down", check="cache", on_fail="restart", failing_ms=40_000)
    cluster.a.say("check_up", check="cache")
    resign(cluster, "unhealthy")
    cluster.a.say("check_down", check="web", on_fail="release", failing_ms=6000)
    take_over(cluster)
    cluster.a.say("check_up", check="web")
    cluster.a.say("check_down", check="web", on_fail="release", failing_ms=0)
    assert seconds(cluster) == (9, "at_least", 6, 0, 1, 2)


@pytest.mark.parametrize(("late_ms", "detection_ms"), [(12, 0), (500, None)])
def test_a_check_whose_entry_got_a_late_timestamp_still_counts(late_ms, detection_ms):
    cluster = Cluster()
    resign(cluster, "unhealthy")
    cluster.clock.wait(late_ms)
    cluster.a.say("check_down", check="web", on_fail="release", failing_ms=4)
    take_over(cluster)
    assert explained(cluster).downtime.detection_ms == detection_ms


def test_a_lost_machine_counts_from_its_last_message():
    cluster, reason = Cluster(), "a is lost: silent"
    cluster.b.say("coordinator_lost", was="a", epoch=5, reason=reason, silent_ms=4000)
    take_over(cluster, reason)
    assert seconds(cluster, a="not reachable") == (7, "about", 4, 0, 1, 2)


def test_the_promotion_lasts_until_synchronous_commits_are_possible():
    cluster = Cluster()
    resign(cluster, "postgresql")
    take_over(cluster)
    cluster.b.say("commits_awaited")
    assert seconds(cluster)[-1] is None
    cluster.clock.wait(6000)
    cluster.b.say("commits_possible", unseen_ms=1000)
    assert seconds(cluster)[-1] == 7


def test_a_wait_that_a_later_keeper_finds_is_not_part_of_the_move():
    cluster = Cluster()
    resign(cluster, "postgresql")
    take_over(cluster)
    cluster.b.say("keeper_started")
    cluster.b.say("commits_awaited")
    assert seconds(cluster)[-1] == 2


def test_what_an_older_version_did_not_log_is_not_guessed():
    cluster = Cluster()
    cluster.a.say("check_down", check="web")
    resign(cluster, "unhealthy")
    take_over(cluster, is_completed=False)
    assert seconds(cluster) == (1, "at_least", None, 0, 1, None)


def test_a_later_takeover_by_the_same_node_does_not_complete_an_earlier_one():
    cluster = Cluster()
    resign(cluster, "postgresql")
    take_over(cluster, is_completed=False)  # b loses power, so it does not resign
    cluster.elect("c", 7, "b", "b is lost: silent")
    cluster.clock.wait(86_400_000)
    cluster.b.start()
    cluster.elect("b", 8, "c", "c handed over")
    cluster.b.say("takeover_completed")
    found = run(last_move(3), FakeDaemon(cluster.histories(), size=5).history)
    assert explain(found.move, found.histories).downtime.promotion_ms is None


@pytest.mark.parametrize(("on_fail", "end"), [("release", "healthy"), ("restart", "restart_ended")])
def test_a_failed_check_that_was_muted_or_removed_does_not_count(on_fail, end):
    cluster = Cluster()
    cluster.a.say("check_down", check="old", on_fail=on_fail, failing_ms=0)
    cluster.a.say(end, **({} if end == "healthy" else {"check": "old"}))
    cluster.clock.wait(86_400_000)
    cluster.a.say("check_down", check="web", on_fail="release", failing_ms=6000)
    resign(cluster, "unhealthy")
    take_over(cluster)
    assert seconds(cluster) == (9, "at_least", 6, 0, 1, 2)


@pytest.mark.parametrize(("failing_ms", "is_included"), [(17_000, True), (100, False)])
def test_a_pause_that_has_delayed_the_move_is_pointed_out(failing_ms, is_included):
    cluster = Cluster()
    cluster.c.say("command", command="end of pause", uid=0)
    cluster.clock.wait(500)
    cluster.a.say("check_down", check="web", on_fail="release", failing_ms=failing_ms)
    resign(cluster, "unhealthy")
    take_over(cluster)
    assert ("until `quorumdog resume`" in [*lines(explained(cluster))][3]) == is_included
