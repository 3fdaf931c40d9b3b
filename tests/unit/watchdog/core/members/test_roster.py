"""Which members are reachable, which are fit, and why the others are not."""

from dataclasses import replace
from typing import Any

import pytest

from tests.unit.watchdog.core.support import (
    CLUSTER,
    OTHER_DIGEST,
    START,
    TIMING,
    after,
    hello,
    inc_of,
    members,
    settings,
)
from watchdog.core.members.roster import INCARNATIONS_MAX, LostReason, Roster
from watchdog.core.messages import PROTOCOL, Hello
from watchdog.timing.instant import MS

REACH_MS = TIMING.reach_ns / MS


def roster_of(**said: Hello) -> Roster:
    """The roster of a in a cluster of three. The HELLOs in `said` arrived at START."""
    roster = Roster(settings())
    for name, message in said.items():
        roster.link_opened(name)
        roster.hello_received(name, message, START)
    return roster


def test_a_member_without_any_hello_counts_as_never_seen() -> None:
    roster = roster_of()
    assert roster.lost_reason("b", START) is LostReason.NEVER_SEEN
    assert roster.current_inc("b") is None
    assert roster.current_inc("stranger") is None
    assert not roster.is_candidate("b", START)


def test_any_message_keeps_a_member_reachable_until_the_peer_timeout() -> None:
    roster = roster_of(b=hello("b"))
    assert roster.is_reachable("b", after(REACH_MS - 1))
    assert not roster.is_reachable("b", after(REACH_MS))
    assert roster.lost_reason("b", after(REACH_MS)) is LostReason.SILENT
    roster.message_arrived("b", after(REACH_MS))
    assert roster.lost_reason("b", after(REACH_MS)) is None


def test_messages_before_a_hello_make_no_member_reachable() -> None:
    roster = roster_of(b=hello("b"))
    roster.forget_hellos()
    roster.message_arrived("b", START)
    assert not roster.is_reachable("b", START)


def test_quorum_connected_counts_reachable_weight() -> None:
    """Two of three, including this node."""
    assert not roster_of().is_quorum_connected(START)
    roster = roster_of(b=hello("b"))
    assert roster.is_quorum_connected(START)
    assert roster.reachable_weight(START) == 2
    assert not roster.is_quorum_connected(after(REACH_MS))


def test_the_current_incarnation_is_that_of_the_latest_hello() -> None:
    """Incarnations have no command, and one that was replaced never returns."""
    roster = roster_of(b=hello("b"))
    assert roster.current_inc("b") == inc_of("b")
    assert roster.hello_received("b", hello("b", life=1), START)
    assert roster.current_inc("b") == inc_of("b", 1)
    assert not roster.hello_received("b", hello("b"), START)
    assert roster.current_inc("b") == inc_of("b", 1)


def test_dead_incarnations_remembered_are_bounded() -> None:
    """The newest sixteen of each node are kept."""
    roster = roster_of()
    for life in range(3 * INCARNATIONS_MAX):
        roster.hello_received("b", replace(hello("b"), inc=life.to_bytes(16, "big")), START)
    assert len(roster.peers["b"].gone) == INCARNATIONS_MAX


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"cluster_id": b"x" * 32}, LostReason.OTHER_CLUSTER),
        ({"proto": PROTOCOL + 1}, LostReason.OTHER_PROTOCOL),
        ({"digest": OTHER_DIGEST}, LostReason.OTHER_MEMBERS),
    ],
)
def test_a_hello_that_does_not_fit_is_refused_with_a_reason(
    change: dict[str, Any], reason: LostReason
) -> None:
    """The member does not count until its HELLO fits."""
    roster = roster_of()
    assert not roster.hello_received("b", hello("b", **change), START)
    assert roster.lost_reason("b", START) is reason
    assert not roster.is_quorum_connected(START)
    assert roster.hello_received("b", hello("b"), START)
    assert roster.lost_reason("b", START) is None


def test_a_member_whose_list_changes_counts_no_more() -> None:
    """Nodes with different lists must not elect a leader together."""
    roster = roster_of(b=hello("b"))
    roster.hello_received("b", hello("b", life=1, digest=OTHER_DIGEST), START)
    assert not roster.is_reachable("b", START)
    assert roster.current_inc("b") == inc_of("b", 1)


def test_a_closed_connection_drops_its_node_immediately() -> None:
    """A FIN or RST is certain. Silence is not."""
    roster = roster_of(b=hello("b"))
    assert roster.link_closed("b", inc_of("b"))
    assert roster.lost_reason("b", START) is LostReason.CLOSED


def test_a_node_counts_while_its_datagrams_arrive_even_without_a_connection() -> None:
    """TCP may stall while the node lives. It is ranked again after its next HELLO."""
    roster = roster_of(b=hello("b"))
    roster.link_closed("b", inc_of("b"))
    roster.message_arrived("b", START)
    assert roster.is_reachable("b", START)
    assert not roster.is_candidate("b", START)
    roster.hello_received("b", hello("b"), START)
    assert roster.is_candidate("b", START)


@pytest.mark.parametrize("end", ["farewell", "trouble", "restart"])
def test_a_datagram_does_not_revive_an_invalidated_hello(end: str) -> None:
    """A late datagram of a stopped process is no sign of life."""
    roster = roster_of(b=hello("b"))
    roster.link_closed("b", inc_of("b"))
    match end:
        case "farewell":
            roster.peers["b"].retire(inc_of("b"))
        case "trouble":
            roster.forget_hellos()
        case _:
            roster.hello_received("b", hello("b", life=1, digest=OTHER_DIGEST), START)
    roster.message_arrived("b", START)
    assert not roster.is_reachable("b", START)


def test_the_end_of_an_older_connection_is_ignored() -> None:
    """The new process is connected already."""
    roster = roster_of(b=hello("b", life=1))
    assert not roster.link_closed("b", inc_of("b"))
    assert roster.is_reachable("b", START)


def test_a_connection_that_closes_before_its_hello_is_recorded_as_closed() -> None:
    """Nothing is known of its process."""
    assert roster_of().link_closed("b", inc_of("b"))


def test_a_member_that_released_its_incarnation_counts_as_stopped() -> None:
    """`status` shows it as stopped, not as lost."""
    roster = roster_of(b=hello("b"))
    roster.peers["b"].retire(inc_of("b"))
    assert roster.lost_reason("b", after(REACH_MS)) is LostReason.GONE


@pytest.mark.parametrize("change", [{"eligible": False}, {"quorum_connected": False}])
def test_a_node_that_cannot_lead_is_no_candidate(change: dict[str, Any]) -> None:
    """Only reachable, eligible nodes that are connected to a quorum have a rank."""
    assert roster_of(b=hello("b")).is_candidate("b", START)
    assert not roster_of(b=hello("b", **change)).is_candidate("b", START)


def test_a_silent_or_unranked_node_is_no_candidate() -> None:
    """A holder that fell silent has no rank until its next HELLO."""
    roster = roster_of(b=hello("b"))
    assert not roster.is_candidate("b", after(REACH_MS))
    roster.peers["b"].is_ranked = False
    assert not roster.is_candidate("b", START)
    roster.hello_received("b", hello("b"), START)
    assert roster.is_candidate("b", START)


def test_rank_is_priority_then_position_with_resigned_nodes_last() -> None:
    roster = roster_of(b=hello("b"), c=hello("c"))
    assert roster.best(START) == "b"
    roster.hello_received("c", hello("c", priority=5), START)
    assert roster.best(START) == "c"
    roster.hello_received("c", hello("c", priority=5, standing_down=True), START)
    assert roster.best(START) == "b"
    assert roster.better_than((False, 0, 9, 0), START) == ["b"]
    assert roster.better_than((False, 0, 0, -9), START) == ["b", "c"]
    assert roster.better_than((True, 0, 0, 0), START) == []


def test_without_a_hello_the_order_is_that_of_the_file() -> None:
    """Such a member ranks behind the others."""
    roster = Roster(settings(members=members("abc", b={"priority": 3})))
    assert roster.order_of("b") == (False, 0, 3, -1)
    assert roster.best(START) is None


def test_a_hard_bound_is_covered_by_promises_of_quorum_weight() -> None:
    """Including the promise of this node."""
    short = TIMING.promise_ms - 50
    assert roster_of(b=hello("b")).is_covered(START)
    assert not roster_of(b=hello("b", promise_ms=short)).is_covered(START)
    both = roster_of(b=hello("b", promise_ms=short), c=hello("c"))
    assert both.is_covered(START)
    assert not both.is_covered(after(REACH_MS))
    assert not roster_of().is_covered(START)


def test_after_network_trouble_only_dead_processes_are_remembered() -> None:
    """Everything else that peers have reported may be out of date."""
    roster = roster_of(b=hello("b", life=1))
    roster.hello_received("b", hello("b", life=2), START)
    roster.forget_hellos()
    assert not roster.is_reachable("b", START)
    assert roster.current_inc("b") == inc_of("b", 2)
    assert not roster.hello_received("b", hello("b", life=1), START)


def test_the_seq_of_earlier_processes_is_kept_separately() -> None:
    """An old copy of a state has a lower seq than its node reported earlier."""
    roster = roster_of(b=hello("b", seq=9))
    peer = roster.peers["b"]
    assert (peer.remembered_seq, peer.earlier_seq) == (9, 0)
    roster.hello_received("b", hello("b", life=1, seq=4), START)
    assert (peer.remembered_seq, peer.earlier_seq) == (4, 9)
    roster.hello_received("b", hello("b", life=2, seq=12), START)
    assert (peer.remembered_seq, peer.earlier_seq) == (12, 9)


def test_the_test_settings_use_the_expected_cluster_id() -> None:
    """Otherwise the tests above would prove nothing."""
    assert settings().cluster_id == CLUSTER
