"""Decides whether this node may be the coordinator. The election deposes one that may not."""

from typing import Final

from watchdog.resources.postgresql.rules.machine import (
    disks,
    handover,
    phases,
    role_defaults,
    selection,
)
from watchdog.resources.postgresql.rules.machine.pair_proof import ACCEPT_LOSS
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.machine.view import Blocker, KeeperInputs
from watchdog.resources.postgresql.rules.server import (
    PrimaryRecord,
    conflict,
    is_fork,
    is_older,
    is_same,
)
from watchdog.resources.postgresql.rules.synchronous import LOWERED_UNSEEN
from watchdog.status import legacy_reasons
from watchdog.status.reasons import NOT_HERE, SERVER, ReasonForm

REASON_SIZE_MAX: Final = 200 - len(SERVER)
SENT_SIZE_MAX: Final = REASON_SIZE_MAX - len(NOT_HERE)
"""The node process cuts a reason at 200 characters, and again with its prefix for the peers."""


def blocker(state: KeeperState) -> Blocker | None:
    if not state.view.config.has_server:
        return Blocker("this node has no PostgreSQL", ReasonForm.ELSEWHERE)
    found = _server_blocker(state)
    return None if found is None else Blocker(SERVER + found.text, found.form)


def _server_blocker(state: KeeperState) -> Blocker | None:
    view = state.view
    if isinstance(state.phase, phases.Abandoning | phases.Resigning):
        return Blocker("its promotion did not complete")
    if state.pair.must_stop:
        return Blocker(
            "it exceeds lag_max_mib, and its commits cannot be made to wait", ReasonForm.SERVER_IT
        )
    if state.hold.is_declared:
        return None
    if (peer := view.declared_peer) is not None:
        return Blocker(f"an operator has declared the server of {peer} the primary")
    if not view.is_primary and is_excused(state):
        return None
    if view.has_claimed and not state.polls.has_concluded:
        return None  # a restarted keeper has seen no failure, and resigning would kill the primary
    if state.is_held:
        return state.hold.blocker(view) or state.peer_record.blocker(view)
    if view.is_primary:
        return record_blocker(view) or peer_blocker(state)
    if view.is_standby:
        return (
            standby_blocker(state)
            if view.config.is_automatic
            else Blocker("a standby", ReasonForm.SERVER_IS)
        )
    return Blocker(view.server.why or view.server.role.value, view.server.why_form)


def is_excused(state: KeeperState) -> bool:
    """Return True if a pause or a switchover allows the coordinator's server to be down."""
    view = state.view
    is_paused = view.cluster.paused or state.polls.predates_resume
    if is_paused and view.has_claimed and (state.is_held or not view.is_standby):
        return True
    return handover.is_excused(state)


def record_blocker(view: KeeperInputs) -> Blocker | None:
    """Return why the latest record rules out the local primary, if there is one."""
    own, known, promoted_in = view.own_record, view.last_record, view.stored.promoted_in
    if own is None:
        return None
    if why := conflict(own, known):
        return Blocker(why, ReasonForm.SERVER_IS if is_older(own, known) else ReasonForm.SERVER)
    if view.is_superseded:
        return Blocker(
            "an old primary: an operator has declared another one since", ReasonForm.SERVER_IS
        )
    is_unconfirmed = is_fork(view.server, view.stored) and not is_same(own, known)
    is_latest_promotion = promoted_in > 0 and (known is None or known.epoch <= promoted_in)
    if is_unconfirmed and not is_latest_promotion:
        why = "it became a primary without the lead, so rows of other nodes may be missing"
        return Blocker(why, ReasonForm.SERVER_IT)
    return None


def peer_blocker(state: KeeperState) -> Blocker | None:
    """Return why the recorded primary of a pair must first hear from its peer."""
    view, own = state.view, state.view.own_record
    return state.peer_record.blocker(view) if own and is_same(own, view.stored.record) else None


def standby_blocker(state: KeeperState) -> Blocker | None:
    view = state.view
    record, leader = view.last_record, view.cluster.coordinator
    peer_leads = leader not in (None, view.node)
    if record is None:
        return Blocker("a standby, and the cluster has had no primary yet", ReasonForm.SERVER_IS)
    is_promoting = isinstance(state.phase, phases.Committed)
    is_successor = selection.is_successor(state)
    if found := disks.blocker(view, is_successor=is_successor, is_promoting=is_promoting):
        return found
    if is_promoting:
        return None
    if not view.is_readable:
        return Blocker(str(view.poll.unreadable))
    if is_successor:
        return None
    if not peer_leads and (found := selection.blocker_without_peer(state, record)):
        return _standby_that(found.text, REASON_SIZE_MAX)
    has_all_wal = record == state.standby.has_all_of and state.standby.detached is None
    if has_all_wal and (not peer_leads or leader == record.node):
        return None
    if record.epoch == view.epoch:
        return Blocker("the primary was restarted as a standby, and accepts no writes")
    if peer_leads and selection.failover_epoch(state) is None:
        if view.is_led and not view.is_standby_on(record):
            return Blocker(
                f"a standby that has not reached the timeline of {leader}", ReasonForm.SERVER_IS
            )
        return Blocker(f"a standby of {leader}", ReasonForm.SERVER_IS)
    return _failover_blocker(state, record)


def _failover_blocker(state: KeeperState, record: PrimaryRecord) -> Blocker | None:
    view = state.view
    if view.has_primary(record):
        return Blocker(f"a standby, and the primary is on {record.node}", ReasonForm.SERVER_IS)
    if (choice := selection.choice(state)) is None:
        return None  # some node must be elected in order to ask for the positions
    if choice.node is None:
        return _standby_that(choice.why, SENT_SIZE_MAX)
    if choice.node != view.node:
        return Blocker(
            f"a standby, and that of {choice.node} is chosen: {choice.why}", ReasonForm.SERVER_IS
        )
    if not view.server.has_caught_up:  # a long replay would outlast the election's time limit
        return Blocker("a standby that is replaying its WAL to be promoted", ReasonForm.SERVER_IS)
    if role_defaults.are_lowered_so_far(state):
        why = f"replays WAL in which {LOWERED_UNSEEN}"
        return _standby_that(f"{why}. To accept that, run {ACCEPT_LOSS} here", SENT_SIZE_MAX)
    return None


def _standby_that(predicate: str, size_max: int) -> Blocker:
    text = legacy_reasons.with_whole_remedy(f"a standby that {predicate}", size_max)
    return Blocker(text, ReasonForm.SERVER_IS)
