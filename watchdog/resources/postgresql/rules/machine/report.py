"""What a keeper reports to the election, to the other keepers and to its background tasks."""

from collections.abc import Mapping
from typing import Final

from watchdog.child.resource_api import ResourceReport
from watchdog.conditions import daemon_warnings
from watchdog.conditions.model import Report
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.choice import Drawback
from watchdog.resources.postgresql.rules.machine import (
    disks,
    eligibility,
    eviction,
    fallback,
    handover,
    list_effect,
    pair_primary,
    pair_proof,
    primary_position,
    selection,
    succession,
)
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.machine.storage import FORK_POLLS
from watchdog.resources.postgresql.rules.machine.view import KeeperInputs
from watchdog.resources.postgresql.rules.payload import (
    DetachedState,
    KeeperPayload,
    PairReport,
    Token,
)
from watchdog.resources.postgresql.rules.server import PrimaryRecord, ServerRole, SetupState
from watchdog.resources.postgresql.rules.task_view import PairReadiness
from watchdog.status.reasons import SERVER, Reason, ReasonCode

COARSE: Final = 1 << 20
"""Outside a failover, nodes pass on the primary's WAL position rounded down to a multiple of this,
so that their heartbeats rarely change. A standby that was cut off can then learn its lag from any
node, even a witness."""
BRIEF_MS: Final = 5_000
"""`status` shows no countdown for a crash recovery that is shorter than this."""
HELD_BACK: Final = Drawback.DELAYED | Drawback.PAUSED


def report_of(state: KeeperState, published: Mapping[str, object] | None = None) -> ResourceReport:
    """Return the report to the election. `published` has the values of the background tasks."""
    view, record, blocker = state.view, state.view.stored.record, eligibility.blocker(state)
    if record is None:
        # No peer may start a second prepared database beside this one.
        is_first = view.is_primary or view.server.setup is SetupState.FIRST_PRIMARY
        text = payload.without_record(None if is_first else _timeline(view))
    else:
        text = payload.write(_payload(state, record)._replace(published=published))
    warning, occurrence = _warning(state)
    return ResourceReport(
        ineligible=None if blocker is None else Reason(ReasonCode.POSTGRESQL, blocker.text),
        ineligible_form="" if blocker is None else blocker.form.value,
        unsuitable="PostgreSQL: its disk is full or unwritable"
        if disks.should_hand_over(view)
        else "",
        ready_epoch=state.ready_epoch or 0,
        completed_epoch=(view.epoch or 0) if state.is_confirmed else 0,
        handover=handover.progress(state),
        payload=text,
        record="" if record is None else payload.header(record),
        warning=warning,
        warning_occurrence=occurrence,
        sync_ms=state.disks.sync_ms,
        measured_ms=primary_position.measured_ms(state),
        promised_until_ms=state.pair.promised_until_ms(view),
    )


def _warning(state: KeeperState) -> tuple[str, str]:
    """Return the text of the warning for `status`, and its occurrence as JSON."""
    view = state.view
    is_down = view.server.role is ServerRole.ABSENT
    if view.cluster.paused and is_down and eligibility.is_excused(state):
        return _encoded(daemon_warnings.DOWN_IN_PAUSE.report(detail=view.server.why), SERVER)
    will_be_stopped = view.config.is_automatic and view.stored.member_in > 0
    if state.polls.rival_polls >= FORK_POLLS and view.is_second_primary and not will_be_stopped:
        peer = str(view.cluster.coordinator)
        return _encoded(daemon_warnings.TWO_PRIMARIES.report(local=view.node, peer=peer), SERVER)
    if view.poll.role is ServerRole.REFUSING and view.server.is_known:
        return _encoded(daemon_warnings.LOGIN_REFUSED.report(detail=view.poll.why))
    return "", ""


def _encoded(warning: Report, prefix: str = "") -> tuple[str, str]:
    return prefix + warning.text, warning.occurrence.to_json()


# --- for the other keepers


def _timeline(view: KeeperInputs) -> int | None:
    """Return the timeline of the local database: 0 without one, and None if it is unknown."""
    poll = view.poll
    is_shown = poll.is_known or (poll.role is ServerRole.ABSENT and view.is_readable)
    return poll.extent.timeline if is_shown or not view.config.has_server else None


def _payload(state: KeeperState, record: PrimaryRecord) -> KeeperPayload:
    view, stored = state.view, state.view.stored
    is_final = primary_position.is_final(view, record)
    is_exact = is_final or view.is_primary or state.standby.detached is not None
    is_compared = any(peer.is_restored for peer in view.payloads.values())
    common = KeeperPayload(
        record,
        reached=view.reached if is_exact else view.reached - view.reached % COARSE,
        replicated=view.replicated if is_exact or not view.is_led else 0,
        is_reached_outdated=view.is_reached_outdated,
        is_reached_final=is_final,
        policy=stored.policy and view.policy,
        unlock_notice=state.unlock_notice or 0,
        is_confirmed=state.is_confirmed,
        is_hung=eviction.is_hung(state, view.poll),
        eviction=state.eviction,
        lacks_standbys=_lacks_standbys(state),
        is_declared=state.hold.is_declared and view.cluster.eligible,
        declared_in=stored.declared_in,
        is_stopped=stored.is_stopped,
        extent=view.server.extent if is_compared else None,
        fallback=fallback.report(view, state.standby.last_asked),
        blocks_old_standby=fallback.blocks_old_standby(view),
    )
    if not view.config.is_automatic:
        is_contested = eligibility.record_blocker(view) is not None
        return common._replace(is_manual=view.config.has_server, is_restored=is_contested)
    answered, position = selection.own_answer(state), handover.published_position(state)
    if state.is_held and not view.leads:  # restored data does not count in a failover
        epoch = max(selection.failover_epoch(state) or 0, record.epoch)
        answered, position = DetachedState(epoch, None), None
    profile = selection.profile(state)
    is_held_back = position is not None and view.is_standby and profile.drawbacks & HELD_BACK
    return common._replace(
        answered=answered,
        is_unanswered=view.poll.unanswered is not None,
        wal_position=position,
        awaits_list_proof=position is not None and list_effect.is_awaited_by_standby(view),
        held_back_end=view.server.position if is_held_back else 0,
        profile=profile,
        is_streaming=view.server.is_streaming and not view.server.is_receiver_silent,
        is_stalled=view.is_standby and view.poll.disk.is_stalled,
        disk=state.disks.published(view, record),
        pair=_pair_report(state, record),
        is_restored=state.is_held,
        is_split=state.hold.provenance.is_split,
        replaces=succession.replaced_epoch(state),
        asks_in=selection.request_to_peers(state) or 0,
    )


def _lacks_standbys(state: KeeperState) -> bool:
    view, server = state.view, state.view.server
    if not view.is_primary or server.names_override is not None:
        return False
    if fallback.is_enabled(view) and pair_primary.falls_back(view):
        return False  # a deliberate delay or pause need not be overridden
    held_back = [
        peer.profile.application_name or node
        for node, peer in view.payloads.items()
        if peer.profile and peer.profile.drawbacks & HELD_BACK
    ]
    return server.policy.lacks_standbys(state.sender_watch.confirming(view, held_back), held_back)


def _pair_report(state: KeeperState, record: PrimaryRecord) -> PairReport | None:
    """Return the report for the other server; None unless the primary may run without it.

    After the cluster has left such a mode, it is still sent until the standby has caught up.
    """
    view, server, is_alone = state.view, state.view.server, state.pair.is_alone(state.view)
    has_witness = fallback.applies(view, view.policy.names)
    if not (view.cluster.two_node or has_witness or is_alone or pair_proof.is_peer_alone(view)):
        return None
    confirmed = server.position - (server.backlog if view.policy.awaits_replay else 0)
    if has_witness and view.policy.awaits_replay and selection.profile(state).drawbacks & HELD_BACK:
        confirmed = 0  # it catches up with an idle primary, but would hold up the next commit
    return PairReport(
        state.token,
        next((one.pair.token for one in view.payloads.values() if one.pair), Token()),
        wanted_ms=pair_proof.needed_promise_ms(view) if view.cluster.two_node else 0,
        streamed=confirmed if server.is_streaming and view.is_standby_on(record) else 0,
        promise_ms=state.pair.promise_ms(view) if view.peer_report else 0,
        is_alone=is_alone,
    )


# --- for the background tasks


def primary_node(state: KeeperState) -> str | None:
    """Return the coordinator's name once its server is the primary; None during a failover."""
    view, record = state.view, state.view.stored.record
    if record is None or record.node != view.cluster.coordinator or state.is_held:
        return None
    if view.leads:
        return record.node if state.is_confirmed else None
    return record.node if view.is_led or not view.config.is_automatic else None


def given_up_in_s(state: KeeperState, now_ms: int) -> int | None:
    """Return the value of `ServerFact.given_up_in_s`."""
    view, due_ms = state.view, state.hang.due_ms(state.view)
    if due_ms is None or eligibility.is_excused(state) or not eviction.is_hung(state, view.poll):
        return None
    if view.poll.unanswered is None and not view.has_lasted(state.hang.silent_ms, BRIEF_MS):
        return None
    return 0 if state.hang.is_postponed else max(1, (due_ms - now_ms) // 1000)


def restart_epoch(view: KeeperInputs) -> int | None:
    """Return the epoch if a pause lets an operator restart the local primary as a primary."""
    is_steady = view.handover_request is None and not view.stored.fork
    return view.epoch if view.has_claimed and view.cluster.paused and is_steady else None


def pair_readiness(state: KeeperState) -> PairReadiness:
    """Return what keeps the only standby from replacing the local primary."""
    view, mode = state.view, state.view.cluster.two_node
    if not view.config.is_automatic:
        return PairReadiness()
    pair = PairReadiness(falls_back=pair_primary.falls_back(view))
    if not state.is_confirmed:
        return pair
    if state.pair.is_alone(view):
        return pair._replace(is_alone=True)
    return pair._replace(is_unbounded=mode == "fence" and pair_primary.is_promise_short(view))
