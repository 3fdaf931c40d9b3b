"""Clusters with hardware watchdogs, in which only a reset ends a coordinator's VIP."""

from contextlib import suppress
from dataclasses import replace
from random import Random

import pytest

from tests.kernels.watchdog_contract import freeze_before_calls
from tests.simulation.context import Violation
from tests.simulation.directed import led
from tests.simulation.machine import Machine
from tests.simulation.mix import draw
from tests.simulation.watchdog_core import OwnerKilledError, SimulatedWatchdog
from tests.simulation.world import World
from watchdog.guardian import machine_reset
from watchdog.guardian.rules.feeding import Feeding
from watchdog.timing.instant import MS, SECOND


def watched(world: World, least_s: int) -> World:
    for machine in world.machines:
        machine.watchdog_least_s = least_s
    return world


def freeze_within_a_keepalive(world: World, holder: Machine, freezes_ms: dict[int, int]) -> None:
    """Run one keepalive of the frozen guardian, while the world goes on between its calls."""
    device, guardian = holder.watchdog, holder.guardian

    def wait(ms: int) -> None:
        holder.watchdog_used()
        for _ in range(ms // 10):
            world.advance(10 * MS)
            if not holder.power or 0 < device.kill_ns <= guardian._now().boot_ns:
                raise OwnerKilledError

    freeze_before_calls(device, wait, freezes_ms)
    with suppress(OwnerKilledError):
        guardian._pet_watchdog(holder.reset_by)


def freeze_then_kill(
    seed: int, least_s: int, frozen_ns: int, cut_ns: int = 0, freezes_ms=None
) -> None:
    """Like a mounted disk, the VIP survives every process, and no gate or probe guards it."""
    mix = draw(seed, profile="watchdog", topology="3")
    mix = replace(mix, is_gated=False, takeover=True, has_server=False, failback=False)
    world = watched(World(replace(mix, kinds=("power loss",)), outcomes_only=True), least_s)
    led(world)
    world.advance(SECOND + Random(seed).randrange(200 * MS))
    holder = led(world)
    holder.kernel.is_vip_stuck = True
    world.network.isolate(holder.index)
    world.advance(cut_ns)
    for process in (holder.guardian, holder.sentinel):
        process.freeze(60 * SECOND)
    if freezes_ms:
        freeze_within_a_keepalive(world, holder, freezes_ms)
    world.advance(frozen_ns)
    holder.crash_sentinel()
    holder.crash_guardian()
    world.advance(4 * SECOND)
    assert not holder.power
    assert led(world) is not holder


@pytest.mark.parametrize("least_s", [1, 2])
@pytest.mark.parametrize(("cut_ms", "frozen_ms"), [(0, 0), (0, 750), (0, 1700), (1200, 500)])
def test_the_reset_precedes_the_takeover_from_a_killed_daemon(least_s, cut_ms, frozen_ms) -> None:
    freeze_then_kill(frozen_ms + least_s, least_s, frozen_ms * MS, cut_ms * MS)


@pytest.mark.slow
@pytest.mark.parametrize(("least_s", "freezes_ms"), [(1, {0: 780, 1: 980}), (2, {3: 1500})])
def test_only_the_kill_timer_prevents_two_holders_after_freezes_within_a_keepalive(
    least_s, freezes_ms, monkeypatch
) -> None:
    freeze_then_kill(0, least_s, 0, freezes_ms=freezes_ms)
    monkeypatch.setattr(SimulatedWatchdog, "kill_owner_at", lambda *_: None)
    monkeypatch.setattr(Machine, "_check_reset", lambda *_: None)
    with pytest.raises(Violation, match="two"):
        freeze_then_kill(0, least_s, 0, freezes_ms=freezes_ms)


def test_a_device_that_stays_open_with_the_whole_timeout_gives_two_holders(monkeypatch) -> None:
    careless = Feeding(2, SECOND, 0, stays_open=True)
    monkeypatch.setattr(machine_reset, "feedings", lambda *_, **__: [careless])
    with pytest.raises(Violation, match="reset by hard"):
        freeze_then_kill(0, 1, 1700 * MS)
    monkeypatch.setattr(Machine, "_check_reset", lambda *_: None)
    with pytest.raises(Violation, match="two"):
        freeze_then_kill(0, 1, 1700 * MS)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_random_faults_never_postpone_a_reset_beyond_hard(seed: int) -> None:
    """The machine checks that at each change of its device."""
    watched(World(draw(seed, profile="watchdog", topology="3")), 1 + seed % 2).run()
