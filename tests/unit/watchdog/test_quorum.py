"""Weighted majorities."""

from itertools import combinations

import pytest

from watchdog.quorum import VoteResult, Weights

CLUSTERS = {
    "one": {"a": 1},
    "three": {"a": 1, "b": 1, "c": 1},
    "four": {"a": 1, "b": 1, "c": 1, "d": 1},
    "five": {"a": 1, "b": 1, "c": 1, "d": 1, "e": 1},
    "pair with a tie-breaker": {"a": 3, "b": 2},
    "two and a witness": {"a": 1, "b": 1, "w": 1},
    "heavy": {"a": 5, "b": 1, "c": 1, "d": 1},
}


@pytest.mark.parametrize(
    ("cluster", "names", "enough"),
    [
        ("one", "a", True),
        ("three", "a", False),
        ("three", "ab", True),
        ("four", "ab", False),
        ("four", "abc", True),
        ("five", "ab", False),
        ("five", "abc", True),
        ("pair with a tie-breaker", "a", True),
        ("pair with a tie-breaker", "b", False),
        ("two and a witness", "aw", True),
        ("two and a witness", "w", False),
        ("heavy", "a", True),
        ("heavy", "bcd", False),
        ("three", "", False),
    ],
)
def test_a_quorum_is_more_than_half_of_all_weight(cluster: str, names: str, enough: bool) -> None:
    """Otherwise both halves of a cluster would be a quorum."""
    weights = Weights(CLUSTERS[cluster])
    assert weights.has_quorum(names) is enough
    assert (weights.sum(names) >= weights.need) is enough


@pytest.mark.parametrize("cluster", CLUSTERS)
def test_two_quorums_always_share_a_voter(cluster: str) -> None:
    """The proof that two nodes are never on together needs this."""
    weights = Weights(CLUSTERS[cluster])
    names = list(CLUSTERS[cluster])
    sets = [set(s) for n in range(1, len(names) + 1) for s in combinations(names, n)]
    quorums = [s for s in sets if weights.has_quorum(s)]
    assert quorums
    assert all(one & two for one in quorums for two in quorums)


@pytest.mark.parametrize(
    ("granted", "refused", "result"),
    [
        ("", "", VoteResult.PENDING),
        ("a", "", VoteResult.PENDING),
        ("a", "b", VoteResult.PENDING),
        ("ab", "", VoteResult.WON),
        ("ab", "c", VoteResult.WON),
        ("a", "bc", VoteResult.LOST),
        ("", "bc", VoteResult.LOST),
    ],
)
def test_a_vote_is_lost_once_the_remaining_voters_cannot_form_a_quorum(
    granted: str, refused: str, result: VoteResult
) -> None:
    """A pre-vote that cannot be won any more ends at once."""
    assert Weights(CLUSTERS["three"]).tally(granted, refused) is result


def test_an_unknown_name_has_no_weight() -> None:
    """Only configured voters count."""
    weights = Weights(CLUSTERS["three"])
    assert weights.of("x") == weights.sum({"x"}) == 0
    assert "x" not in weights
    assert "a" in weights
