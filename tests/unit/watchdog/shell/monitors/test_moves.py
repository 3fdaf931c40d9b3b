"""A change of the coordinator is reported once, with the best reason that this node knows."""

from typing import Any

from tests.unit.watchdog.shell.samples import core_status
from watchdog.core.messages import Beacon, Release, Tenure, Vote
from watchdog.shell.monitors.moves import LastMove, MoveTracker, TenureEnd
from watchdog.status.reasons import Reason, ReasonCode, ReasonForm
from watchdog.timing.instant import Instant

HANDED_OVER = Reason(ReasonCode.OTHER, "beta handed over", ReasonForm.HANDED_OVER)
FIRST_SEEN = Reason(ReasonCode.FIRST_SEEN, "first seen")


def led_by(name: str | None, end: str = "", **reasons: str) -> dict[str, Any]:
    """A core status with this coordinator, a latest end "node: why", and these lost members."""
    node, _, why = end.partition(": ")
    core = core_status() | {
        "coordinator": name,
        "last_end": end and (node, Reason(ReasonCode.SWITCHOVER, why)),
    }
    for row in core["nodes"]:
        row["reason"] = reasons.get(row["name"], "")
        row["reachable"] = not row["reason"]
    return core


def test_the_first_coordinator_is_a_move_without_a_predecessor() -> None:
    """A new process cannot know the coordinator before."""
    moves = MoveTracker()
    assert moves.update(led_by(None), lambda: "1") is None
    assert moves.update(led_by("alpha"), lambda: "2") == LastMove(None, "alpha", "2", FIRST_SEEN)


def test_time_without_a_coordinator_is_no_move() -> None:
    """It belongs to the next move. If the same coordinator returns, there was none."""
    moves = MoveTracker()
    moves.update(led_by("alpha"), lambda: "1")
    assert moves.update(led_by(None), lambda: "2") is None
    assert moves.update(led_by("alpha"), lambda: "3") is None
    assert moves.last == LastMove(None, "alpha", "1", FIRST_SEEN)


def test_the_end_of_the_old_tenure_gives_the_reason_once() -> None:
    """The next move has a reason of its own."""
    moves, end = MoveTracker(), "alpha: kernel update"
    moves.update(led_by("alpha"), lambda: "1")
    moved = moves.update(led_by("beta", end), lambda: "2")
    assert moved == LastMove("alpha", "beta", "2", Reason(ReasonCode.SWITCHOVER, "kernel update"))
    back = moves.update(led_by("alpha", end), lambda: "3")
    assert back == LastMove("beta", "alpha", "3", HANDED_OVER)


def test_a_move_from_a_lost_coordinator_has_the_connection_error_as_its_reason() -> None:
    """Another node only knows why it lost the connection to it."""
    moves = MoveTracker()
    moves.update(led_by("beta"), lambda: "1")
    move = moves.update(led_by("alpha", beta="connection closed"), lambda: "2")
    assert move is not None
    assert move.reason == Reason(ReasonCode.SILENT, "beta is lost: connection closed")


def test_a_reachable_but_unhealthy_coordinator_is_not_reported_as_lost() -> None:
    """Its reason explains why it does not lead now, not why it stopped."""
    moves, core = MoveTracker(), led_by("alpha", beta="unhealthy")
    core["nodes"][1] |= {"reachable": True}
    moves.update(led_by("beta"), lambda: "1")
    move = moves.update(core, lambda: "2")
    assert move is not None
    assert move.reason == HANDED_OVER


def follow(moves: MoveTracker, tenure: Tenure, epoch: int, core: dict[str, Any]) -> None:
    moves.observe(tenure.node, Beacon(epoch, tenure, 1, Instant(0, 0), 1000, b"", epoch))
    assert moves.is_outdated(moves.confirmed(tenure.node, "alpha"))
    moves.update(core, lambda: "1")
    assert not moves.is_outdated(tenure.node)


def test_a_vote_for_a_candidate_is_not_a_change_of_coordinator() -> None:
    moves = MoveTracker()
    assert moves.confirmed("beta", "alpha") is None
    follow(moves, Tenure("beta", b"x", 1), 5, led_by("beta"))
    moves.observe("beta", Vote(6, Tenure("beta", b"x", 1), 1, Instant(0, 0), 1000, b""))
    assert moves.confirmed("beta", "alpha") == "beta", "a re-election"
    moves.observe("beta", Vote(7, Tenure("beta", b"x", 2), 1, Instant(0, 0), 1000, b""))
    assert moves.confirmed("beta", "alpha") is None


def test_a_delayed_vote_request_of_an_earlier_candidacy_ends_no_tenure() -> None:
    moves = MoveTracker()
    follow(moves, Tenure("beta", b"x", 2), 5, led_by("beta"))
    moves.observe("beta", Vote(4, Tenure("beta", b"x", 1), 1, Instant(0, 0), 1000, b""))
    assert moves.confirmed("beta", "alpha") == "beta"


def test_a_tenure_without_vips_does_not_get_the_reason_of_an_earlier_one() -> None:
    moves, tenure, core = MoveTracker(), Tenure("beta", b"x", 2), led_by("beta", "beta: old")
    follow(moves, tenure, 5, core)
    moves.observe("beta", Release(tenure, 5, None, gone=False, reason="vip_conflict"))
    core |= {"coordinator": None}
    reason = Reason.of(ReasonCode.VIP_CONFLICT)
    assert moves.ended(core) == TenureEnd("beta", 5, reason, had_vips=False)
    moves.update(core, lambda: "2")
    assert moves.ended(core) is None
