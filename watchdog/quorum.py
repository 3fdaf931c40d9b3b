"""The definition of a quorum.

A quorum has more than half of all *configured* vote weight, so two quorums always share a voter. A
tie-breaker node needs no rule here, because the configuration doubles every weight and adds 1 to
the tie-breaker's (docs/internals/election.md, "Two nodes"). In a two-node cluster, one node may
hold the *deciding vote* (`tie_breaker`). For that node, exactly half of the weight is a quorum,
provided that its own vote is included. During a membership change, a quorum is needed in both the
old and the new member list.
"""

from collections.abc import Collection, Mapping
from enum import Enum


class VoteResult(Enum):
    WON = "won"
    LOST = "lost"
    PENDING = "pending"


class Weights:
    def __init__(
        self,
        weights: Mapping[str, int],
        coming: "Weights | None" = None,
        total: int | None = None,
        tie_breaker: str | None = None,
    ) -> None:
        """Store each voter's weight. If `weights` omits voters, `total` is the weight of all.

        During a membership change, `coming` has the new weights, and a quorum must satisfy both
        sets of weights. `self.total`, `need` and `sum` ignore `coming`.
        """
        self._coming = coming
        self._tie_breaker = tie_breaker
        self._weights = dict(weights)
        self.total = sum(self._weights.values()) if total is None else total

    def __contains__(self, name: str) -> bool:
        return name in self._weights

    def of(self, name: str) -> int:
        """Return the weight of one voter; 0 for any other name."""
        return self._weights.get(name, 0)

    def sum(self, names: Collection[str]) -> int:
        total = 0
        for name in names:
            total += self._weights.get(name, 0)
        return total

    def has_quorum(self, names: Collection[str]) -> bool:
        """Return True if `names` have more than half of all weight, or half and the tie-breaker."""
        has_tie_breaker = self._tie_breaker is not None and self._tie_breaker in names
        if 2 * self.sum(names) + has_tie_breaker <= self.total:
            return False
        return self._coming is None or self._coming.has_quorum(names)

    def meets_every_quorum(self, names: Collection[str]) -> bool:
        """Return True if every possible quorum includes at least one of `names`."""
        has_other_half = self._tie_breaker is not None and self._tie_breaker not in names
        if 2 * self.sum(names) - has_other_half < self.total:
            return False
        return self._coming is None or self._coming.meets_every_quorum(names)

    @property
    def need(self) -> int:
        """The weight of the smallest quorum."""
        return (self.total - (self._tie_breaker is not None)) // 2 + 1

    def tally(self, granted: Collection[str], refused: Collection[str]) -> VoteResult:
        """Return WON if `granted` is a quorum, LOST if `refused` prevents one, else PENDING."""
        if self.has_quorum(granted):
            return VoteResult.WON
        if self.meets_every_quorum(refused):
            return VoteResult.LOST
        return VoteResult.PENDING
