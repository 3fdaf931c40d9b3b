"""The member list, with addresses and a version stamp that orders all lists.

A cluster starts with the members in its configuration files. From the first `quorumdog node`
command on, the list is stored in the state record and sent to peers, and every node adopts the
newest one it sees. `changes` issues new lists (docs/internals/election.md, "Changes without a
stop").
"""

import hashlib
from collections.abc import Iterable
from enum import Enum
from typing import Final, NamedTuple

from watchdog.quorum import Weights

PAIR_SIZE: Final = 2
SEATS_MAX: Final = 16
"""The maximum number of members for online changes. More do not fit into a state record."""
FILE_OUTDATED: Final = "FILE_OUTDATED"


class MemberRole(Enum):
    """The role of a node in a member list. Only a full member may lead."""

    MEMBER = "member"
    JOINING = "joining"
    LEAVING = "leaving"
    """The node is only in the old half of a joint list, and still votes in that half."""
    REMOVED = "removed"


class MemberEntry(NamedTuple):
    """One member. A machine with the same name at another address is another member."""

    name: str
    address: str
    port: int
    weight: int
    witness: bool = False
    joining: bool = False
    """The member neither votes nor leads yet. It gets `weight` once it follows the coordinator."""

    @property
    def machine(self) -> tuple[str, str, int]:
        return self.name, self.address, self.port


Seats = tuple[MemberEntry, ...]


class MemberChange(NamedTuple):
    """An operator's request to replace the member list `base` by `seats`, if `base` is current."""

    base: Seats
    seats: Seats


class Membership(NamedTuple):
    """A versioned member list. The greater of two lists is the newer one."""

    era: int
    """Counts how often an operator has forcibly replaced the list, without a coordinator."""
    term: int
    """The term of the coordinator that made or confirmed the list, or of `form --without`."""
    number: int
    """Counts the lists that coordinators have issued since the last forced replacement."""
    seats: Seats
    before: Seats = ()
    """The old list during a change of voters. A quorum of both lists is then needed."""

    @property
    def is_stored(self) -> bool:
        """True if the whole list is kept on disk, rather than taken from the configuration file."""
        return bool(self.era or self.number)

    @property
    def present(self) -> Seats:
        """The members to communicate with: the old ones until a change of voters is complete."""
        return self.before or self.seats

    def standing_of(self, own: MemberEntry) -> MemberRole:
        for seat in self.seats:
            if seat.machine == own.machine:
                return MemberRole.JOINING if seat.joining else MemberRole.MEMBER
        is_leaving = any(seat.machine == own.machine for seat in self.before)
        return MemberRole.LEAVING if is_leaving else MemberRole.REMOVED

    @property
    def pair(self) -> frozenset[tuple[str, str, int]]:
        """The two machines that vote, if they have equal weight and both can lead; else empty."""
        voters = {seat for seat in (*self.before, *self.seats) if seat.weight and not seat.joining}
        is_pair = len(voters) == len({seat.name for seat in voters}) == PAIR_SIZE
        if not is_pair or len({seat.weight for seat in voters}) > 1:
            return frozenset()
        is_witnessed = any(seat.witness for seat in voters)
        return frozenset(() if is_witnessed else (seat.machine for seat in voters))

    def weights(self, tie_breaker: str | None = None) -> Weights:
        """Return the votes. `tie_breaker` has the deciding vote, which counts only in a pair."""
        tie_breaker = tie_breaker if self.pair else None
        weights = Weights(dict(votes_of(self.seats)), tie_breaker=tie_breaker)
        if not self.before:
            return weights
        return Weights(dict(votes_of(self.before)), weights, tie_breaker=tie_breaker)

    def digest(self, cluster: bytes) -> bytes:
        """Return a hash of the list. Before any online change, it covers only names and weights."""
        if not self.number:
            return members_digest(cluster, votes_of(self.seats))
        both = self.seats, self.before
        lists = (" ".join(",".join(map(str, seat)) for seat in seats) for seats in both)
        text = "\n".join([f"{self.era} {self.term} {self.number}", *lists])
        return hashlib.sha256(cluster + text.encode()).digest()

    def replaced_by(self, seats: Seats, term: int = 0) -> "Membership":
        """Return a newer list of the members `seats`, forced by an operator without consensus."""
        return Membership(self.era + 1, term, 0, seats)


def votes_of(seats: Seats) -> tuple[tuple[str, int], ...]:
    return tuple((seat.name, seat.weight) for seat in seats if not seat.joining)


def are_same(one: Seats, other: Seats) -> bool:
    """Return True if both lists have the same members, ignoring order and the `joining` flag."""
    return {s._replace(joining=False) for s in one} == {s._replace(joining=False) for s in other}


def objection_to(seats: Seats) -> str:
    """Return why no cluster can have these members; "" if one can."""
    if len(seats) > SEATS_MAX:
        return f"more than {SEATS_MAX} members can only be changed with `quorumdog accept`"
    if len({seat.name for seat in seats}) < len(seats):
        return "two members would have the same name"
    if len({(seat.address, seat.port) for seat in seats}) < len(seats):
        return "two members would have the same address"
    if not any(seat.weight and not (seat.witness or seat.joining) for seat in seats):
        return "no member would be left that can lead: add another one first"
    return ""


def members_digest(cluster: bytes, members: Iterable[tuple[str, int]]) -> bytes:
    """Return a hash of the cluster's id and the (name, weight) of all members, sorted by name."""
    lines = "".join(f"{name}\0{weight}\n" for name, weight in sorted(members))
    return hashlib.sha256(cluster + lines.encode()).digest()
