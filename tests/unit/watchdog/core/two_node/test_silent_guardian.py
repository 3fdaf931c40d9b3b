"""When a pair's node process gives up on its guardian."""

from dataclasses import replace
from itertools import count

import pytest

from tests.unit.watchdog.core.parts import hear, taken
from tests.unit.watchdog.core.support import parts_of, ready, settings
from tests.unit.watchdog.core.two_node.pair import pair_leader
from watchdog.child.packets import CheckReady, Deescalate, Welcome
from watchdog.core.two_node.silent_guardian import POLLS_MAX, SilentGuardian
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import SECOND


def test_a_teardown_may_take_as_long_as_the_timing_allows():
    rig = pair_leader("fence")
    timing = replace(rig.settings.timing, hard_ns=9 * SECOND, promise_ns=10 * SECOND)
    rig.parts.ctx.use(replace(rig.settings, timing=timing))
    rig.mute.add(Deescalate)
    rig.parts.resign(Reason.of(ReasonCode.UNHEALTHY), rig.now)
    rig.advance(8900)
    assert not rig.parts.has_exited
    rig.advance(1000)
    assert rig.parts.has_exited


def test_a_guardian_gets_one_second_for_each_poll_however_often_the_node_steps():
    parts = parts_of(given=settings(names="ab", two_node="fence"))
    parts.deciding_vote.mode = "fence"
    watch, limit_ms = SilentGuardian(parts), POLLS_MAX * 1000
    for ms in range(0, limit_ms + 1, 100):
        assert not parts.has_exited
        hear(parts, ms)
        watch.tick(ready(ms), may_services_run=False)
    assert parts.has_exited


def test_only_polls_that_the_guardian_misses_in_a_row_end_the_process():
    parts = parts_of(given=settings(names="ab", two_node="fence"))
    parts.deciding_vote.mode = "fence"
    parts.guardian.welcomed(Welcome(0, off_clean=False))
    watch, seconds = SilentGuardian(parts), count()

    def polls_in_a_second():
        ms = next(seconds) * 1000
        hear(parts, ms)
        watch.tick(ready(ms), may_services_run=False)
        return len(taken(parts, CheckReady))

    assert polls_in_a_second() == 0
    for _ in range(3):
        parts.guardian.answered()
        assert polls_in_a_second() == 1
        assert sum(polls_in_a_second() for _ in range(POLLS_MAX - 1)) == 0
        assert not parts.has_exited
    polls_in_a_second()
    assert parts.has_exited


def exits_beside_a_frozen_guardian(
    mode, *, is_off=False, off_failed="", may_services_run=False, is_peer_heard=True
):
    parts = parts_of(given=settings(names="ab", two_node=mode))
    parts.deciding_vote.mode = mode
    parts.guardian.welcomed(Welcome(0, off_clean=is_off))
    if off_failed:
        parts.guardian.failed_to_go_off(0, off_failed)
    watch = SilentGuardian(parts)
    for ms in range(0, 2 * POLLS_MAX * 1000, 1000):
        if is_peer_heard:
            hear(parts, ms)
        watch.tick(ready(ms), may_services_run=may_services_run)
        if parts.has_exited:
            return True
    return False


@pytest.mark.parametrize(("mode", "exits"), [("fence", True), ("gateway", True), ("manual", False)])
def test_a_node_exits_only_if_its_peer_can_then_take_over_automatically(mode, exits):
    assert exits_beside_a_frozen_guardian(mode) is exits


@pytest.mark.parametrize(("mode", "exits"), [("fence", True), ("gateway", False)])
def test_a_node_whose_services_may_still_run_exits_only_if_its_peer_will_fence_it(mode, exits):
    assert exits_beside_a_frozen_guardian(mode, may_services_run=True) is exits


def test_a_node_that_does_not_hear_its_peer_has_no_reason_to_exit():
    assert not exits_beside_a_frozen_guardian("fence", is_peer_heard=False)


def test_a_standby_whose_guardian_freezes_after_off_stays_and_is_not_taken_for_dead():
    assert not exits_beside_a_frozen_guardian("fence", is_off=True)


def test_a_node_that_could_not_remove_its_vips_stays_so_that_a_gateway_test_cannot_pass():
    assert not exits_beside_a_frozen_guardian("gateway", off_failed="the VIP is still there")


def test_the_guardian_of_a_working_coordinator_is_not_polled_every_second():
    rig = pair_leader("fence")
    watch = SilentGuardian(rig.parts)
    for _ in range(3):
        rig.advance(1000)
        watch.tick(rig.now, may_services_run=False)
        assert not taken(rig.parts, CheckReady)
