"""The facts of the election, as the keeper knows them."""

from watchdog.core import status
from watchdog.resources.api import ClusterView, PeerView


def test_the_keeper_reads_the_fields_that_the_node_process_sends() -> None:
    """The two do not share the code. Fields that only one side knows get their default."""
    assert set(status.ClusterSnapshot._fields) <= set(ClusterView._fields)
    assert status.PeerSnapshot._fields == PeerView._fields


def test_during_a_change_a_quorum_is_one_of_both_lists() -> None:
    """Otherwise the next voters might not remember the line."""
    council = ClusterView(need=2, weight=1, others=(PeerView("b", 1, ""), PeerView("c", 1, "")))
    assert council.has_quorum({"a", "c"}, "a")
    changing = council._replace(coming=(("a", 1), ("b", 1)))
    assert not changing.has_quorum({"a", "c"}, "a")
    assert changing.has_quorum({"a", "b"}, "a")
    assert not council._replace(coming=(("a", 1),)).has_quorum({"a"}, "a")
