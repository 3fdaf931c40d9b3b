"""Whom the keeper promotes, alone and in a world of servers that fail."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.world import NAMES, Chooser, play
from watchdog.resources.postgresql.rules.choice import (
    Candidate,
    CandidateChoice,
    LastPrimary,
    choose,
)
from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy, SynchronousStandbys

A_WROTE = PrimaryRecord(9, 7, 2, "a")
ASYNCHRONOUS = SynchronousStandbys()
ONE_OF_ALL = SynchronousStandbys(1, ("a", "b", "c"))
SEEDS = 400


def answer(node: str, position: int, timeline: int = 2, **more: bool) -> Candidate:
    """A server of the right database cluster."""
    return Candidate(node, 7, timeline, position, **more)


def test_the_standby_with_more_wal_is_promoted() -> None:
    """Its node need not be the one that won the election."""
    found = choose([answer("b", 10), answer("c", 12)], LastPrimary(A_WROTE), NAMES)
    assert found == CandidateChoice("c", "it is ahead on timeline 2")


def test_of_two_equal_standbys_the_preferred_one_is_promoted() -> None:
    """The answers are in the order of preference."""
    assert choose([answer("c", 10), answer("b", 10)], LastPrimary(A_WROTE), NAMES).node == "c"


def test_more_wal_on_an_older_timeline_does_not_count() -> None:
    """It was written by an old primary, and no client has seen it since."""
    assert choose([answer("b", 99, 1), answer("c", 3)], LastPrimary(A_WROTE), NAMES).node == "c"


def test_the_last_primary_is_chosen_again_after_an_outage_of_all_nodes() -> None:
    """It has every commit that it has acknowledged."""
    found = choose([answer("b", 10), answer("a", 10)], LastPrimary(A_WROTE, ONE_OF_ALL), NAMES)
    assert found == CandidateChoice("a", "it was the last primary", 0)


@pytest.mark.parametrize(
    ("other", "lost"),
    [([answer("c", 10)], 0), ([], None), ([answer("c", 11, 3, is_fork=True)], None)],
)
def test_the_last_primary_may_lack_the_commits_of_an_unconfirmed_successor(other, lost) -> None:
    """With asynchronous replication, clients that connect directly need no VIP to commit."""
    found = choose([answer("a", 10), answer("b", 10), *other], LastPrimary(A_WROTE), [*"abc"])
    assert (found.node, found.lost) == ("a", lost)


def test_nobody_is_promoted_if_only_old_servers_answer() -> None:
    """The reason names the node that is awaited."""
    found = choose([answer("b", 99, 1), answer("c", 98, 1)], LastPrimary(A_WROTE), NAMES)
    assert found == CandidateChoice(None, "waits for a: no other server has timeline 2")


@pytest.mark.parametrize("odd", [answer("b", 99, is_fork=True), Candidate("b", 8, 2, 99)])
def test_a_fork_and_another_database_cluster_are_no_candidates(odd: Candidate) -> None:
    """Their numbers mean something else."""
    assert choose([odd, answer("c", 3)], LastPrimary(A_WROTE), NAMES).node == "c"


def test_every_standby_that_may_have_an_acknowledged_commit_is_awaited() -> None:
    """Either of them could be the one that confirmed the last commit."""
    last = LastPrimary(A_WROTE, SynchronousStandbys(1, ("b", "c")))
    found = choose([answer("b", 10)], last, NAMES)
    assert found == CandidateChoice(None, "waits for c or a: they may have confirmed commits")
    assert choose([answer("b", 10), answer("c", 9)], last, NAMES).node == "b"
    both = last._replace(synchronous=SynchronousStandbys(2, ("b", "c")))
    assert choose([answer("b", 10)], both, NAMES).node == "b", "every commit waited for it"


def test_an_absent_standby_is_awaited_by_its_application_name() -> None:
    """A copied `primary_conninfo` has given c the name of the primary, and d is not listed."""
    names = {"b": "two", "c": "one", "d": "reports"}
    policy = CommitPolicy("ANY 1 (one, two)", application_name="one").with_members(names, [])
    last, members = LastPrimary(A_WROTE, policies=[policy]), ["a", *names]
    assert choose([answer("b", 10)], last, members).why.startswith("waits for c or a")
    assert choose([answer("b", 10), answer("c", 9)], last, members)[::2] == ("b", 0)


@pytest.mark.parametrize(("senders", "lost"), [("bc", 0), ("bx", None), ("bcc", None)])
def test_the_loss_is_unknown_if_a_non_member_could_confirm_commits(senders, lost) -> None:
    policy = CommitPolicy("*").with_members({"b": "b", "c": "c"}, list(senders))
    found = choose(
        [answer("b", 10), answer("c", 9)], LastPrimary(A_WROTE, policies=[policy]), [*"abc"]
    )
    assert (found.node, found.lost) == ("b", lost)


def test_asynchronous_replication_reports_the_possible_loss() -> None:
    """And a limit can forbid it."""
    last = LastPrimary(A_WROTE, position=110)
    assert choose([answer("b", 10)], last, NAMES).lost == 100
    assert choose([answer("b", 10)], last, NAMES, lag_max=100).node == "b"
    found = choose([answer("b", 10)], last, NAMES, lag_max=99)
    assert found.node is None
    assert "waits for a: b lacks 100 bytes, and 99 are allowed" in found.why
    assert "`quorumdog takeover --accept-loss` on b" in found.why


# --- stories


@pytest.mark.parametrize("synchronous", [ASYNCHRONOUS, ONE_OF_ALL], ids=["async", "sync"])
def test_no_promise_is_broken_while_servers_fail(synchronous: SynchronousStandbys) -> None:
    """Each seed is a different sequence of crashes, partitions and failovers."""
    stories = [play(seed, synchronous) for seed in range(SEEDS)]
    assert [story.broken for story in stories if story.broken] == []
    assert sum(story.takeovers for story in stories) > SEEDS / 2, "too few takeovers to prove much"


def without_asking(winner: str, _: list[Candidate], __: LastPrimary) -> CandidateChoice:
    """The winner of the election promotes its own server."""
    return CandidateChoice(winner, "planted")


def old_primary_is_fit(_: str, answers: list[Candidate], last: LastPrimary) -> CandidateChoice:
    """Any former primary may be chosen again, whatever was written since."""
    return (
        CandidateChoice(min(answer.node for answer in answers), "planted")
        if last
        else CandidateChoice(None, "")
    )


def timeline_is_ignored(_: str, answers: list[Candidate], __: LastPrimary) -> CandidateChoice:
    """The longest WAL wins."""
    return CandidateChoice(max(answers, key=lambda answer: answer.position).node, "planted")


def nobody_is_awaited(_: str, answers: list[Candidate], last: LastPrimary) -> CandidateChoice:
    """The best one that answers is promoted, although another one may have confirmed more."""
    return choose(answers, LastPrimary(last.record), NAMES)


@pytest.mark.parametrize(
    "planted", [without_asking, old_primary_is_fit, timeline_is_ignored, nobody_is_awaited]
)
def test_random_scenarios_find_a_planted_bug(planted: Chooser) -> None:
    """Otherwise they would prove nothing."""
    assert any(play(seed, ONE_OF_ALL, planted).broken for seed in range(SEEDS))


@pytest.mark.parametrize("planted", [without_asking, old_primary_is_fit, timeline_is_ignored])
def test_random_scenarios_find_a_planted_bug_with_asynchronous_replication(
    planted: Chooser,
) -> None:
    """Losing recent commits is then allowed, but promoting stale data is not."""
    assert any(play(seed, ASYNCHRONOUS, planted).broken for seed in range(SEEDS))
