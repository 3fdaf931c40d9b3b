"""Only those parts of the histories are read that a request needs."""

from tests.unit.watchdog.history.answering import FakeDaemon
from tests.unit.watchdog.history.nodes import Cluster
from watchdog.history.causes import explain
from watchdog.history.moves import find
from watchdog.history.reading import everything, last_move, near, nearest_move, run

CAUSE = "on a, the check db went down: no process"


def noisy(later: int = 100) -> Cluster:
    """The VIP went from a to b; since then a has written a lot."""
    cluster = Cluster()
    cluster.a.say("check_down", part="lifecheck", check="db", reason="no process")
    cluster.resign("a", 5, "unhealthy: db: no process", "b")
    cluster.elect("b", 6, "a", "unhealthy: db: no process")
    cluster.clock.wait(3_600_000)
    for _ in range(later):
        cluster.a.say("check_up", part="lifecheck", check="other", reason="")
    return cluster


def test_a_quiet_cluster_needs_one_request() -> None:
    """So `why` answers immediately."""
    daemon = FakeDaemon(noisy().histories())
    found = run(last_move(), daemon.history)
    assert found.move is not None
    assert explain(found.move, found.histories).cause == CAUSE
    assert len(daemon.asked) == 1


def test_what_a_noisy_node_wrote_around_a_move_is_read_too() -> None:
    """Its newest page is full of other entries."""
    daemon = FakeDaemon(noisy().histories(), size=20)
    found = run(last_move(), daemon.history)
    assert found.move is not None
    assert explain(found.move, found.histories).cause == CAUSE
    assert len(daemon.asked) <= 5


def test_a_move_is_found_behind_many_other_entries() -> None:
    """Only the entries that show moves are read so far back."""
    cluster = noisy(later=2000)
    at_ms = cluster.clock.ms - 3_000_000
    for steps in (last_move(), last_move(2), nearest_move(at_ms)):
        daemon = FakeDaemon(cluster.histories(), size=20)
        assert run(steps, daemon.history).move is not None
        assert len(daemon.asked) < 10


def test_a_newer_move_is_not_missed_because_of_a_node_that_was_down() -> None:
    """The newest page of c ends before it, and those of the others begin after it."""
    cluster = noisy()
    c = cluster.c.history()
    cluster.resign("b", 6, "stop", "a")
    cluster.elect("a", 7, "b", "stop")
    cluster.clock.wait(3_600_000)
    for _ in range(100):
        cluster.a.say("check_up", part="lifecheck", check="other", reason="")
        cluster.b.say("check_up", part="lifecheck", check="other", reason="")
    daemon = FakeDaemon([*cluster.histories()[:2], c], size=20)
    found = run(last_move(), daemon.history)
    assert found.move is not None
    assert (found.move.term, found.move.winner) == (7, "a")


def test_a_node_that_does_not_answer_is_asked_once() -> None:
    """Each request to it would cost its whole time limit."""
    daemon = FakeDaemon(noisy().histories(c="it did not answer in time"), size=20)
    found = run(last_move(), daemon.history)
    assert sum(fields.get("node") in (None, "c") for fields in daemon.asked) == 1
    assert found.histories[2].error == "it did not answer in time"


def test_reading_everything_reaches_the_first_entry() -> None:
    """Page by page, for each node that has more."""
    cluster = noisy()
    daemon = FakeDaemon(cluster.histories(b="down"), size=7)
    assert run(everything(0), daemon.history) == cluster.histories(b="down")


def test_the_entries_near_a_move_suffice_to_explain_it() -> None:
    """So a list of many moves takes no longer for each of them."""
    histories = noisy(later=5000).histories()
    move = find(histories)[-1]
    few = near(histories, move)
    assert explain(move, few) == explain(move, histories)
    assert sum(len(history.entries) for history in few) < 100
