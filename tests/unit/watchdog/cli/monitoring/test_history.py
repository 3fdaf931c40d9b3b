"""`quorumdog why`: the explanation in plain lines."""

from tests.unit.watchdog.history.nodes import Cluster
from watchdog.cli.monitoring.history import lines
from watchdog.history.causes import explain
from watchdog.history.moves import find


def why_lines(cluster: Cluster, **faults: str) -> list[str]:
    """The lines about the last move, without its date."""
    histories = cluster.histories(**faults)
    first, *rest = lines(explain(find(histories)[-1], histories))
    return [first.partition(": ")[2], *rest]


def test_a_move_is_explained_in_a_few_lines() -> None:
    """What came first, what followed, how long it took, and where to look."""
    cluster = Cluster()
    cluster.a.say("stop_requested")
    cluster.resign("a", 5, "stop", "b")
    cluster.clock.wait(20)
    cluster.elect("b", 6, "a", "stop")
    assert why_lines(cluster) == [
        "the VIPs moved from a to b",
        "  first:    on a, the daemon received SIGTERM",
        (
            "  then:     a gave up the VIPs; b was elected with the votes of c and itself; "
            "b took the VIPs"
        ),
        "  downtime: at least 0.03 s: detection 0.00 s, election 0.02 s, promotion not recorded",
        "  away:     about 0.03 s",
        "  look at:  who stopped it: an upgrade, a shutdown, `journalctl -u quorumdog` on a",
    ]


def test_missing_information_is_listed() -> None:
    """With the reason of each node that did not answer."""
    cluster = Cluster()
    cluster.elect("b", 6, "a", "")
    assert why_lines(cluster, a="timed out") == [
        "the VIPs moved from a to b",
        "  first:    not known",
        "  then:     b was elected with the votes of c and itself; b took the VIPs",
        "  away:     not recorded",
        "  look at:  the log of a",
        "  unknown:  why a is no longer the coordinator: no history records it",
        "  unknown:  what happened on a: timed out",
    ]
