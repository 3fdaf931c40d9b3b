"""The deciding vote of a two-node cluster: the node that has it is a quorum alone.

At most one node has it. A process never starts with it, and gets it only from a message that its
peer sent after giving it up, or by a takeover. The rules T1 to T7 and the proof are in
docs/internals/election.md, "The deciding vote".
"""

from enum import Enum
from typing import Final

from watchdog.core.context import NodeContext
from watchdog.core.election.bootstrap import Bootstrap
from watchdog.core.election.leadership import Candidacy
from watchdog.core.messages import GONE_NO, Grant, Release
from watchdog.terms import PAIR_STEP
from watchdog.timing.instant import SECOND, Instant, elapsed_hi

ABSENCE_MAX_NS: Final = 5 * SECOND
"""A node that has not run, or has had no network, for this long may have been replaced."""
DRAIN_NS: Final = 1 * SECOND
"""How long a node must run after a freeze or an outage until all queued messages are read."""


class VoteSource(Enum):
    """How a node got the deciding vote."""

    GRANT = "its peer voted for it"
    HANDOVER = "its peer handed over"
    PEER_EXIT = "the daemon of its peer has exited"
    OPERATOR = "the operator confirmed that its peer is off"
    FENCE = "the fence device confirmed that its peer is off"
    GATEWAY = "a gateway answers, and its peer and the VIP do not"


class DecidingVote:
    """Tracks whether this node has the deciding vote, and which `two_node` mode is in effect."""

    def __init__(
        self, ctx: NodeContext, bootstrap: Bootstrap, candidacy: Candidacy, now: Instant
    ) -> None:
        self._ctx = ctx
        self._bootstrap = bootstrap
        self._candidacy = candidacy
        self.mode = ""
        """The `two_node` mode that is in effect; "" if there is none."""
        self.source: VoteSource | None = None
        """How this node got the deciding vote; None if it does not have it."""
        self.since_ns = 0
        """BOOTTIME at which this node got the vote; 0 if it does not have it."""
        self.inherited = 0
        """The term in which the peer was elected, if it handed over after a clean stop; else 0."""
        self.served_epoch = 0
        """The last epoch in which this node had the VIPs and the vote, if it has kept the vote."""
        self.is_peer_declared_off = False
        """True from a takeover until the peer supports this node again, or hands over to it."""
        self.returned_ns: int | None = None
        """When this node last returned from a freeze or network outage of ABSENCE_MAX_NS."""
        self.was_away = False
        """True from a long freeze or network outage of this node until it hears its peer again."""
        self._present_at = now
        self._drained_ns = 0
        self._distrust_until_ns = 0
        self._stepped_ns = now.boot_ns
        self._agreed_inc: bytes | None = None
        """The ID of the peer's process, once it has reported storing the same `two_node` mode."""
        self.update(now)

    @property
    def is_held(self) -> bool:
        return self.source is not None

    def is_mode(self, mode: str) -> bool:
        """Return True if both nodes agreed on `mode`, and it is still configured here."""
        return self.mode == mode == self._ctx.settings.two_node

    def note_serving(self, epoch: int) -> None:
        if self.is_held:
            self.served_epoch = epoch

    # --- agreement on the mode (T1)

    def update(self, now: Instant) -> None:
        """Store or erase the agreement with the peer, and derive the mode that is in effect.

        While the peer is absent, the agreement outlasts a change of this node's configuration.
        """
        ctx, store = self._ctx, self._ctx.store
        wanted, peer = ctx.settings.two_node, ctx.roster.pair_peer
        if not (wanted or store.two_node or self.mode):
            return
        hello = None if peer is None else ctx.roster.peers[peer].hello
        if peer is None or ctx.voter.is_amnesiac or store.old_members:
            store.agree_on("")
        elif hello is not None and ctx.roster.is_reachable(peer, now):
            if hello.two_node == wanted and hello.digest == ctx.roster.digest:
                store.agree_on(wanted)
            elif not hello.two_node == wanted == store.two_node:
                store.agree_on("")
        mode = store.durable_two_node
        if mode != self.mode:
            self.give_up("the two-node mode has changed")
            self.mode, self._agreed_inc = mode, None
            ctx.out.log("two_node_mode", mode=mode or "off")
        if hello is not None:
            is_agreed = bool(mode) and hello.two_node == mode and hello.two_node_stored
            self._agreed_inc = hello.inc if is_agreed else None
        if self.was_away and peer is not None:
            heard_ns = ctx.roster.peers[peer].heard_ns or 0
            self.was_away = self.has_just_returned(Instant(heard_ns, now.raw_ns))

    # --- losing the vote (T2, T6)

    def give_up(self, why: str) -> None:
        if self.source is not None:
            self.source, self.since_ns, self.inherited = None, 0, 0
            self.served_epoch = 0
            self._candidacy.forget_hint()  # or an ordinary election would look like a takeover
            self._ctx.roster.set_tie_breaker(is_me=False)
            self._ctx.out.log("deciding_vote", held=False, why=why)

    def expire(self, now: Instant, *, has_uplink: bool) -> None:
        """Give up the vote if this node may have been replaced. Call this first in every step."""
        self._stepped_ns = now.boot_ns
        if not self.mode:
            self._present_at = now
            return
        absent_ns = elapsed_hi(now, self._present_at)
        if absent_ns >= ABSENCE_MAX_NS:
            cause = "did not run" if has_uplink else "had no network"
            self.give_up(f"this node {cause} for {ABSENCE_MAX_NS // SECOND} s or longer")
            self.returned_ns, self.was_away = now.boot_ns, True
        is_stalled_again = self.has_just_returned(self._present_at) and absent_ns >= DRAIN_NS // 2
        if absent_ns >= ABSENCE_MAX_NS or is_stalled_again:
            self._drained_ns = now.boot_ns + DRAIN_NS
        if has_uplink:
            self._present_at = now

    def has_just_returned(self, now: Instant) -> bool:
        """Return True just after a freeze or outage, when received messages may be stale."""
        return now.boot_ns < self._drained_ns

    def distrust_releases(self, until_ns: int) -> None:
        """Until `until_ns`, do not accept the deciding vote from a peer that gives up its lease.

        The message may be old, and the peer may have taken over again since.
        """
        self._distrust_until_ns = max(self._distrust_until_ns, until_ns)

    def next_ns(self, now: Instant) -> int | None:
        """Return the BOOTTIME at which to wake up, so that a long sleep is not seen as a freeze."""
        if not self.mode:
            return None
        return now.boot_ns + (DRAIN_NS // 5 if self.has_just_returned(now) else ABSENCE_MAX_NS // 2)

    # --- getting the vote (T3 to T5, T7)

    def granted(self, peer: str, grant: Grant) -> None:
        """Take the deciding vote, which the peer passes on by supporting this node's lease."""
        if self.mode and grant.two_node == self.mode and peer == self._ctx.roster.pair_peer:
            self._take(VoteSource.GRANT)
        self.is_peer_declared_off = False

    def release_received(self, release: Release, now: Instant) -> None:
        """Take the vote if `release` passes it on. Call this before the voter sees `release`."""
        ctx, tenure = self._ctx, release.tenure
        if tenure.node != ctx.roster.pair_peer or tenure.inc != self._agreed_inc:
            return
        if self.is_held or self.has_just_returned(now) or ctx.voter.is_released(tenure):
            return
        if (
            tenure.inc != ctx.roster.current_inc(tenure.node)
            or now.boot_ns < self._distrust_until_ns
        ):
            return
        if tenure.no == GONE_NO:
            self.take_over(VoteSource.PEER_EXIT, now)
        elif release.successor == ctx.me and tenure == ctx.voter.last_supported:
            self._candidacy.hint(release.term)
            self._take(VoteSource.HANDOVER)
            self.is_peer_declared_off = False
            self.inherited = release.prepared

    def take_over(self, source: VoteSource, now: Instant) -> None:
        """Take the vote from a peer that is off, and skip the terms that it may have used."""
        assert self.mode, "a takeover without a two-node mode"
        known = max(self._ctx.store.term, self._ctx.guardian.last_epoch)
        self._candidacy.hint(max(known + PAIR_STEP, self._bootstrap.unix_ms(now)))
        self._take(source)
        self.is_peer_declared_off = True

    def _take(self, source: VoteSource) -> None:
        if self.source is None:
            self.source, self.since_ns = source, self._stepped_ns
            # Without this exception, a node whose file has no gateway any more could never lead.
            is_exempt = source is VoteSource.OPERATOR and not self.is_mode("gateway")
            needs_gateway = self.mode == "gateway" and not is_exempt
            self._ctx.roster.set_tie_breaker(is_me=True, needs_gateway=needs_gateway)
            self._ctx.out.log("deciding_vote", held=True, why=source.value)
