"""Removes the votes of permanently lost nodes, so that the survivors regain a quorum.

An operator runs `quorumdog form --without` on one survivor and is responsible for it, because no
node can tell a dead host from a partitioned one. The survivor stores the member list with weight 0
for the lost nodes and exits; its next process uses that list, and tells its peers. So a node
that still has the old list (a second survivor, or a lost node that returns) adopts the new list
before it votes (docs/internals/election.md, section 9).
"""

from collections.abc import Collection
from typing import Final

from watchdog.core.components import NodeComponents
from watchdog.core.effects import CommandReply
from watchdog.core.election.bootstrap import RecoveryState
from watchdog.core.members.membership import Membership, members_digest
from watchdog.core.messages import Beacon, Hello, Vote
from watchdog.core.settings import LEFT_OUT_STEP
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import MS, Instant

LEFT_OUT: Final = "LEFT_OUT"
SPLIT_BRAIN: Final = "SPLIT_BRAIN"
BACK: Final = "when they run again, `quorumdog node replace NAME=ADDRESS` gives it back"
NO_VOTE: Final = (
    "this node has no vote itself: run this on one that has; if none is left, see "
    'docs/operations.md, "Permanent loss of quorum"'
)
ACCEPTING: Final = (
    "this node waits for the others to accept the new members too; to undo that, put the old file "
    "back and restart it"
)
ANSWER_NS: Final = 200 * MS
"""The delay between storing the list and exiting, so that the operator gets the reply."""


class VoteRemoval:
    def __init__(self, parts: NodeComponents) -> None:
        self._parts = parts
        self._settings = parts.ctx.settings
        self._digest: bytes | None = None
        """The digest of the list that is being stored for the next process."""
        self._agreed: set[str] = set()
        """The peers that have themselves confirmed that they have no vote."""
        self._rid: int | None = None
        self._exit_ns: int | None = None

    def update_alarm(self) -> None:
        out = self._parts.out
        if names := _listed(self._parts.roster.left_out):
            out.alarm(LEFT_OUT, f"{names}: no vote, since `quorumdog form --without`; {BACK}")
        else:
            out.clear_alarm(LEFT_OUT)

    # --- the operator's command

    def leave_out(self, rid: int, names: Collection[str], now: Instant) -> str:
        """Start removing the votes of `names`. Return why that is refused, or "" if it is not."""
        objection = self._objection_to(names, now)
        if not objection:
            parts = self._parts
            known = max(parts.store.term, parts.guardian.last_epoch)
            self._rid = rid
            self._store(names, max(known + LEFT_OUT_STEP, parts.bootstrap.unix_ms(now) + 1), now)
        return objection

    def _objection_to(self, names: Collection[str], now: Instant) -> str:
        parts = self._parts
        voters = [s for s in parts.roster.membership.present if s.weight and not s.joining]
        others = {m.name for m in voters} - {parts.ctx.me}
        if not parts.eligibility.has_uplink:
            return "this node has no network itself, so the others may be running"
        if not parts.roster.me.weight:
            return NO_VOTE
        if parts.bootstrap.recovery is RecoveryState.ACCEPTING:
            return ACCEPTING  # nodes with the old member list could not follow this node
        if unknown := set(names) - others:
            known = _listed(others) or "none"
            return f"no other node with a vote is called {_listed(unknown)} (there are: {known})"
        if leader := parts.coordinator():
            return f"{leader} leads: the cluster needs no help"
        if parts.roster.is_quorum_connected(now):
            return "a quorum is here: the cluster needs no help, or only `quorumdog form`"
        alive = {name for name in others if self._is_alive(name, now)}
        if running := set(names) & alive:
            return f"{_listed(running)} can be reached, and so is not down"
        if silent := others - set(names) - alive:
            return f"{_listed(silent)} cannot be reached either: name it too, once it is shut down"
        if all(voter.witness for voter in voters if voter.name not in names):
            return "only witnesses would have a vote, and a witness never leads"
        return ""

    def _is_alive(self, name: str, now: Instant) -> bool:
        roster = self._parts.roster
        peer = roster.peers.get(name)
        return peer is not None and (peer.is_linked or roster.is_reachable(name, now))

    # --- another node's member list

    def hello_received(self, peer: str, hello: Hello, now: Instant) -> None:
        """Adopt a peer's member list if it differs only in that lost nodes have no vote.

        The peer must have a higher term, which shows that its list is newer. A node that keeps its
        vote adopts the list only if each lost node is unreachable or has agreed to lose its vote.
        """
        self._agreed.discard(peer)
        if peer in hello.left_out:
            self._agreed.add(peer)
            return
        if hello.membership is not None:
            return  # `MemberLists` adopts it
        if not hello.left_out or hello.term <= self._parts.store.term or self._digest is not None:
            return
        if self._digest_without(hello.left_out) != hello.digest or self._is_old_list(hello.digest):
            return
        is_blank = self._parts.bootstrap.recovery is RecoveryState.AMNESIAC
        if is_blank and self._parts.voter.is_sitting_out(now):
            return  # its earlier promises are unknown, so it must not vote before they expire
        is_survivor = self._parts.ctx.me not in hello.left_out
        if is_survivor and any(self._disagrees(name, now) for name in hello.left_out):
            return
        self._parts.out.log("left_out", nodes=_listed(hello.left_out), by=peer)
        self._store(hello.left_out, hello.term, now)

    def allows(self, theirs: Membership, now: Instant) -> bool:
        """Return False if `theirs` removes the vote of a reachable peer that has not agreed."""
        lost = {s.name for s in theirs.seats if not s.weight} - set(self._parts.roster.left_out)
        is_disputed = any(self._disagrees(name, now) for name in lost)
        return self._digest is None and (self._parts.ctx.me in lost or not is_disputed)

    def _is_old_list(self, digest: bytes) -> bool:
        """Return True if `digest` is the hash of the member list before `quorumdog accept`."""
        old = self._parts.store.old_members
        return digest == members_digest(self._settings.cluster_id, old)

    def _disagrees(self, name: str, now: Instant) -> bool:
        if not self._is_alive(name, now):
            return False
        return name not in self._agreed or self._parts.roster.peers[name].hello is not None

    def check_for_rival(self, peer: str, asked: Vote | Beacon, now: Instant) -> None:
        """Resign if a node whose vote was removed campaigns or leads under the old member list.

        Both nodes could otherwise hold the VIPs. This node then stays ineligible for one lease
        duration of the other node.
        """
        parts = self._parts
        if peer not in parts.roster.left_out or asked.digest == parts.roster.digest:
            return
        parts.eligibility.give_way(peer, now.boot_ns + parts.voter.length_ms(asked.hard_ms) * MS)
        if parts.leadership is not None:
            text = f"{peer} leads although its vote was removed; this node resigns"
            parts.out.alarm(SPLIT_BRAIN, text)
            parts.resign(Reason.of(ReasonCode.SPLIT_BRAIN), now)

    # --- storing the list and restarting

    def _without(self, names: Collection[str], term: int = 0) -> Membership:
        """Return the member list with weight 0 for `names`, dropping any unfinished change."""
        was = self._parts.roster.membership
        seats = tuple(s._replace(weight=0) if s.name in names else s for s in was.present)
        return was.replaced_by(seats, term) if was.is_stored else was._replace(seats=seats)

    def _digest_without(self, names: Collection[str]) -> bytes:
        return self._without(names).digest(self._settings.cluster_id)

    def _store(self, names: Collection[str], term: int, now: Instant) -> None:
        parts = self._parts
        parts.candidacy.abandon(now)
        parts.resign(Reason.of(ReasonCode.LEFT_OUT), now)
        if parts.bootstrap.recovery is RecoveryState.AMNESIAC:
            # This node's promises are unknown, so its next process waits the maximum before voting.
            parts.store.promise(parts.voter.longest_ms, now)
        self._digest = self._digest_without(names)
        parts.store.replace_members(self._without(names, term), term)

    def tick(self, now: Instant) -> None:
        """Exit once the new list is durable, so that the next process starts with it."""
        parts, durable = self._parts, self._parts.store.durable
        if self._digest is None:
            return
        is_stored = durable is not None and durable.digest == self._digest
        if self._rid is not None and (is_stored or parts.store.failed_at is not None):
            text = "done: the election restarts" if is_stored else "the list cannot be written"
            parts.out.put(CommandReply(self._rid, is_stored, text))
            self._rid = None
        if is_stored and self._exit_ns is None:
            self._exit_ns = now.boot_ns + ANSWER_NS
        if self._exit_ns is not None and now.boot_ns >= self._exit_ns and parts.leadership is None:
            parts.exit(1, "the members have changed: restarting with the new member list")

    def next_ns(self) -> int | None:
        """Return the BOOTTIME at which to exit and restart, if any. A leader resigns first."""
        return None if self._parts.leadership is not None else self._exit_ns


def _listed(names: Collection[str]) -> str:
    return ", ".join(sorted(names))
