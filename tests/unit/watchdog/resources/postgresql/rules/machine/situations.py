"""Builds keeper states directly. The servers are a, b and c, and a is the recorded primary.

Every builder takes the keywords of `vary`.
"""

import pytest

from watchdog.child.resource_api import ElectionView, PeerView
from watchdog.observation import Unknown
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.actions import DetachResult, Follow, Promote
from watchdog.resources.postgresql.rules.choice import Candidate, CandidateProfile
from watchdog.resources.postgresql.rules.machine import phases
from watchdog.resources.postgresql.rules.machine.pair_proof import PeerRecord
from watchdog.resources.postgresql.rules.machine.restore import Declared, RestoreHold
from watchdog.resources.postgresql.rules.machine.standby import Detached, StandbyHistory
from watchdog.resources.postgresql.rules.machine.state import KeeperState, PollHistory
from watchdog.resources.postgresql.rules.machine.view import KeeperConfig, KeeperInputs
from watchdog.resources.postgresql.rules.payload import DetachedState, KeeperPayload
from watchdog.resources.postgresql.rules.server import (
    BACKLOG_SMALL,
    KeeperRecord,
    PrimaryRecord,
    Provenance,
    ReplayState,
    ServerRole,
    ServerState,
)
from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys

NOW, EPOCH, SYSTEM, TIMELINE, POSITION = 100_000, 5, 7, 2, 1000
NEXT = EPOCH + 1
RECORD = PrimaryRecord(EPOCH, SYSTEM, TIMELINE, "a")
PRIMARY = ServerState(ServerRole.PRIMARY, "", SYSTEM, TIMELINE, POSITION)
STANDBY = PRIMARY._replace(role=ServerRole.STANDBY, is_streaming=True)
SHUT_DOWN = PRIMARY._replace(role=ServerRole.ABSENT, is_shut_down=True)
CRASHED = ServerState(ServerRole.ABSENT, "it does not run")
SILENT = ServerState(ServerRole.STARTING, "it does not respond")
HELD = RestoreHold(Provenance(restored_in=EPOCH))
DECLARED = HELD._replace(decision=Declared(RECORD))
UNREADABLE = Unknown("pg_control", "Permission denied")
OLDER = RECORD._replace(epoch=EPOCH - 1)
REPLAYING = {"backlog": BACKLOG_SMALL + 1, "replay": ReplayState.RUNNING}
REREADING = {**REPLAYING, "is_backlog_torn": True}
PROMOTION = phases.Promotion(Promote(NEXT, "it is ahead on timeline 2"))
REQUEST = 3
HANDOVER = phases.Handover(REQUEST, NOW, POSITION, is_position_current=True)
_PARTS = ("", "view", "view.cluster", "view.config", "view.stored", "view.server", "standby")


def vary(state, **changes):
    """Return `state` with other values, in the order of the keywords.

    A keyword sets the first field of that name in `_PARTS`. A dict changes only some fields of the
    value, as in `polls={"unread_ms": 1}`. A change of `server` applies to `poll` too. `a`, `b`, `c`
    and `w` set a peer's payload: None makes it unreachable, and a string is sent as it is.
    """
    for name, value in changes.items():
        if name in ("a", "b", "c", "w"):
            state = _with_peer(state, name, value)
            continue
        path = _path(state, name)
        paths = [path, ["view", "poll", *path[2:]]] if path[:2] == ["view", "server"] else [path]
        for each in paths:
            change = value
            for field in reversed(each):
                change = {field: change}
            state = _patched(state, change)
    return state


def _path(state, name):
    for part in _PARTS:
        path, value = part.split(".") if part else [], state
        for field in path:
            value = getattr(value, field)
        if name in value._fields:
            return [*path, name]
    raise TypeError(f"no field is named {name}")


def _patched(old, change):
    if not (isinstance(change, dict) and isinstance(old, tuple)):
        return change
    return old._replace(**{key: _patched(getattr(old, key), new) for key, new in change.items()})


def _with_peer(state, name, change):
    payloads = dict(state.view.payloads)
    sent = _patched(payloads.pop(name, KeeperPayload(RECORD)), change)
    others = [peer for peer in state.view.cluster.others if peer.node != name]
    if isinstance(sent, KeeperPayload):
        payloads[name], sent = sent, payload.write(sent)
    if sent is not None:
        others.append(PeerView(name, 1, sent))
    return vary(state, payloads=payloads, others=tuple(sorted(others)))


def answered(node, position=POSITION, epoch=NEXT, **changes):
    """Return the payload of a node that has reported its WAL position; 0 is a running primary."""
    answer = Candidate(node, SYSTEM, TIMELINE, position, profile=CandidateProfile())
    answer = _patched(answer, changes)
    return KeeperPayload(RECORD, DetachedState(epoch, answer), profile=answer.profile)


def detached(epoch=NEXT, **changes):
    end = DetachResult(SYSTEM, TIMELINE, POSITION, SynchronousStandbys())
    return Detached(epoch, end._replace(**changes))


def _member(node, server, **changes):
    config, stored = KeeperConfig(node, ("a", "b", "c")), KeeperRecord(RECORD, member_in=EPOCH)
    cluster = ElectionView(coordinator="a", need=2, weight=1, incarnation=f"run of {node}")
    view = KeeperInputs(config, server, server, stored, cluster, now_ms=NOW, reached=POSITION)
    state = KeeperState(view, polls=PollHistory(has_concluded=True), peer_record=PeerRecord.KNOWN)
    return vary(state, **changes)


def leader(**changes):
    """Node a, whose primary is confirmed."""
    state = _member("a", PRIMARY, phase=phases.Primary(EPOCH), epoch=EPOCH, b={}, c={})
    return vary(state._replace(confirmed=RECORD, ready_epoch=EPOCH), **changes)


def standby(**changes):
    """Node b, which streams from a."""
    history = StandbyHistory(Follow("a", EPOCH), seen_leading=RECORD)
    primary = answered("a", 0, EPOCH)._replace(is_confirmed=True)
    state = _member("b", STANDBY, phase=phases.Following(), standby=history, a=primary, c={})
    return vary(state, **changes)


def orphan(**changes):
    """Node b after the loss of a, before an election."""
    return vary(standby(a=None, coordinator=None, is_streaming=False), **changes)


def elected(**changes):
    """Node b as the coordinator of a failover, in which b and c have reported the same WAL."""
    state = orphan(epoch=NEXT, coordinator="b", last_asked=NEXT, phase=phases.Collecting())
    return vary(vary(state, receiver=detached(), c=answered("c")), **changes)


def asked(**changes):
    """Like `elected`, but c is the coordinator."""
    return vary(elected(epoch=0, coordinator="c"), **changes)


def successor(**changes):
    """Node b, elected after a has resigned for it in a switchover."""
    return vary(orphan(epoch=NEXT, coordinator="b", inherited=EPOCH, a={}), **changes)


def promoting(phase, /, **changes):
    """Node b in a phase of its promotion, with the next timeline on disk."""
    state = elected(phase=phase(NEXT, PROMOTION), promoted_in=NEXT, fork=TIMELINE + 1)
    return vary(state, **changes)


def handing_over(phase, /, handover=None, **changes):
    """Node a in a phase of a switchover, before any standby has replied."""
    server = SHUT_DOWN if phase is phases.AwaitingSuccessor else PRIMARY
    state = leader(phase=phase(EPOCH, _patched(HANDOVER, handover or {})), server=server)
    return vary(vary(state, preparation=REQUEST), **changes)


def resuming(**changes):
    """Node a, whose switchover was cancelled after the shutdown."""
    return vary(leader(phase=phases.Resuming(EPOCH, NOW), server=SHUT_DOWN), **changes)


def pair(state, **changes):
    """Return `state` in a cluster of only a and b."""
    peer = "b" if state.view.node == "a" else "a"
    state = vary(state, c=None, members=("a", "b"), two_node="fence", pair_peer=peer)
    return vary(state, **changes)


def cases(names, /, **rows):
    """Parametrize a test, with each keyword as the ID of its case."""
    return pytest.mark.parametrize(names, list(rows.values()), ids=list(rows))
