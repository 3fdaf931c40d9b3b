"""What a node must know at its start. The members, the timing, and options of its file.

`watchdog.config` makes them from the configuration file alone, so they do not depend on the
machine. Durations are ints of nanoseconds (`_ns`); messages between nodes carry milliseconds
(`_ms`).
"""

from dataclasses import dataclass
from typing import Final

from watchdog.core.members.membership import MemberEntry, Membership, Seats
from watchdog.timing.instant import SECOND
from watchdog.timing.intervals import Timing

RHO_PER_MILLE = 10
"""The largest error in the rate of a clock, in 1/1000. Real oscillators have about 0.1."""
LENT_MAX_MS: Final = 10_000
"""The longest promise to a holder whose timing is slower than that of this node."""


@dataclass(frozen=True, slots=True)
class Member:
    """A configured node. `order` is its place in the file, and decides between equal priorities.

    A weight of 0 means that the node has lost its vote, until an operator gives it back.
    """

    name: str
    weight: int
    priority: int
    witness: bool
    order: int
    address: str = ""
    port: int = 0

    @property
    def seat(self) -> MemberEntry:
        """The member as an entry of a list."""
        return MemberEntry(self.name, self.address, self.port, self.weight, self.witness)

    @property
    def endpoint(self) -> str:
        """Address and port, as HELLO has them."""
        return f"{self.address} {self.port}"


@dataclass(frozen=True, slots=True)
class Settings:
    """The name of this node, its cluster and members, the timing, and options."""

    name: str
    cluster_id: bytes
    members: tuple[Member, ...]
    digest: bytes
    timing: Timing
    config_digests: tuple[tuple[str, bytes], ...] = ()
    """(part of the file, digest), to find nodes whose files differ."""
    failback: bool = False
    has_vip: bool = False
    takeover: bool = False
    """`on_conflict = "takeover"`: escalate even if another machine answers for a VIP."""
    follows_service: bool = False
    """A check decides to which node the VIP belongs. This node may not lead before its first
    result."""
    has_keeper: bool = False
    """The VIPs wait until the resource manager that registers as KEEPER is ready."""
    has_services: bool = False
    """The service runner starts services or fences other nodes here."""
    has_two_managers: bool = False
    """The keeper and the service runner both run."""
    consent_wait_ns: int = 0
    """How much longer an elected node waits for it, while its server becomes the primary."""
    preparation_ns: int = 60 * SECOND
    """How long a planned resignation waits for its preparation."""
    on_loss_release: bool = False
    """`[lifecheck] on_loss = "release"`: a node whose built-in lifecheck is gone may not lead."""
    lifecheck_deadtime_ns: int = 10 * SECOND
    """How long the built-in lifecheck may be gone before that."""
    old_members: tuple[tuple[str, int], ...] | None = None
    """(name, weight) of the list that `--accept-membership` replaces; None in ordinary starts."""
    membership: Membership | None = None
    """The stored list. If there is one, `members` only gives priorities and the own address."""
    file_seats: Seats = ()
    """The members in the file, which may be others than those that count; (): as `members`."""

    def first_list(self) -> tuple[Membership, bytes]:
        """The list with which the node starts, and its digest. The roster has the present one."""
        if self.membership is not None:
            return self.membership, self.membership.digest(self.cluster_id)
        return Membership(0, 0, 0, tuple(member.seat for member in self.members)), self.digest


LEFT_OUT_STEP: Final = 100_000
"""When lost nodes lose their votes, the term rises by at least this much. Elections of the lost
nodes cannot raise it as far, so no lost node knows such a high term, and it is clear what happened
before."""


def is_before_left_out(command_term: int, term: int) -> bool:
    """True if nodes lost their votes after an operator's command in `said_term`."""
    return term - command_term >= LEFT_OUT_STEP // 2


def promise_covers(promise_ms: int, hard_ms: int) -> bool:
    """Inequality I3: True if a promise outlasts a hard bound, for any two clocks."""
    fast, slow = 1000 + RHO_PER_MILLE, 1000 - RHO_PER_MILLE
    return (promise_ms - 20) * slow >= hard_ms * fast


def covering_ms(hard_ms: int) -> int:
    """The shortest promise that I3 allows for a holder's `hard_ms`, in whole ms."""
    fast, slow = 1000 + RHO_PER_MILLE, 1000 - RHO_PER_MILLE
    return -(-hard_ms * fast // slow) + 20
