"""When a pair's node process gives up on its guardian."""

from dataclasses import replace

from tests.unit.watchdog.core.parts import hear
from tests.unit.watchdog.core.support import parts_of, ready, settings
from tests.unit.watchdog.core.two_node.pair import pair_leader
from watchdog.child.packets import Deescalate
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
