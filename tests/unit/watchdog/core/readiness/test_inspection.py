"""What the nodes' tests of their scripts and of new connections mean for the cluster."""

import pytest

from watchdog.core.readiness import inspection
from watchdog.core.readiness.evidence import Evidence, Workloads
from watchdog.status import facts
from watchdog.status.inspection import TOPIC


def found(**published):
    rows = [
        {"name": x, "reachable": x != "c", "facts": {TOPIC: facts.encode(published.get(x, {}))}}
        for x in "abc"
    ]
    problems = inspection.problems(Evidence({"coordinator": "a"}, rows, Workloads()))
    return [(one.node, one.code, one.severity) for one in problems]


@pytest.mark.parametrize(
    ("node", "use", "severities"),
    [
        ("b", "takeover", ["problem"]),
        ("b", "other", ["warning"]),
        ("a", "polled", ["problem"]),
        ("b", "polled", []),
    ],
)
def test_a_program_matters_as_much_as_its_use(node, use, severities) -> None:
    expected = [(node, "program_unusable", one) for one in severities]
    assert found(**{node: {"programs": [{"use": use}]}}) == expected


def test_a_failed_master_script_is_a_warning() -> None:
    assert found(a={"master_error": "status 1"}) == [("a", "notify_failed", "warning")]


def test_one_open_direction_between_two_nodes_is_enough() -> None:
    a, b = {"closed_peers": ["b", "c"]}, {"closed_peers": ["a"]}
    assert found(a=a) == [("b", "peer_port_closed", "note")]
    assert found(a=a, b=b) == [(None, "peer_port_closed", "problem")]
