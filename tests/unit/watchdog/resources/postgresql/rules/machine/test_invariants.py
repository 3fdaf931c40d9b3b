"""Each invariant ends a keeper that violates it, and no other."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    EPOCH,
    HELD,
    NEXT,
    OLDER,
    PROMOTION,
    RECORD,
    REQUEST,
    cases,
    handing_over,
    leader,
    orphan,
    promoting,
    standby,
)
from watchdog.child.resource_api import HandoverProgress
from watchdog.resources.postgresql.rules.actions import Follow, Promote, Rejoin, StopServer
from watchdog.resources.postgresql.rules.machine import invariants, schedule
from watchdog.resources.postgresql.rules.machine.phases import (
    Abandoning,
    AwaitingSuccessor,
    Chosen,
    Comparing,
    Held,
    Promoting,
    Registering,
)
from watchdog.resources.postgresql.rules.machine.restore import Discarded

NAMED = {"result": HandoverProgress(done=REQUEST, successor="b")}


@cases(
    ("state", "message"),
    lease=(leader(epoch=0), "without the lease"),
    stored_epoch=(promoting(Registering, promoted_in=0), "without its epoch on disk"),
    stored_timeline=(promoting(Registering, fork=0), "without its timeline on disk"),
    quorum=(leader(confirmed=OLDER), "without a quorum"),
    shutdown=(handing_over(Comparing, NAMED), "while the server may write"),
    late_promotion=(standby(pending_promotion=EPOCH), "lets a promotion complete"),
    next_action=(standby(phase=Held(), server=CRASHED), "StartStandby.* in Held"),
)
def test_an_unsafe_state_ends_the_keeper(state, message):
    with pytest.raises(AssertionError, match=message):
        invariants.check(state)


@cases(
    ("state", "action", "message"),
    unregistered=(promoting(Chosen), Promote(NEXT), "in Chosen"),
    unfenced=(promoting(Promoting, blocked=True), Promote(NEXT), "before the fencing"),
    follows_nobody=(orphan(), Follow("a", EPOCH), "without a confirmed primary"),
    rewinds_from_nobody=(orphan(), Rejoin("a"), "without a confirmed primary"),
    destroys_a_restore=(standby(hold=HELD), Rejoin("a"), "without consent"),
)
def test_an_unsafe_action_ends_the_keeper(state, action, message):
    with pytest.raises(AssertionError, match=message):
        invariants.check_action(state, action)


@cases(
    ("state", "action"),
    serving=(leader(), None),
    comparing=(handing_over(Comparing), None),
    resigning_for_a_successor=(handing_over(AwaitingSuccessor, NAMED), None),
    promoting=(promoting(Promoting, pending_promotion=NEXT), PROMOTION.action),
    stopping_restored_data=(
        standby(phase=Abandoning(EPOCH), pending_promotion=EPOCH, hold=HELD),
        StopServer(),
    ),
    discarding_with_consent=(
        standby(phase=Held(), hold=HELD._replace(decision=Discarded(RECORD))),
        Rejoin("a"),
    ),
)
def test_a_safe_keeper_carries_on(state, action):
    invariants.check(state)
    assert schedule.next_action(state) == action
