"""Collects the standbys' WAL positions in a failover, and decides whether to promote this one.

A new coordinator without a primary stops streaming on its standby (*detaches* it) and publishes the
standby's WAL position. It asks all other nodes to do so at the same time. Once all have answered,
every node makes the same choice (`choice.choose`), so only the chosen one remains eligible. A
planned switchover skips this, because the successor has proved that it has all WAL.
"""

from typing import Final

from watchdog.resources.postgresql.rules import synchronous
from watchdog.resources.postgresql.rules.actions import Detach, Fetch, Promote
from watchdog.resources.postgresql.rules.choice import (
    Candidate,
    CandidateChoice,
    CandidateProfile,
    Drawback,
    LastPrimary,
    choose,
)
from watchdog.resources.postgresql.rules.machine import (
    fallback,
    flush_mark,
    pair_proof,
    phases,
    role_defaults,
    unlock_notice,
)
from watchdog.resources.postgresql.rules.machine.standby import Detached
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.machine.view import Blocker, KeeperInputs
from watchdog.resources.postgresql.rules.payload import DetachedState, KeeperPayload
from watchdog.resources.postgresql.rules.server import (
    KeeperRecord,
    PrimaryRecord,
    ReplayState,
    is_fork,
    is_same,
)

FAILURE_MS: Final = 60_000
"""How long other standbys are preferred after a failed promotion."""

# --- the request for positions


def is_successor(state: KeeperState) -> bool:
    """Return True if this node is coordinator after a planned switchover from the last primary."""
    view = state.view
    if view.epoch is None or (record := view.last_record) is None:
        return False
    if record.node == view.node or not record.epoch == view.cluster.inherited < view.epoch:
        return False
    if fallback.is_enabled(view) and view.epoch > record.epoch + 1:
        return False  # the primary may have run alone in an epoch in between
    # In these phases, an unconfirmed timeline is the result of the successor's own promotion.
    is_promoted = isinstance(state.phase, phases.Committed | phases.Claiming | phases.Abandoning)
    return (is_promoted or not view.is_fork) and not _members_without_record(view)


def failover_epoch(state: KeeperState) -> int | None:
    """Return the epoch of the failover for which WAL positions are being collected, if any."""
    view = state.view
    if view.leads:
        return None if view.has_claimed or is_successor(state) else view.epoch
    if view.cluster.coordinator is None:
        return _unfinished_failover(state)
    if (payload := view.coordinator_payload) is None:
        return None
    epoch = max(payload.asks_in, payload.answered.epoch if payload.answered else 0)
    return epoch if epoch > payload.record.epoch else None


def _unfinished_failover(state: KeeperState) -> int | None:
    view, record = state.view, state.view.last_record
    if record is None or view.has_primary(record):
        return None
    answered = (peer.answered.epoch for peer in view.payloads.values() if peer.answered)
    epoch = max([state.standby.last_asked, *answered])
    return epoch if epoch > record.epoch else None


def request_to_peers(state: KeeperState) -> int | None:
    """Return this coordinator's epoch while it is still detaching its own standby.

    The peers then detach theirs at the same time. Afterwards its answer serves as the request.
    """
    view, detached = state.view, state.standby.detached
    if not view.is_standby or state.is_held or (detached and detached.epoch == view.epoch):
        return None
    return failover_epoch(state) if view.leads else None


# --- the local answer


def due_detach(state: KeeperState) -> Detach | None:
    epoch, detached = failover_epoch(state), state.standby.detached
    if epoch is None:
        return None
    if detached is None or detached.epoch < epoch:
        return Detach(epoch)
    # A restarted standby first reports only a lower bound. It is detached once more when replay has
    # found the real end of its WAL.
    has_found_end = state.view.server.is_end_known and not detached.end.is_end_known
    return Detach(detached.epoch) if has_found_end else None


def profile(state: KeeperState) -> CandidateProfile:
    """Return what the peers need besides the WAL position to rank this server in a failover."""
    view, failed_ms = state.view, state.standby.failed_ms
    server, stored, cluster = view.server, view.stored, view.cluster
    is_unusable = server.disk.bars_promotion(is_elected=view.leads) or not view.is_readable
    has_failed = failed_ms is not None and not view.has_lasted(failed_ms, FAILURE_MS)
    facts = {
        Drawback.SLOW: not server.has_caught_up or cluster.provider_fails,
        Drawback.PAUSED: server.replay is ReplayState.PAUSED,
        Drawback.FAILED: has_failed or view.node in cluster.called_dead,
        Drawback.DELAYED: bool(server.apply_delay or stored.suspended_delay),
        Drawback.INELIGIBLE: not cluster.eligible or bool(server.why) or is_unusable,
    }
    drawbacks = Drawback(sum(drawback.value for drawback, is_so in facts.items() if is_so))
    name = (server.policy.application_name or view.node) if server.is_known else ""
    return CandidateProfile(
        drawbacks,
        name,
        stored.promoted_in,
        state.standby.has_fetched,
        stored.promoted_at,
        state.standby.catch_up.may_be_stale,
        can_fetch_timeline=stored.record == view.last_record,
    )


def own_answer(state: KeeperState) -> DetachedState | None:
    """Return the local server's reply in a failover; None while it may still receive WAL."""
    view, detached = state.view, state.standby.detached
    server, record = view.server, view.stored.record
    epoch = max(state.standby.last_asked, 0 if record is None else record.epoch)
    if not server.is_known or isinstance(state.phase, phases.Abandoning):
        return DetachedState(epoch, None)
    if view.is_primary:
        at = server.system, server.timeline, 0
        return DetachedState(epoch, Candidate(view.node, *at, view.is_fork, True, profile(state)))
    if detached is None:
        return None
    end = detached.end
    answer = _candidate(state, record, (end.system, end.timeline, end.position))
    can_vouch = end.is_end_known and not _has_lost_wal(view, detached)
    return DetachedState(detached.epoch, answer if can_vouch else None)


def _has_lost_wal(view: KeeperInputs, detached: Detached) -> bool:
    end = detached.end
    return end.is_end_known and flush_mark.has_lost_wal(view, end.timeline, end.position)


def _candidate(
    state: KeeperState, record: PrimaryRecord | None, at: tuple[int, int, int]
) -> Candidate:
    was_there = record is not None and record == state.standby.seen_leading
    return Candidate(state.view.node, *at, state.view.is_fork, was_there, profile(state))


def known_lag(view: KeeperInputs) -> int | None:
    """Return how many bytes of the last primary's WAL the local server is known to lack, if any."""
    return max(0, view.reached - view.server.position) or None


# --- the result


def choice(state: KeeperState) -> CandidateChoice | None:
    """Return the server to promote, or why there is none; None while positions are missing."""
    view, record, detached = state.view, state.view.last_record, state.standby.detached
    if record is None:
        return None
    if record == state.standby.may_lose:
        return CandidateChoice(view.node, "an operator has accepted the loss", known_lag(view))
    if (restored := awaited_restore(state, record)) is not None:
        return CandidateChoice(None, f"waits for {restored}: its data has been restored")
    if detached is None:
        return None
    if unknown := _members_without_record(view):
        why = "too few nodes remember the last primary"
        return CandidateChoice(None, f"waits for {', '.join(unknown)}: {why}")
    if (answers := _answers(state, record, detached)) is not None:
        return _choice_among(answers, state, record, detached)
    # Each election would make the answers outdated again, and so cause the next one.
    is_absent = record.node not in (view.node, *view.payloads)
    is_waiting = is_absent and _is_restart(state, record) and not view.leads
    return CandidateChoice(None, f"waits for {record.node}") if is_waiting else None


def _choice_among(
    answers: list[Candidate], state: KeeperState, record: PrimaryRecord, detached: Detached
) -> CandidateChoice | None:
    view, end = state.view, detached.end
    if _has_lost_wal(view, detached):
        why = "lacks WAL that it once had, as after a restore from a snapshot"
        return CandidateChoice(None, f"{why}. To accept that, run {pair_proof.ACCEPT_LOSS} here")
    last = LastPrimary(
        record,
        end.synchronous,
        view.reached,
        {*_policies(view, record)},
        view.is_stopped,
        view.is_reached_outdated,
        view.replicated,
    )
    chosen = choose(answers, last, view.config.members, view.config.lag_max)
    if chosen.transfer and any(one.profile and one.profile.has_fetched for one in answers):
        # A stuck standby may never supply its WAL. `choose` decides whether the others suffice.
        working = [one for one in answers if one.node not in _stuck_standbys(view, record)]
        if not last.is_synchronous:  # that WAL may have acknowledged commits
            last = last._replace(position=max(last.position, chosen.transfer[0].position))
        without = choose(working, last, view.config.members, view.config.lag_max)
        chosen = without if without.node else chosen
    if chosen.node == view.node and (refusal := role_defaults.refusal(state)):
        why = f"waits for {record.node}: {refusal}"
        return CandidateChoice(None, f"{why}. To accept that, run {pair_proof.ACCEPT_LOSS} here")
    if chosen.node not in (None, record.node) and (unlocked := _unlock_blocker(state, record)):
        return CandidateChoice(None, unlocked.text)
    # The last primary has become a standby, with no more WAL than this one.
    has_its_wal = record.node != view.node and any(
        (one.node, one.timeline) == (record.node, record.timeline)
        and 0 < one.position <= end.position
        for one in answers
    )
    if has_its_wal or chosen.transfer or chosen.node not in (None, view.node):
        return chosen
    return _with_proof(chosen, state, record, detached.epoch)


def _policies(view: KeeperInputs, record: PrimaryRecord) -> list[synchronous.CommitPolicy]:
    """Return what the reachable nodes have stored of that primary's settings, beginning here."""
    records: list[KeeperRecord | KeeperPayload] = [view.stored, *view.payloads.values()]
    return [one.policy for one in records if one.policy and is_same(record, one.record)]


def _with_proof(
    chosen: CandidateChoice, state: KeeperState, record: PrimaryRecord, epoch: int
) -> CandidateChoice | None:
    """Return `chosen`, unless the last primary may have run without the local standby."""
    view = state.view
    if outdated := fallback.blocker(view, record):
        return CandidateChoice(None, outdated.text)
    if chosen.node is None:
        return chosen
    if (blocker := state.proof.blocker(view, record)) is None:
        return chosen if fallback.is_answered(view, record, epoch) else None
    is_proof_coming = pair_proof.can_ask_peer(view) and not pair_proof.is_peer_alone(view)
    return None if is_proof_coming else CandidateChoice(None, blocker.text)


def _unlock_blocker(state: KeeperState, record: PrimaryRecord) -> Blocker | None:
    if not unlock_notice.is_pending(state.unlock_notice, state.view, record):
        return None
    why = f"waits for {record.node}: its stopped server could be started as a primary"
    return Blocker(f"{why}. If it will stay down, run {pair_proof.ACCEPT_LOSS} here")


def _answers(
    state: KeeperState, record: PrimaryRecord, detached: Detached
) -> list[Candidate] | None:
    """Return the servers that could be promoted; None while waiting for a node's answer."""
    view, answers = state.view, []
    stuck = _stuck_standbys(view, record)
    for name in view.config.members:
        if name == view.node:
            answered, is_asking = own_answer(state), False
        elif (payload := view.payloads.get(name)) is not None and not payload.unattended:
            answered = payload.answered
            is_asking = payload.asks_in > 0 and not payload.is_keeper_down
        else:
            continue  # the node or its keeper is unreachable
        if answered is not None and answered.epoch >= detached.epoch:
            answers += [answered.answer] if answered.answer else []
        # A silent node is treated like an unreachable one, so `choose` still waits for it if it may
        # have an acknowledged commit. The coordinator is always awaited.
        elif is_asking or (name not in stuck and state.standby.overdue_in != detached.epoch):
            return None
    silent = {node for node in stuck if view.payloads[node].is_keeper_down}
    return [_as_ineligible(one) if one.node in silent else one for one in answers]


def _stuck_standbys(view: KeeperInputs, record: PrimaryRecord) -> set[str]:
    """Return the peers that report that their keeper or their disk has stopped working."""
    stuck = {node for node, one in view.payloads.items() if one.is_stalled or one.is_keeper_down}
    return stuck - {record.node}


def _as_ineligible(answer: Candidate) -> Candidate:
    """A silent keeper's position still counts, but its node cannot be elected."""
    if (known := answer.profile) is None:
        return answer
    return answer._replace(profile=known._replace(drawbacks=known.drawbacks | Drawback.INELIGIBLE))


def awaited_restore(state: KeeperState, record: PrimaryRecord) -> str | None:
    """Return the node whose restored server may be meant to replace `record`, if any.

    A restore on a standby's node does not hold up the failover of a running cluster.
    """
    if record == state.standby.restored:
        return record.node
    is_restart = _is_restart(state, record)
    restored = (node for node, x in state.view.payloads.items() if x.is_restored and not x.is_split)
    return min((node for node in restored if is_restart or node == record.node), default=None)


def may_have_rival(state: KeeperState, record: PrimaryRecord) -> bool:
    """Return True if another server may be, or be meant to become, the primary after `record`."""
    unknown = _members_without_record(state.view)
    return bool(unknown or awaited_restore(state, record) or _unlock_blocker(state, record))


def _is_restart(state: KeeperState, record: PrimaryRecord) -> bool:
    """Return True if the cluster is starting after a planned stop, rather than failing over.

    That is assumed if the primary in `record` was stopped on purpose, and this process has never
    seen it running.
    """
    return state.view.is_stopped and record != state.standby.seen_leading


def _members_without_record(view: KeeperInputs) -> list[str]:
    """Return the members that may have been promoted without any reachable node knowing.

    A node whose state file is new or was lost cannot confirm which primary was the latest.
    """
    informed = view.informed
    if view.cluster.has_quorum(informed, view.node) or not view.hears_quorum:
        return []
    return [name for name in view.config.members if name not in informed]


def blocker_without_peer(state: KeeperState, record: PrimaryRecord) -> Blocker | None:
    """Return why the standby of a pair must not be promoted while its peer is unreachable."""
    view, server = state.view, state.view.server
    if not view.cluster.two_node or pair_proof.can_ask_peer(view):
        return None
    if record == state.standby.may_lose or record.epoch == view.cluster.inherited:
        return None
    if blocker := state.proof.blocker(view, record) or _unlock_blocker(state, record):
        return blocker
    if state.standby.detached or not server.is_end_known:
        return None
    own = _candidate(state, record, (server.system, server.timeline, server.position))
    last = LastPrimary(
        record,
        position=view.reached,
        policies=[view.policy],
        is_position_outdated=view.is_reached_outdated,
        replicated=view.replicated,
    )
    chosen = choose([own], last, view.config.members, view.config.lag_max)
    return Blocker(chosen.why) if chosen.node is None else None


# --- what follows from the result


def due_fetch(state: KeeperState) -> Fetch | None:
    view, chosen = state.view, choice(state)
    if chosen is None or chosen.transfer is None:
        return None
    source, receiver = chosen.transfer
    can_stream = receiver == view.node and view.server.needs_more_wal
    return Fetch(source.node, source.position) if can_stream else None


def due_promotion(state: KeeperState) -> Promote | None:
    """Return the promotion that the evidence permits in this node's epoch, if any."""
    view, epoch, detached = state.view, state.view.epoch, state.standby.detached
    if epoch is None or not (state.has_usable_standby and view.has_current_quorum):
        return None
    if is_successor(state):
        if (record := view.last_record) and _unlock_blocker(state, record):
            return None
        # In an epoch in between, another standby may have accepted asynchronous commits.
        is_next = epoch == view.cluster.inherited + 1
        lost = 0 if is_next or view.policy.is_synchronous else None
        why = "it has all that the last primary has written"
        return Promote(epoch, why, lost, _standby_names(state), assumes_policy=not is_next)
    chosen = choice(state) if detached and detached.epoch == epoch else None
    if chosen is None or chosen.node != view.node:
        return None
    # If the server's last promotion was never confirmed, that promotion's loss takes effect now.
    lost = None if is_fork(view.server, view.stored) else chosen.lost
    return Promote(epoch, chosen.why, lost, _standby_names(state), chosen.assumes_policy)


def _standby_names(state: KeeperState) -> str | None:
    """Return the last primary's `synchronous_standby_names`, adapted for the local server.

    If this process has not seen that primary run, an operator may have edited the local list since,
    so it stays. An empty list would silently turn synchronous replication off, and may only be an
    outdated copy. So it is replaced if another copy has a list. If that copy is the outdated one,
    commits may wait, but none is lost.
    """
    view, record = state.view, state.view.last_record
    if record is None:
        return None
    seen = state.standby.seen_leading
    policy = view.stored.policy if seen is not None and seen == view.stored.record else None
    if not (policy or view.server.policy).names and record.node != view.node:
        policy = _policy_with_list(view, record) or policy
    if policy is None:
        return None
    own = view.server.policy.application_name or view.node
    return synchronous.turned(policy.names, policy.application_name or record.node, own)


def _policy_with_list(view: KeeperInputs, record: PrimaryRecord) -> synchronous.CommitPolicy | None:
    """Copies do not show which is the newest, but none is newer than the primary's own."""
    payload = view.payloads.get(record.node)
    own = payload.policy if payload and is_same(record, payload.record) else None
    return next((one for one in ([own] if own else _policies(view, record)) if one.names), None)
