"""Lets a failing coordinator give way to a healthy node that it cannot reach itself.

A member that hears both, such as a witness, names that *indirect candidate* in its HELLO. The
coordinator then resigns, and an ordinary election follows. A node that gives way is never named
itself, so two nodes cannot wait for each other. With replicated data nobody gives way, because the
other node has probably missed the latest writes.

The candidate cannot hear that a stop is unconfirmed, so the members in between withhold their votes
meanwhile. Its quorum shares a voter with that of the old lease. Nothing here changes a promise.
"""

from typing import Final

from watchdog.child.resource_api import RESTART_MS
from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.codes import Code
from watchdog.core.context import NodeContext
from watchdog.core.members.roster import Roster
from watchdog.core.messages import Hello
from watchdog.timing.instant import MS, Instant

STALLS: Final = (Code.RUNNER_DOWN, Code.KEEPER_DOWN, Code.DISK_HUNG)
FAILURES: Final = (AlarmName.SERVICE_FAILED, AlarmName.FENCE_FAILED, AlarmName.AGENT_UNUSABLE)


def candidates_to_relay(roster: Roster, now: Instant) -> tuple[str, ...]:
    """Return the healthy candidates that have lost contact with another reachable member."""
    found = []
    for name, peer in roster.peers.items():
        hello = peer.hello
        if hello is None or not hello.unreachable or name in roster.called_dead:
            continue
        # Versions up to 0.5.0 send no `startup`, and would ignore the result.
        is_needed = any(other.startup for other in _hidden_from(hello, roster, now))
        if is_needed and roster.is_candidate(name, now) and _is_healthy(hello):
            found.append(name)
    return tuple(found)


def has_indirect_candidate(ctx: NodeContext, now: Instant) -> bool:
    """Return True if a peer reaches a healthy candidate that this node does not."""
    roster = ctx.roster
    if ctx.settings.has_replicated_data or not (unreachable := roster.unreachable(now)):
        return False
    if not all(peer.hello.startup for peer in roster.peers.values() if peer.hello):
        return False  # a voter up to version 0.5.0 would not wait until the stop is confirmed
    hellos = (peer.hello for name, peer in roster.peers.items() if name not in unreachable)
    return any(name in unreachable for hello in hellos if hello for name in hello.relayed)


def would_miss_unconfirmed_stop(candidate: str, roster: Roster, now: Instant) -> bool:
    """Return True if `candidate` does not hear a node whose services it would have to await."""
    hello = roster.peers[candidate].hello
    if hello is not None and hello.leader == candidate:  # a re-election starts no service
        return False
    stops = stops_to_relay(candidate, roster, now)
    return any(hello is None or name in hello.unreachable for name in stops)


def stops_to_relay(candidate: str | None, roster: Roster, now: Instant) -> tuple[str, ...]:
    """Return the nodes with an unconfirmed stop that the peer `candidate` must await.

    That includes those which it still reaches. It may have missed their last report, and would
    start a service as soon as it counts them as unreachable.
    """
    if candidate is None or candidate not in roster.peers:
        return ()
    found = []
    for name, peer in roster.peers.items():
        if peer.unstopped is None or name == candidate:
            continue
        last, heard_ns = peer.unstopped
        # A node that dies during an ordinary teardown must not delay the failover.
        may_return = candidate in last.unreachable and now.boot_ns - heard_ns < RESTART_MS * MS
        if may_return or roster.is_reachable(name, now):
            found.append(name)
    return tuple(found)


def relayed_stops(roster: Roster, now: Instant) -> tuple[tuple[str, str], ...]:
    """Return `ElectionView.relayed_stops`."""
    return tuple(
        (node, name)
        for name, peer in roster.peers.items()
        if peer.hello and peer.hello.hidden_stops and roster.is_reachable(name, now)
        for node in peer.hello.hidden_stops
    )


def absent_and_unstopped(roster: Roster, now: Instant) -> tuple[str, ...]:
    """Return `ElectionView.unstopped`, for a runner that has missed those reports."""
    return tuple(
        name
        for name, peer in roster.peers.items()
        if peer.unstopped and now.boot_ns - peer.unstopped[1] < RESTART_MS * MS
        if not roster.is_reachable(name, now)
    )


def _hidden_from(hello: Hello, roster: Roster, now: Instant) -> list[Hello]:
    """Return the status of each member that this node reaches, and the sender of `hello` not."""
    names = (x for x in hello.unreachable if x in roster.peers and roster.is_reachable(x, now))
    return [other for name in names if (other := roster.peers[name].hello)]


def _is_healthy(hello: Hello) -> bool:
    has_stalled = hello.findings is None or any(code in STALLS for code, _ in hello.findings)
    return not (hello.vetoed or has_stalled or any(name in FAILURES for name in hello.alarms))
