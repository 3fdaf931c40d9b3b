"""What the node process tells its keeper about the election."""

from collections.abc import Collection
from typing import Final, NamedTuple


class PeerView(NamedTuple):
    """Another member, by its latest HELLO."""

    node: str
    weight: int
    note: str


class ClusterView(NamedTuple):
    """The facts of the election: who leads, and what the other keepers say."""

    epoch: int = 0
    """The epoch in which this node leads or was elected; 0 if it does neither."""
    coordinator: str | None = None
    need: int = 1
    """The weight of a quorum."""
    others: tuple[PeerView, ...] = ()
    """Only members that are reachable."""
    weight: int = 0
    """The weight of this node."""
    preparation: int = 0
    """Number of the preparation in progress, before this node gives up the lead. 0: none."""
    successor: str = ""
    """The node that shall lead next; "": any one."""
    must: bool = False
    """This node gives up the lead even if no other one can follow."""
    inherited: int = 0
    """The last epoch whose coordinator prepared its resignation for this node; 0: none."""
    paused: bool = False
    """An operator has announced work: a server that is stopped or restarted moves nothing."""
    coming: tuple[tuple[str, int], ...] = ()
    """While the voters change: name and weight of the next ones."""
    eligible: bool = True
    """Nothing but its keeper prevents this node from leading."""
    # The rest is for the service runner, which gets the same message.
    escalated: bool = False
    armed: bool = False
    released: int = 0
    fit: Collection[str] = ()
    witnesses: Collection[str] = ()

    def has_quorum(self, names: Collection[str], own: str) -> bool:
        """True if `names` are a quorum; during a change, of both lists. `own` is this node."""
        weights = [(own, self.weight), *((other.node, other.weight) for other in self.others)]
        if sum(weight for name, weight in weights if name in names) < self.need:
            return False
        coming = sum(weight for name, weight in self.coming if name in names)
        return not self.coming or 2 * coming > sum(weight for _, weight in self.coming)


NOT_TOLD: Final = ClusterView()
"""The state before the first message of the node process."""
