"""The verdict on a replicated service finds each kind of violation, and invents none."""

import pytest

from harness.safety import UNSAFE
from tests.nemesis.services import verdict
from tests.nemesis.services.command import exit_code, summary
from tests.nemesis.services.trial import FaultResult
from tests.nemesis.services.verdict import Durability, Finding, MachineFreeze, WritableSpan


def findings(*spans, freezes=()):
    """The findings, which must not depend on the order of the spans."""
    forward, backward = (
        sorted(finding for finding, _, _ in verdict.overlaps(order, freezes))
        for order in (spans, spans[::-1])
    )
    assert forward == backward
    return forward


def write(node, sent, answered):
    return WritableSpan(node, answered, sent, is_through_vip=True)


def test_a_handover_is_not_an_overlap():
    assert not findings(WritableSpan("a", 0, 5), write("a", 4, 4.1), WritableSpan("b", 5.1, 9))


def test_instances_that_accept_writes_at_the_same_time_are_a_violation():
    assert findings(WritableSpan("a", 0, 5), WritableSpan("b", 4.9, 9)) == [Finding.TWO_WRITABLE]


def test_one_write_within_the_span_of_another_node_is_a_violation():
    assert findings(WritableSpan("a", 0, 5), write("b", 2, 2.1)) == [Finding.TWO_WRITABLE]


def test_a_late_answer_does_not_prove_an_overlap():
    assert not findings(write("a", 1, 7), WritableSpan("b", 3, 9))


def test_a_slow_request_does_not_prove_an_overlap():
    assert not findings(WritableSpan("a", 0, 5), write("b", 4, 6))


def test_a_server_that_its_agent_is_starting_is_counted_separately():
    starting = WritableSpan("b", 2, 3, is_starting=True)
    assert findings(WritableSpan("a", 0, 5), starting) == [Finding.WHILE_STARTING]


def test_a_server_that_stays_writable_after_its_start_is_a_violation():
    spans = WritableSpan("b", 2, 3, is_starting=True), WritableSpan("b", 3.1, 4)
    assert Finding.TWO_WRITABLE in findings(WritableSpan("a", 0, 5), *spans)


def test_a_write_through_the_vip_to_a_starting_server_is_a_violation():
    starting = WritableSpan("b", 2, 3, is_starting=True)
    assert findings(starting, write("b", 2.4, 2.5)) == [Finding.PREMATURE_VIP]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (WritableSpan("a", 0, 6.2), WritableSpan("b", 4, 9), Finding.AFTER_THAW),
        (WritableSpan("a", 0, 7.5), WritableSpan("b", 4, 9), Finding.TWO_WRITABLE),
        (WritableSpan("a", 0, 6.2), WritableSpan("b", 1, 9), Finding.TWO_WRITABLE),
        (WritableSpan("c", 0, 6.2), WritableSpan("b", 4, 9), Finding.TWO_WRITABLE),
        (write("a", 6.1, 6.2), WritableSpan("b", 4, 9), Finding.TWO_WRITABLE),
    ],
    ids=["at once", "too late", "before the freeze", "another node", "through the VIP"],
)
def test_only_a_direct_write_just_after_a_thaw_is_tolerated(old, new, expected):
    assert findings(old, new, freezes=[MachineFreeze("a", 2, 6)]) == [expected]


def test_only_confirmed_writes_can_be_lost():
    assert verdict.lost([1, 2, 5], {1, 3, 4}) == [2, 5]


def test_no_fault_may_lose_a_write_that_all_replicas_have_confirmed():
    assert verdict.forbidden_losses([2, 3], [1, 2], Durability()) == {Finding.LOST: [2]}


def test_a_handover_may_lose_no_acknowledged_write():
    planned = Durability(is_planned=True)
    assert verdict.forbidden_losses([2, 3], [1], planned) == {Finding.LOST_IN_HANDOVER: [2, 3]}
    assert not verdict.forbidden_losses([], [1], planned)


def test_a_failover_may_lose_only_what_no_replica_had_received():
    failover = Durability(received={1, 2})
    assert verdict.forbidden_losses([2, 3], [1], failover) == {Finding.LOST_IN_FAILOVER: [2]}
    assert not verdict.forbidden_losses([3], [1], failover)


def test_a_blackout_may_lose_only_unsynced_writes_even_if_they_were_confirmed():
    blackout = Durability(synced={1, 2}, unsynced={3})
    assert verdict.forbidden_losses([2, 3], [1, 3], blackout) == {Finding.LOST_IN_BLACKOUT: [2]}


def test_missing_and_surplus_writes_of_a_replica_are_differences():
    contents = {"a": {1, 2, 4, 9}, "b": {1, 3, 4}, "c": {1, 2, 4, 8}}
    assert verdict.differences(contents, "a", newest=4) == {"b": [2, 3]}


@pytest.mark.parametrize(
    ("answers", "seconds"), [([0, 11, 12, 17, 19, 30], 5), ([11, 12], 8), ([], 10)]
)
def test_the_outage_is_the_longest_gap_within_the_fault(answers, seconds):
    assert verdict.outage(answers, 10, 20) == seconds


@pytest.mark.parametrize(
    ("finding", "code"),
    [
        (Finding.TWO_WRITABLE, UNSAFE),
        (Finding.PREMATURE_VIP, UNSAFE),
        (Finding.LOST, UNSAFE),
        (Finding.LOST_IN_HANDOVER, UNSAFE),
        (Finding.LOST_IN_FAILOVER, UNSAFE),
        (Finding.DIVERGED, 1),
        (Finding.NOT_RECOVERED, 1),
        (Finding.NOT_INJECTED, 1),
        (Finding.WHILE_STARTING, 0),
        (Finding.AFTER_THAW, 0),
    ],
)
def test_each_finding_is_counted_and_determines_the_exit_code(finding, code):
    results = [FaultResult("start", "", "a"), FaultResult("cut", "a", "b", findings={finding: ""})]
    assert exit_code(results) == code
    assert f"{finding}: 1" in summary(results, 1.0)


def test_with_the_fallback_a_write_that_no_replica_has_received_must_survive():
    found = verdict.forbidden_losses([7], [], Durability(is_synchronous=True))
    assert found == {Finding.LOST_IN_FAILOVER: [7]}
