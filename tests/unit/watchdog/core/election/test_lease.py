"""The lease of one tenure."""

from dataclasses import replace
from typing import Any

import pytest

from tests.unit.watchdog.core.support import (
    SOFT_MS,
    fit_parts,
    hello,
    inc_of,
    members,
    ready,
    settings,
    tenure,
)
from watchdog.core.components import NodeComponents
from watchdog.core.election.guardian_state import LeaseRound
from watchdog.core.election.lease import ROUNDS_MAX, VOTERS_NAMED_MAX, Lease
from watchdog.core.messages import Grant, Tenure
from watchdog.timing.instant import MS, Instant

MINE = Tenure("a", inc_of("a"), 1)


def lease_of(names: str = "abc", **weights: int) -> tuple[NodeComponents, Lease]:
    """The lease of node a, which has promised itself."""
    changes: dict[str, dict[str, Any]] = {n: {"weight": w} for n, w in weights.items()}
    parts = fit_parts(given=settings(names=names, members=members(names, **changes)))
    parts.voter.give(MINE, 0, ready(0))
    return parts, Lease(parts.ctx, MINE)


def sent_at(lease: Lease, ms: float) -> int:
    """Open and send a round at `ms`. Returns its number."""
    ask = lease.open_round(ready(ms))
    assert lease.round_opened(ask.no, ask.round, ready(ms))
    return ask.round


def grant(number: int, ms: float, voter: str = "b", **changes: Any) -> Grant:
    """The answer of a voter to the round that was sent at `ms`."""
    made = Grant(8, MINE, number, ready(ms), inc_of(voter), is_vote=False)
    return replace(made, **changes)


def start_of(lease: Lease) -> Instant | None:
    """The instant from which the lease counts."""
    lease.recount()
    return lease.start.s if lease.start else None


def test_a_round_counts_from_the_instant_before_it_is_sent() -> None:
    """So delays, reordering and duplicates can only shorten the lease."""
    _, lease = lease_of()
    number = sent_at(lease, 10)
    assert lease.credit("b", grant(number, 10), ready(400))
    assert start_of(lease) == ready(10)
    assert lease.left_ns(ready(400)) == (SOFT_MS - 390) * MS


def test_without_a_quorum_there_is_no_lease() -> None:
    """The node's own weight is no quorum of three."""
    _, lease = lease_of()
    sent_at(lease, 0)
    assert start_of(lease) is None
    assert lease.left_ns(ready(0)) == 0


def test_the_lease_counts_from_the_newest_round_that_a_quorum_has_reached() -> None:
    """Of five, the third newest: the node's own, and the two newest after it."""
    _, lease = lease_of("abcde")
    for ms in (0, 100, 200, 300):
        sent_at(lease, ms)
    lease.credit("b", grant(1, 0, "b"), ready(310))
    lease.credit("c", grant(2, 100, "c"), ready(310))
    assert start_of(lease) == ready(0)
    lease.credit("d", grant(3, 200, "d"), ready(310))
    assert start_of(lease) == ready(100)
    lease.credit("e", grant(4, 300, "e"), ready(310))
    assert start_of(lease) == ready(200)


def test_grants_count_by_weight() -> None:
    """A voter may have more weight than the others."""
    _, lease = lease_of("abc", b=3)
    for ms in (0, 100):
        sent_at(lease, ms)
    lease.credit("b", grant(1, 0, "b"), ready(110))
    lease.credit("c", grant(2, 100, "c"), ready(110))
    assert start_of(lease) == ready(0)


def test_a_node_that_is_a_quorum_alone_needs_no_grant() -> None:
    """This is the tie-breaker of a cluster with two nodes."""
    _, lease = lease_of("ab", a=3, b=2)
    sent_at(lease, 50)
    assert start_of(lease) == ready(50)


def test_the_own_weight_counts_only_under_the_own_promise_to_this_tenure() -> None:
    """A leader that has promised another node must not count itself."""
    parts, lease = lease_of()
    number = sent_at(lease, 0)
    lease.credit("b", grant(number, 0), ready(1))
    parts.voter.promise = None
    assert lease.with_own(()) == set()
    assert start_of(lease) is None
    parts.voter.give(tenure("b"), 1, ready(2))
    assert start_of(lease) is None
    parts.voter.promise = None
    parts.voter.give(MINE, number, ready(3))
    assert lease.with_own(()) == {"a"}
    assert start_of(lease) == ready(0)


def test_opening_a_round_renews_the_own_promise() -> None:
    """So the node's own weight counts with the newest round."""
    parts, lease = lease_of()
    number = sent_at(lease, 70)
    assert parts.voter.promise is not None
    assert (parts.voter.promise.round, parts.voter.promise.since) == (number, ready(70))


def test_the_lease_ends_by_the_faster_clock() -> None:
    """A holder must give up early."""
    _, lease = lease_of()
    lease.credit("b", grant(sent_at(lease, 0), 0), ready(1))
    start_of(lease)
    assert lease.left_ns(ready(SOFT_MS - 1, 0)) == MS
    assert lease.left_ns(ready(0, SOFT_MS)) == 0
    assert lease.left_ns(ready(SOFT_MS, 0)) == 0


def test_a_grant_that_is_too_late_is_ignored() -> None:
    """Its round is older than soft by the faster clock."""
    _, lease = lease_of()
    number = sent_at(lease, 0)
    assert not lease.credit("b", grant(number, 0), ready(SOFT_MS))
    assert not lease.credit("b", grant(number, 0), ready(0, SOFT_MS))
    assert lease.credit("b", grant(number, 0), ready(SOFT_MS - 1))


@pytest.mark.parametrize(
    "change",
    [
        {"tenure": Tenure("a", inc_of("a"), 2)},
        {"tenure": Tenure("a", inc_of("a", 1), 1)},
        {"voter_inc": inc_of("b", 1)},
        {"round": 2},
        {"sent": ready(1)},
    ],
    ids=["another tenure", "another incarnation of mine", "a dead voter", "unsent", "other sent"],
)
def test_a_grant_for_anything_else_is_ignored(change: dict[str, Any]) -> None:
    """It must be for this tenure, and from the current process of the voter."""
    _, lease = lease_of()
    number = sent_at(lease, 0)
    assert not lease.credit("b", grant(number, 0, **change), ready(5))
    assert start_of(lease) is None


def test_a_late_grant_of_an_old_incarnation_is_ignored() -> None:
    """The voter has restarted, and its old process no longer counts."""
    parts, lease = lease_of()
    number = sent_at(lease, 0)
    parts.roster.hello_received("b", hello("b", life=1), ready(5))
    assert not lease.credit("b", grant(number, 0), ready(6))
    assert lease.credit("b", grant(number, 0, voter_inc=inc_of("b", 1)), ready(6))


def test_an_older_grant_never_moves_a_voter_back() -> None:
    """Only the newest round of each voter counts."""
    _, lease = lease_of()
    for ms in (0, 100):
        sent_at(lease, ms)
    lease.credit("b", grant(2, 100), ready(110))
    assert lease.credit("b", grant(1, 0), ready(120))
    assert start_of(lease) == ready(100)


def test_recount_returns_whether_the_lease_advanced() -> None:
    """Only then the guardian is asked for a later deadline."""
    _, lease = lease_of()
    lease.credit("b", grant(sent_at(lease, 0), 0), ready(1))
    assert lease.recount()
    assert not lease.recount()
    sent_at(lease, 100)
    assert not lease.recount()
    lease.credit("b", grant(2, 100), ready(101))
    assert lease.recount()


def test_a_stale_answer_of_the_guardian_opens_nothing() -> None:
    """A round may be sent only after the guardian has opened that very round."""
    _, lease = lease_of()
    first = lease.open_round(ready(0))
    second = lease.open_round(ready(0))
    assert lease.is_opening
    assert not lease.round_opened(first.no, first.round, ready(0))
    assert not lease.round_opened(first.no + 1, second.round, ready(0))
    assert lease.newest is None
    assert lease.round_opened(second.no, second.round, ready(0))
    assert not lease.is_opening
    assert not lease.round_opened(second.no, second.round, ready(9))
    assert lease.newest is not None
    assert lease.newest.s == ready(0)


def test_a_recent_grant_is_known() -> None:
    """A successor must have granted within two beacon intervals."""
    _, lease = lease_of()
    lease.credit("b", grant(sent_at(lease, 0), 0), ready(1))
    assert lease.granted_within("b", 400 * MS, ready(399))
    assert not lease.granted_within("b", 400 * MS, ready(400))
    assert not lease.granted_within("c", 400 * MS, ready(1))


def test_rounds_remembered_are_bounded() -> None:
    """An answer to a very old round has no value."""
    _, lease = lease_of()
    for number in range(2 * ROUNDS_MAX):
        sent_at(lease, number)
    assert len(lease._sent) == ROUNDS_MAX
    assert not lease.credit("b", grant(1, 0), ready(2 * ROUNDS_MAX))


def test_the_reason_names_the_last_grant_or_refusal_of_each_voter() -> None:
    """A voter that refuses is another fault than one that is silent."""
    parts, lease = lease_of()
    first = sent_at(lease, 0)
    lease.refusals["b"] = "promised"
    lease.credit("b", Grant(1, MINE, first, ready(0), inc_of("b"), False), ready(5))
    lease.refusals["c"] = "term"
    sent_at(lease, 200)
    parts.guardian.answered()
    said = lease.why_lost(ready(900))
    assert said.split("; ") == [
        "last round 700 ms ago",
        "b: granted one of 900 ms ago, silent",
        "c: granted none, refuses (term)",
    ]


def test_a_guardian_that_does_not_answer_is_named() -> None:
    """Without its answer no round can be sent."""
    _, lease = lease_of()
    lease.open_round(ready(100))
    said = lease.why_lost(ready(900))
    assert said.startswith("no round sent, the guardian silent for 800 ms; b: granted none")


def test_of_many_voters_only_some_are_named() -> None:
    """The log line must stay short."""
    names = "abcdefghijklm"
    parts = fit_parts(given=settings(names=names, members=members(names)))
    said = Lease(parts.ctx, MINE).why_lost(ready(900))
    assert said.count("granted none") == VOTERS_NAMED_MAX
    assert said.endswith("; 4 more")


def test_a_gateway_confirms_only_a_heartbeat_of_this_lease() -> None:
    """An earlier tenure has used the same round numbers."""
    parts, lease = lease_of("ab")
    parts.roster.set_tie_breaker(is_me=True, needs_gateway=True)
    number = sent_at(lease, 10)
    lease.confirm(LeaseRound(number, ready(5)))
    assert start_of(lease) is None
    lease.confirm(LeaseRound(number, ready(10)))
    assert start_of(lease) == ready(10)
