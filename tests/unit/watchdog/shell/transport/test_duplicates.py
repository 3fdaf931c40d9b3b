"""When a process that a clone has locked out may restart, and when peers report it."""

import pytest

from watchdog.shell.transport.duplicates import (
    EVIDENCE_NS,
    PERSISTS_NS,
    DuplicateEvidence,
    PeerOpinion,
    may_restart,
    own_problem,
)

UNKNOWN, ACCEPTS, USES_OTHER, GONE = PeerOpinion


@pytest.mark.parametrize(
    ("a", "b", "is_allowed"),
    [
        (GONE, GONE, True),
        (GONE, ACCEPTS, True),
        (GONE, USES_OTHER, False),
        (GONE, UNKNOWN, False),
        (ACCEPTS, ACCEPTS, False),
        (UNKNOWN, UNKNOWN, False),
    ],
)
def test_a_restart_needs_every_peer_to_be_without_the_other_instance(a, b, is_allowed):
    assert may_restart({"a": a, "b": b}) == is_allowed


def test_the_problem_lists_the_refusing_peers():
    assert "refused by a, because" in own_problem("c", {"a": USES_OTHER, "b": UNKNOWN})
    assert own_problem("c", {"a": ACCEPTS, "b": UNKNOWN}) == ""


def test_a_refusal_counts_until_it_is_old_or_the_peer_connects():
    evidence = DuplicateEvidence()
    evidence.refused_us(0, is_other_gone=True)
    assert evidence.opinion(EVIDENCE_NS - 1, is_connected=False) is GONE
    assert evidence.opinion(EVIDENCE_NS, is_connected=False) is UNKNOWN
    assert evidence.opinion(1, is_connected=True) is ACCEPTS


def test_the_last_connections_of_an_exiting_process_are_no_duplicate():
    evidence = DuplicateEvidence()
    for now_ns in (0, 1, EVIDENCE_NS + 1):
        evidence.replaced_process_called(now_ns)
        assert not evidence.has_duplicate(now_ns)
    evidence.replaced_process_called(now_ns := now_ns + PERSISTS_NS)
    assert evidence.has_duplicate(now_ns)
    assert not evidence.has_duplicate(now_ns + EVIDENCE_NS)
    evidence.peer_restarted()
    assert not evidence.has_duplicate(now_ns)
