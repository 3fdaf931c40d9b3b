"""The plan and the outage measurement of a run with external monitors."""

from tests.nemesis import plan
from tests.nemesis.monitor_faults import SHORT, WITH_MONITORS
from tests.nemesis.verdict import NS, Edge, Record, Span, unserved_s


def test_fifty_faults_include_every_kind():
    names = {step.name for step in plan.steps("5", 1, 50, [], WITH_MONITORS)}
    assert names >= {*SHORT, *(fault.name for fault in WITH_MONITORS)}


def test_answers_from_a_holder_without_its_service_count_as_an_outage():
    record = Record((), ("a", "b"), served=[(t * NS, "a" if t < 8 else "b") for t in range(11)])
    window = Span(Edge(0), Edge(10 * NS))
    assert unserved_s(record, window, lambda node, t: node == "b" or t <= 2 * NS) == 6
    assert unserved_s(record, window, lambda *_: False) == 10
