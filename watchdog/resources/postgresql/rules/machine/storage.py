"""Decides what the keeper's state file must contain. Peers learn of a record only once it does."""

from typing import Final

from watchdog.resources.postgresql.rules.machine import (
    commit_policy,
    eligibility,
    fallback,
    flush_mark,
    lag_mark,
    list_effect,
    phases,
    replay,
    start_window,
)
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.machine.view import KeeperInputs
from watchdog.resources.postgresql.rules.server import (
    KeeperRecord,
    PrimaryRecord,
    conflict,
    is_fork,
    is_same,
    newest,
)
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy, policy_of

FORK_POLLS: Final = 3
"""How many polls in a row must show a local primary under another coordinator before it counts as
diverged. One is not enough: after a coordinator fails, an operator may promote a standby just
before the election notices the failure."""


def record_to_save(state: KeeperState) -> KeeperRecord | None:
    """Return what must be written to disk; None if the state file is known to be current."""
    wanted, stored = wanted_record(state), state.view.stored
    return None if wanted == stored and state.writing is None else wanted


def wanted_record(state: KeeperState) -> KeeperRecord:
    view = state.view
    record = _own_claim(state) if view.leads else _missed_record(view) or _peer_claim(view)
    fork = _fork(state) or _unshared_timeline(view, record)
    promoted_in = (_promotion_epoch(state) or view.stored.promoted_in) if fork else 0
    is_alone = view.config.is_automatic and state.pair.is_alone_under(view, record)
    declared_in = _declared_in(state, record)
    return KeeperRecord(
        record,
        fork,
        member_in=_member_in(state, record) if record else 0,
        promoted_in=promoted_in,
        policy=_policy(state, record, is_alone=is_alone) if record else None,
        suspended_delay=replay.delay_to_store(state),
        promoted_at=_promoted_at(view, fork) if promoted_in else 0,
        is_alone=is_alone,
        promise_ms=state.pair.longest_promise_ms(view),
        provenance=state.hold.provenance,
        declared_in=declared_in,
        is_stopped=_is_stopped(state, record),
        flushed=flush_mark.to_store(state.standby.flush_sample, view, record, declared_in),
        fallback_no=fallback.number_to_store(view, record, is_alone=is_alone) if record else None,
        is_fallback_obeyed=view.config.is_automatic and fallback.is_obeyed(view),
        declared_off=_declared_off(state, record),
        list_proven_us=list_effect.to_store(view),
        checkpointer_us=start_window.to_store(view),
        lag_mark=lag_mark.to_store(view, record, declared_in, is_confirmed=state.is_confirmed),
        is_lag_unknown=lag_mark.is_outdated(view, record),
    )


def is_routine(stored: KeeperRecord, wanted: KeeperRecord) -> bool:
    """Return True if only measurements have changed, which are not logged."""
    return wanted == stored._replace(
        flushed=wanted.flushed,
        list_proven_us=wanted.list_proven_us,
        checkpointer_us=wanted.checkpointer_us,
        lag_mark=wanted.lag_mark,
        is_lag_unknown=wanted.is_lag_unknown,
    )


# --- the primary record


def _own_claim(state: KeeperState) -> PrimaryRecord | None:
    view, claim = state.view, state.view.own_record
    if claim is None or eligibility.blocker(state):
        return view.stored.record
    return claim if state.hold.is_declared else _accepted(view, claim)


def _peer_claim(view: KeeperInputs) -> PrimaryRecord | None:
    known, payload = view.stored.record, view.coordinator_payload
    if payload is None:
        return known
    claim = payload.record
    if known is None:  # a copied stale record would count toward the quorum in a failover
        return _accepted(view, claim) if payload.is_manual or payload.has_primary(claim) else None
    # An operator's declaration overrules the stored record, even if the two conflict.
    if claim.epoch >= payload.declared_in > known.epoch:
        return claim
    # A confirmed claim replaces one that never reached a quorum, whatever its timeline.
    if payload.is_confirmed and known.system == claim.system:
        return newest(claim, known)
    return _accepted(view, claim)


def _accepted(view: KeeperInputs, claim: PrimaryRecord) -> PrimaryRecord | None:
    """Return the coordinator's `claim` if it is valid, and otherwise the stored record."""
    known = view.stored.record
    if claim.node != view.cluster.coordinator or conflict(claim, known):
        return known
    return newest(claim, known)


def _missed_record(view: KeeperInputs) -> PrimaryRecord | None:
    """Return the record of a pair's other node, if that has led while this one was away."""
    peer, known = view.cluster.pair_peer, view.stored.record
    payload = view.payloads.get(peer)
    if payload is None or known is None:
        return None
    record = payload.record
    is_related = record.system == known.system or payload.declared_in > known.epoch
    return record if is_related and record.epoch > known.epoch and record.node == peer else None


def _declared_in(state: KeeperState, record: PrimaryRecord | None) -> int:
    view = state.view
    if record is not None and record == view.own_record and state.hold.is_declared:
        return max(view.declared_in, record.epoch)
    return view.declared_in


def _declared_off(state: KeeperState, record: PrimaryRecord | None) -> tuple[str, ...]:
    """Return the members without which the local primary last served, until they learn of it."""
    view = state.view
    if record is None or record.node != view.node:
        return ()
    if record.epoch != view.epoch:
        informed = {node for node, payload in view.payloads.items() if payload.record == record}
        return () if informed.issuperset(view.stored.declared_off) else view.stored.declared_off
    unsettled = () if state.is_confirmed else view.stored.declared_off
    return tuple(sorted({*view.cluster.declared_off, *unsettled}))


def _is_stopped(state: KeeperState, record: PrimaryRecord | None) -> bool:
    """Return True if the primary was last seen in a pause or in a planned handover.

    This is stored before the server is shut down, as all daemons may exit right after that.
    """
    view, cluster = state.view, state.view.cluster
    was_stopped = view.stored.is_stopped and record == view.stored.record
    if record is None or record.node != cluster.coordinator:
        return was_stopped
    if view.leads:
        is_planned = cluster.must and view.handover_request is not None
        is_running = state.is_confirmed
    elif (payload := view.coordinator_payload) is not None:
        is_planned = payload.wal_position is not None or record.node in cluster.stopping
        is_running = payload.has_primary(record)
    else:
        return was_stopped
    is_settled = is_running and state.unlock_notice is None
    return is_planned or cluster.paused or (was_stopped and not is_settled)


def _policy(state: KeeperState, record: PrimaryRecord, *, is_alone: bool) -> CommitPolicy | None:
    """Return the synchronous replication settings of the primary that `record` names."""
    view = state.view
    if is_same(record, view.own_record):
        policy = commit_policy.published(state.barrier, view, record)
        policy = policy.allowing_for(view.unpolled_lists | start_window.lists(view, view.server))
        has_fallen_back = is_alone and view.config.may_fall_back and policy.is_synchronous
        policy = policy._replace(waits=False) if has_fallen_back else policy
        return policy_of(policy) or next(filter(None, map(policy_of, policy.shortened())), None)
    payload = view.payloads.get(record.node)
    if payload is not None and payload.record == record:
        return payload.policy
    return view.stored.policy and view.policy if is_same(record, view.stored.record) else None


# --- the local server


def _promotion_epoch(state: KeeperState) -> int | None:
    phase = state.phase
    if isinstance(phase, phases.Chosen | phases.Committed) and state.view.is_standby:
        return phase.epoch
    return None


def _fork(state: KeeperState) -> int:
    """Return the value of `KeeperRecord.fork`: the first timeline that no quorum has confirmed.

    That timeline stays in the state file until a quorum has confirmed it, the server has been
    rewound, or the timeline is known never to have been created.
    """
    view, server, fork = state.view, state.view.server, state.view.stored.fork
    if state.is_confirmed or state.rejoined.clears_fork:
        return 0
    if state.pending_promotion is not None:
        return fork
    if _promotion_epoch(state) is not None:
        return fork or server.timeline + 1  # the lowest ID that the promotion could choose
    if view.is_standby:
        # quorumdog never lets a server on an unconfirmed timeline stream, so if it streams, an
        # operator has repaired it.
        is_repaired = server.is_streaming or not view.config.is_automatic
        is_intact = server.is_end_known and not is_fork(server, view.stored)
        return 0 if is_repaired or is_intact else fork
    return fork or (server.timeline if state.polls.rival_polls >= FORK_POLLS else 0)


def _unshared_timeline(view: KeeperInputs, record: PrimaryRecord | None) -> int:
    """Return the timeline that this primary wrote alone before its peer replaced it; or 0.

    The peer may never have seen that timeline, and may have reused its ID. So it is stored as
    unconfirmed, which forces a comparison of the WAL before the server follows.
    """
    if view.stored.fallback_no is not None and not view.cluster.two_node:
        return 0  # a quorum has stored that timeline
    known = view.stored.record
    is_replaced = record is not None and record.node != view.node and view.stored.is_alone
    return known.timeline if is_replaced and known and known.timeline > 1 else 0


def _promoted_at(view: KeeperInputs, fork: int) -> int:
    server = view.server
    is_unpromoted = view.is_standby and server.timeline < fork
    end = server.position if is_unpromoted and server.is_end_known else 0
    return max(view.stored.promoted_at, end)


def _member_in(state: KeeperState, record: PrimaryRecord) -> int:
    """Return the last epoch in which the local server was the primary or its standby."""
    view, known = state.view, state.view.stored
    if view.is_superseded and view.config.is_automatic and record != view.own_record:
        return max(known.member_in, state.rejoined.member_in)
    if record.node == view.node or (view.is_standby and view.server.system == record.system):
        return record.epoch
    if known.record is not None and known.record.node == view.node:
        return known.record.epoch
    return known.member_in
