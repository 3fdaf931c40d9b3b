"""Tracks hosts outside the cluster that answer for a VIP, so that they do not block a failover.

Before it adds a VIP, a new coordinator probes whether the old one still answers for it. It must not
mistake a foreign host for the old coordinator. So the coordinator periodically probes for other
hosts that answer for its VIPs, and sends their MAC addresses to its peers. Each peer reports which
of them are not its own (docs/internals/election.md, "A machine outside of the cluster that has the
VIP").
"""

from collections.abc import Collection
from typing import Final

from watchdog.core.context import NodeContext
from watchdog.core.messages import Hello
from watchdog.timing.instant import SECOND, Instant

MAC_SIZE: Final = 6
"""A claim consists of the MAC address of the answering host, followed by the VIP."""
CLAIMS_MAX: Final = 16
KEPT_NS: Final = 600 * SECOND
"""How long a coordinator's list of conflicting hosts stays valid after it was last sent."""


class VipConflicts:
    def __init__(self, ctx: NodeContext) -> None:
        self._ctx = ctx
        self._own: frozenset[bytes] | None = None
        """This host's MAC addresses; None while they are unknown."""
        self._holder = ""
        self._listed: frozenset[bytes] = frozenset()
        """The (MAC, VIP) pairs that answered the last coordinator while it held the VIPs."""
        self._listed_ns = 0
        self._foreign_to: dict[str, tuple[bytes, ...]] = {}
        self.others: tuple[bytes, ...] = ()
        """The (MAC, VIP) pairs of other hosts that answer while this node holds the VIPs."""
        self.foreign: tuple[bytes, ...] = ()
        """The coordinator's conflicting (MAC, VIP) pairs whose MAC is not one of this host's."""

    def own_addresses_changed(self, macs: Collection[bytes]) -> None:
        self._own = frozenset(macs)
        self._update_foreign()

    def hello_received(self, peer: str, hello: Hello, now: Instant) -> None:
        if self._foreign_to.get(peer) != hello.foreign:
            self._foreign_to[peer] = hello.foreign
        # A coordinator that has released the VIPs reports no conflicts, so keep its last list.
        if hello.claimants or (peer == self._holder and hello.leader == peer):
            self._store_list(peer, frozenset(hello.claimants), now.boot_ns)

    def record(self, claims: Collection[bytes], now_ns: int) -> bool:
        """Store the (MAC, VIP) pairs that answered a probe for the VIPs that this node holds.

        Answers from this host's own interfaces are ignored. Return True if any other host answered.
        """
        others = [claim for claim in claims if claim[:MAC_SIZE] not in (self._own or ())]
        # While this machine's MAC addresses are unknown, a reply could be its own.
        self.others = tuple(sorted(others)[:CLAIMS_MAX]) if self._own is not None else ()
        if self.others or self._holder == self._ctx.me:
            self._store_list(self._ctx.me, frozenset(self.others), now_ns)
        return bool(others)

    def may_override(self, claims: Collection[bytes], now_ns: int) -> bool:
        """Return True if all hosts that answered for a VIP are known to be outside the cluster."""
        return bool(claims) and not self.suspects(claims, now_ns)

    def outsiders(self, now_ns: int) -> tuple[bytes, ...]:
        """Return the (MAC, VIP) pairs that are known to be outside the cluster."""
        return tuple(claim for claim in self.foreign if self.may_override([claim], now_ns))

    def suspects(self, claims: Collection[bytes], now_ns: int) -> list[str]:
        """Return the MAC addresses that answered for a VIP and may belong to a cluster member.

        `claims` has (MAC, VIP) pairs. A MAC is ruled out only if the last coordinator saw it answer
        while holding the VIPs itself, and every other member reports that the MAC is not its own.
        """
        is_current = self._own is not None and now_ns - self._listed_ns <= KEPT_NS
        others = [name for name in self._ctx.roster.peers if name != self._holder]
        return [
            claim[:MAC_SIZE].hex(":")
            for claim in claims
            if not is_current
            or claim not in self._listed
            or claim[:MAC_SIZE] in (self._own or ())
            or any(claim not in self._foreign_to.get(name, ()) for name in others)
        ]

    def _store_list(self, holder: str, named: frozenset[bytes], now_ns: int) -> None:
        is_new = named != self._listed
        self._holder, self._listed, self._listed_ns = holder, named, now_ns
        if is_new:
            self._update_foreign()

    def _update_foreign(self) -> None:
        own = self._own
        if own is None:
            return
        foreign = sorted(claim for claim in self._listed if claim[:MAC_SIZE] not in own)
        self.foreign = tuple(foreign[:CLAIMS_MAX])
