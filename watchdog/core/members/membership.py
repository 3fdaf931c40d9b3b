"""The member list, with addresses and a version stamp that orders all lists.

A cluster starts with the members in its configuration files. From the first `quorumdog node`
command on, the list is stored in the state record and sent to peers, and every node adopts the
newest one it sees. `changes` issues new lists (docs/internals/election.md, "Changes without a
stop").
"""

import hashlib
from collections.abc import Collection, Iterable
from enum import Enum
from typing import Final, NamedTuple

from watchdog.quorum import Weights

PAIR_SIZE: Final = 2
ONLINE_MEMBERS_MAX: Final = 16
"""The maximum number of members for online changes. More do not fit into a state record."""


class MemberRole(Enum):
    """The role of a node in a member list. Only a full member may lead."""

    MEMBER = "member"
    JOINING = "joining"
    LEAVING = "leaving"
    """The node is being removed. Until that is complete, it votes as part of the old list."""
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
    def has_vote(self) -> bool:
        return self.weight > 0 and not self.joining

    @property
    def machine(self) -> tuple[str, str, int]:
        return self.name, self.address, self.port


MemberEntries = tuple[MemberEntry, ...]


class MemberChange(NamedTuple):
    """An operator's request to change the members to `entries`, if they are still `base`."""

    base: MemberEntries
    entries: MemberEntries


class Membership(NamedTuple):
    """A versioned member list. The greater of two lists is the newer one."""

    era: int
    """Counts how often an operator has forcibly replaced the list, without a coordinator."""
    term: int
    """The term of the coordinator that made or confirmed the list, or of `form --without`."""
    number: int
    """Counts the changes of the list by coordinators. It restarts at 0 in each `era`."""
    entries: MemberEntries
    before: MemberEntries = ()
    """The old list during a change of voters. A quorum of both lists is then needed."""

    @property
    def is_stored(self) -> bool:
        """True if the whole list is kept on disk, rather than taken from the configuration file."""
        return bool(self.era or self.number)

    @property
    def present(self) -> MemberEntries:
        """The members to communicate with: the old ones until a change of voters is complete."""
        return self.before or self.entries

    def role_of(self, own: MemberEntry) -> MemberRole:
        for entry in self.entries:
            if entry.machine == own.machine:
                return MemberRole.JOINING if entry.joining else MemberRole.MEMBER
        is_leaving = any(entry.machine == own.machine for entry in self.before)
        return MemberRole.LEAVING if is_leaving else MemberRole.REMOVED

    @property
    def pair(self) -> frozenset[tuple[str, str, int]]:
        """The voters of a two-node cluster: exactly two, of equal weight, neither a witness.

        The set is empty for any other member list.
        """
        voters = {entry for entry in (*self.before, *self.entries) if entry.has_vote}
        is_pair = len(voters) == len({entry.name for entry in voters}) == PAIR_SIZE
        if not is_pair or len({entry.weight for entry in voters}) > 1:
            return frozenset()
        is_witnessed = any(entry.witness for entry in voters)
        return frozenset(() if is_witnessed else (entry.machine for entry in voters))

    def weights(self, tie_breaker: str | None = None) -> Weights:
        """Return the voting weights. If there are two equal voters, `tie_breaker` wins a tie."""
        tie_breaker = tie_breaker if self.pair else None
        weights = Weights(dict(votes_of(self.entries)), tie_breaker=tie_breaker)
        if not self.before:
            return weights
        return Weights(dict(votes_of(self.before)), weights, tie_breaker=tie_breaker)

    def digest(self, cluster: bytes) -> bytes:
        """Return a hash of the list. Before any online change, it covers only names and weights."""
        if not self.number:
            return members_digest(cluster, votes_of(self.entries))
        both = self.entries, self.before
        lists = (" ".join(",".join(map(str, entry)) for entry in entries) for entries in both)
        text = "\n".join([f"{self.era} {self.term} {self.number}", *lists])
        return hashlib.sha256(cluster + text.encode()).digest()

    def replaced_by(self, entries: MemberEntries, term: int = 0) -> "Membership":
        """Return a newer list of the members `entries`, forced by an operator without consensus."""
        return Membership(self.era + 1, term, 0, entries)


def votes_of(entries: MemberEntries) -> tuple[tuple[str, int], ...]:
    return tuple((entry.name, entry.weight) for entry in entries if not entry.joining)


def are_same(one: MemberEntries, other: MemberEntries) -> bool:
    """Return True if both lists have the same members, ignoring order and the `joining` flag."""
    return {s._replace(joining=False) for s in one} == {s._replace(joining=False) for s in other}


def objection_to(entries: MemberEntries) -> str:
    """Return why no cluster can have these members; "" if one can."""
    if len(entries) > ONLINE_MEMBERS_MAX:
        return f"more than {ONLINE_MEMBERS_MAX} members can only be changed with `quorumdog accept`"
    if len({entry.name for entry in entries}) < len(entries):
        return "two members would have the same name"
    if len({(entry.address, entry.port) for entry in entries}) < len(entries):
        return "two members would have the same address"
    if not any(entry.weight and not (entry.witness or entry.joining) for entry in entries):
        return "no member would be left that can lead: add another one first"
    return ""


def unknown_node_error(node: str | None, names: Collection[str]) -> str:
    """Return the error for a command about a `node` that is not among `names`; otherwise ""."""
    if node is None or node in names:
        return ""
    return f"no node is called {node}; the nodes are: {', '.join(names)}"


def members_digest(cluster: bytes, members: Iterable[tuple[str, int]]) -> bytes:
    """Return a hash of the cluster's id and the (name, weight) of all members, sorted by name."""
    lines = "".join(f"{name}\0{weight}\n" for name, weight in sorted(members))
    return hashlib.sha256(cluster + lines.encode()).digest()
