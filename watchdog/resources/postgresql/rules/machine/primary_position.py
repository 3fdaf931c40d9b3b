"""Tracks how far the recorded primary's WAL has advanced, so that a failover can limit its loss.

All keepers relay the highest position that they know, so that they choose the same standby. Open
sessions can commit while the primary does not answer its keeper, so its WAL files are read then.

A primary that does not respond is given up (`hang`). But one that merely refuses its keeper's
login, cannot be inspected or has lost its keeper may serve clients indefinitely. Its last position
is then *outdated*, and proves nothing about the lag of a standby. It is outdated at once if the
files cannot be read either, unless their volume has completed no write since then.
"""

from typing import Final

from watchdog.resources.postgresql.rules.choice import TORN_RECORD_MAX
from watchdog.resources.postgresql.rules.machine.flush_mark import WAL_PAGE
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.machine.view import NOT_POLLED, KeeperInputs
from watchdog.resources.postgresql.rules.server import (
    HUNG_MS,
    PrimaryRecord,
    ServerRole,
    ServerState,
    WalExtent,
    is_same,
)

SAMPLE_MS: Final = 1000
"""The interval at which the primary publishes its WAL position."""
STALL_NOTICED_MS: Final = 3000
"""How long the disk probe takes to begin counting a stall: its interval and one tick."""


def with_reading(state: KeeperState, server: ServerState, now_ms: int) -> KeeperState:
    """Note what a poll, finished or not, has found out about the end of the local WAL."""
    view, unread_ms, is_unknown = state.view, None, False
    if not server.is_known and server.written is None:
        unread_ms, disk = state.polls.unread_ms or now_ms, server.disk
        is_covered = now_ms - unread_ms <= disk.stalled_ms + STALL_NOTICED_MS
        is_unknown = not (disk.is_wal_stalled and is_covered)
    if (record := view.stored.record) is not None:
        view = view._replace(reached=max(view.reached, _written(view, record, server.written)))
    polls = state.polls._replace(
        unread_ms=unread_ms, is_position_unknown=is_unknown, read_ms=now_ms
    )
    return state._replace(view=view, polls=polls)


def updated(state: KeeperState) -> KeeperState:
    view, record, polls = state.view, state.view.stored.record, state.polls
    if record is None:
        return state
    if record.node != view.node or view.poll.role is not ServerRole.PRIMARY:
        peers = [one for one in view.payloads.values() if is_same(one.record, record)]
        confirmed = (x.replicated for x in peers if x.declared_in >= view.stored.declared_in)
        view = view._replace(replicated=max([view.replicated, *confirmed]))
        # A record from before a declaration comes with a position of the discarded WAL.
        known = (one.reached for one in peers if one.record.epoch >= view.stored.declared_in)
        reached = max([view.reached, _written(view, record, view.poll.written), *known])
    elif polls.sampled_ms is None or view.has_lasted(polls.sampled_ms, SAMPLE_MS):
        reached, polls = view.server.position, polls._replace(sampled_ms=view.now_ms)
        view = view._replace(replicated=_replicated(view))
    else:
        reached = view.reached
    view = view._replace(reached=reached, is_reached_outdated=_is_outdated(state, record))
    return state._replace(view=view, polls=polls)


def _replicated(view: KeeperInputs) -> int:
    """Return the end of the last record that a member has confirmed to the local primary."""
    if not view.policy.is_synchronous:
        return 0
    aliases = dict(view.policy.aliases)
    names = {(aliases.get(node) or node).lower() for node in view.config.members}
    ends = (end for name, end in view.server.flushed_by if name.lower() in names and end % WAL_PAGE)
    return max([view.replicated, *ends])


def measured_ms(state: KeeperState) -> int:
    """Return when the local primary was last examined, if only that limits a failover's loss."""
    is_primary = state.pair.record is not None and state.may_commit
    return state.polls.read_ms if is_primary and not state.view.policy.is_synchronous else 0


def is_final(view: KeeperInputs, record: PrimaryRecord) -> bool:
    """Return True if the primary of `record` is local and down, and its files show all its WAL."""
    written = _written(view, record, view.poll.written)
    return view.poll.role is ServerRole.ABSENT and written > 0 and written >= view.reached


def _written(view: KeeperInputs, record: PrimaryRecord, wal: WalExtent | None) -> int:
    """Return the position that the local files prove for the primary of `record`; else 0.

    With synchronous replication, the WAL that was in transit at a crash is unacknowledged. It must
    neither hold up the failover nor be reported as lost.
    """
    if wal is None or record != PrimaryRecord(record.epoch, wal.system, wal.timeline, view.node):
        return 0
    return wal.position - (TORN_RECORD_MAX if view.policy.is_synchronous else 0)


def _is_outdated(state: KeeperState, record: PrimaryRecord) -> bool:
    """Only a new measurement ends this, because a failover needs to know it afterwards."""
    view, payload = state.view, state.view.payloads.get(record.node)
    if record.node == view.node:
        if is_final(view, record):
            return False
        may_serve = view.poll.role in (ServerRole.REFUSING, ServerRole.UNKNOWN)
        if may_serve and view.has_lasted(state.polls.unmeasured_ms, HUNG_MS):
            return True
        if state.may_commit and view.poll is not NOT_POLLED:
            return state.polls.is_position_unknown
    elif payload is not None:
        is_end = payload.is_reached_final and is_same(payload.record, record)
        if payload.has_primary(record) or (is_end and payload.reached >= view.reached):
            return payload.is_reached_outdated or payload.is_keeper_down
    peers = (one for one in view.payloads.values() if is_same(one.record, record))
    return view.is_reached_outdated or any(one.is_reached_outdated for one in peers)
