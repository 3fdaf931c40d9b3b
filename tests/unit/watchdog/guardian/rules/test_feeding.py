"""The feeding of the hardware watchdog, against the simulated device and a simulated clock."""

import sys
from functools import partial
from itertools import combinations, product

import pytest

from tests.kernels.watchdog_contract import (
    CASES,
    expect_reset_by,
    freeze_before_calls,
    keep_running,
    lead,
    policy_for,
)
from tests.simulation.watchdog_core import OwnerKilledError, SimulatedWatchdog
from watchdog.config.timing import kept_open_ms
from watchdog.guardian import machine_reset as hw
from watchdog.guardian.rules.policy import Due
from watchdog.timing.instant import MS, Instant

EXIT_MS = 49
WAN = {"beacon": 1000, "soft": 5000, "rtt_max": 300, "ticket": 2500}


class SimulatedRig:
    """With `is_slewed`, the clock of the device and the kill timer is 1/12 slow."""

    def __init__(self, *, is_slewed: bool = False, **driver) -> None:
        self._ns = 0
        self._speed = 11 if is_slewed else 12
        self.device = SimulatedWatchdog(lambda: self._ns * self._speed // 12, **driver)
        self.kill_owner = self.device.owner_died
        self.device.kill_owner_at = self._kill_owner_at

    def now(self) -> Instant:
        return Instant(self._ns, self._ns)

    def wait(self, ms: int) -> None:
        end_ns = self._ns + ms * MS
        if self.device.kill_ns and self._killed_ns <= end_ns:
            self._ns = self._killed_ns + EXIT_MS * MS
            raise OwnerKilledError
        self._ns = end_ns

    def _kill_owner_at(self, boot_ns: int) -> None:
        self.device.kill_ns = boot_ns
        self._killed_ns = self._ns + (boot_ns - self._ns) * 12 // self._speed

    def run_owner(self, work) -> bool:
        try:
            work()
        except OwnerKilledError:
            return True
        finally:
            self.kill_owner()
        return False

    def expired_ns(self) -> int | None:
        found = self.device.expired_ns
        return found and found * 12 // self._speed

    def complaints(self) -> int:
        return self.device.complaints


@pytest.mark.parametrize("identity", [hw.SOFTDOG, b"i6300ESB timer"])
@pytest.mark.parametrize("case", CASES)
def test_the_simulated_device_keeps_the_contract_of_the_real_ones(case, identity) -> None:
    case(SimulatedRig(identity=identity))


@pytest.mark.parametrize("driver", ["flexible", "fixed", "slewed softdog"])
@pytest.mark.parametrize(
    ("timeout_s", "timers"),
    [(1, {}), (2, {}), (3, {}), (5, {}), (60, {}), (10, WAN), (3, {"hard": 6400})],
)
def test_the_reset_precedes_hard_whenever_the_guardian_freezes_thaws_and_dies(
    timeout_s, timers, driver
) -> None:
    policy = policy_for(timeout_s, **timers)
    kind = {
        "flexible": {},
        "fixed": {"least_s": timeout_s},
        "slewed softdog": {"identity": hw.SOFTDOG, "is_slewed": True},
    }[driver]
    durations = [timeout_s * ms for ms in (0, 190, 320, 490, 740, 990)]
    for runs_ms, stalls_ms, dies_ms in product(durations, repeat=3):
        rig = SimulatedRig(**kind)
        dog, hard = lead(rig, policy)
        keep_running(rig, dog, runs_ms)
        rig.wait(stalls_ms)
        assert dog.pet(hard) == ""  # decided before the stall
        rig.wait(dies_ms)
        rig.kill_owner()
        expect_reset_by(rig, hard)


@pytest.mark.parametrize("timers", [{}, {"soft": 1500}])
@pytest.mark.parametrize("timeout_s", [2, 3, 4, 5, 10])
def test_a_stall_that_the_lease_survives_causes_no_reset(timeout_s, timers) -> None:
    rig, policy = SimulatedRig(), policy_for(timeout_s, **timers)
    lead(rig, policy)
    rig.wait(policy.soft_ns // MS - 1)
    assert rig.expired_ns() is None


@pytest.mark.parametrize("timeout_s", [1, 2, 3, 5, 10, 60])
def test_a_running_guardian_is_reset_at_the_configured_timeout(timeout_s) -> None:
    rig = SimulatedRig()
    dog, hard = lead(rig, policy_for(timeout_s))
    keep_running(rig, dog, 2000 * timeout_s)
    assert rig.expired_ns() == hard.since.boot_ns + 1000 * timeout_s * MS


def test_a_renewal_after_a_gap_keeps_the_device_open_again() -> None:
    rig, policy = SimulatedRig(), policy_for(2)
    dog, _ = lead(rig, policy)
    keep_running(rig, dog, 1100)
    assert not rig.device.is_open
    assert dog.pet(Due(rig.now(), policy.hard_ns)) == ""
    assert rig.device.is_open


@pytest.mark.parametrize(("timeout_s", "complaints"), [(3, 2), (6, 0)])
def test_the_advised_timeout_ends_the_kernel_messages(timeout_s, complaints) -> None:
    rig, policy = SimulatedRig(least_s=3), policy_for(timeout_s)
    dog, _ = lead(rig, policy)
    assert rig.complaints() == complaints
    assert hw.closing_warning(dog.feeding, policy)[-4:] == ('"6s"' if complaints else "")


def test_another_user_of_the_closed_device_is_waited_for_and_its_timeout_is_replaced() -> None:
    rig = SimulatedRig()
    dog, hard = lead(rig, policy_for(1))
    fd = rig.device.open()
    assert dog.pet(hard) == ""
    rig.device.ioctl(fd, hw.SETTIMEOUT, (60).to_bytes(4, sys.byteorder))
    rig.device.close(fd)
    keep_running(rig, dog, 50)
    expect_reset_by(rig, hard)


def test_a_device_that_another_program_has_fails_the_test_also_if_that_is_deferred() -> None:
    rig = SimulatedRig()
    rig.device.open()
    dog = hw.HardwareWatchdog(rig.device, policy_for(2), rig.now)
    assert "another program" in dog.self_test(has_leftovers=False)
    assert dog.self_test(has_leftovers=True) == ""
    assert "another program" in dog.run_deferred_test()
    assert dog.run_deferred_test() == ""


def test_leftovers_do_not_defer_the_test_of_a_disarmed_device() -> None:
    rig = SimulatedRig(least_s=5)
    dog = hw.HardwareWatchdog(rig.device, policy_for(2), rig.now)
    assert "cannot do a timeout of 2 s" in dog.self_test(has_leftovers=True)


def expect_reset_despite(freezes_ms, policy, late_ms, *, is_softdog, least_s=1) -> None:
    """The last renewal arrives `late_ms` late."""
    rig = SimulatedRig(
        identity=hw.SOFTDOG if is_softdog else b"", is_slewed=is_softdog, least_s=least_s
    )
    dog, _ = lead(rig, policy)
    rig.wait(200)
    hard = Due(rig.now(), policy.hard_ns)
    keep_running(rig, dog, late_ms)
    freeze_before_calls(rig.device, rig.wait, freezes_ms)

    def guardian() -> None:
        assert dog.pet(hard) == ""
        keep_running(rig, dog, policy.watchdog_ns // MS)

    rig.run_owner(guardian)
    expect_reset_by(rig, hard)


@pytest.mark.parametrize("is_softdog", [False, True])
@pytest.mark.parametrize("timeout_s", [2, 3, 4, 5])
def test_one_freeze_before_any_system_call_leaves_the_reset_in_time(timeout_s, is_softdog) -> None:
    policy = policy_for(timeout_s)
    for call, ms, late_ms in product(range(12), (250, 450, 750, 950, 1950), (0, 300, 500)):
        expect_reset_despite({call: ms}, policy, late_ms, is_softdog=is_softdog)


@pytest.mark.parametrize("is_softdog", [False, True])
@pytest.mark.parametrize(("timeout_s", "least_s"), [(1, 1), (2, 1), (2, 2), (5, 1)])
def test_repeated_freezes_leave_the_reset_in_time(timeout_s, least_s, is_softdog) -> None:
    policy = policy_for(timeout_s)
    durations = product((100, 750, 950, 1750), repeat=2)
    for calls, ms, late_ms in product(combinations(range(5), 2), durations, (0, 130)):
        freezes_ms = dict(zip(calls, ms, strict=True))
        expect_reset_despite(freezes_ms, policy, late_ms, is_softdog=is_softdog, least_s=least_s)


@pytest.mark.parametrize("identity", [hw.SOFTDOG, b""])
@pytest.mark.parametrize(
    ("profile", "timeout_s", "beacon_ms", "stall_ms"),
    [("watchdog", 2, 200, 600), ("relaxed", 8, 500, 3400), ("wan", 10, 1000, 3900)],
)
def test_the_published_stall_neither_kills_nor_resets_wherever_it_begins(
    profile, timeout_s, beacon_ms, stall_ms, identity
) -> None:
    policy = policy_for(timeout_s, profile)
    for call in range(-1, 4):
        rig = SimulatedRig(identity=identity)
        dog, _ = lead(rig, policy)
        keep_running(rig, dog, beacon_ms)
        assert rig.complaints() == 0
        rig.wait(stall_ms if call < 0 else 0)
        freeze_before_calls(rig.device, rig.wait, {call: stall_ms})
        for _ in range(5):
            assert dog.pet(Due(rig.now(), policy.hard_ns)) == ""
            keep_running(rig, dog, beacon_ms)
        assert rig.expired_ns() is None


def test_a_late_renewal_is_skipped_rather_than_racing_the_kill_timer() -> None:
    for late_ms in range(0, 500, 10):
        rig = SimulatedRig()
        dog, hard = lead(rig, policy_for(1))
        rig.wait(late_ms)
        freeze_before_calls(rig.device, rig.wait, {0: 40})
        assert dog.pet(hard) == ""
        assert rig.complaints() == (3 if late_ms <= 250 else 2)


@pytest.mark.parametrize(("frozen_ms", "is_late"), [(1400, False), (1401, True)])
def test_a_device_that_is_armed_too_late_permits_no_activation(frozen_ms, is_late) -> None:
    rig, policy = SimulatedRig(), policy_for(2)
    dog = hw.HardwareWatchdog(rig.device, policy, rig.now)
    freeze_before_calls(rig.device, rig.wait, {0: frozen_ms})
    hard = Due(rig.now(), policy.hard_ns)
    assert (dog.pet(hard), dog.resets_by(hard)) == ("", not is_late)
    assert (dog.close(), rig.device.attribute("state")) == ("", "inactive")


@pytest.mark.parametrize(
    ("profile", "timeout_s", "beacon_ms", "is_softdog", "most_ms"),
    [
        ("watchdog", 1, 200, False, 340),
        ("watchdog", 1, 200, True, 249),
        ("watchdog", 2, 200, True, 690),
        ("relaxed", 8, 500, False, 3400),
        ("relaxed", 8, 500, True, 3400),
        ("wan", 10, 1000, True, 3900),
    ],
)
def test_renewals_that_are_always_late_cause_no_reset(
    profile, timeout_s, beacon_ms, is_softdog, most_ms
) -> None:
    policy = policy_for(timeout_s, profile)
    for late_ms in range(most_ms, 0, -most_ms // 8):
        rig = SimulatedRig(identity=hw.SOFTDOG if is_softdog else b"")
        dog, hard = lead(rig, policy)
        keep_running(rig, dog, late_ms)
        for _ in range(20):
            rig.wait(beacon_ms)
            sent_ns = rig.now().boot_ns - late_ms * MS
            hard = Due(Instant(sent_ns, sent_ns), policy.hard_ns)
            assert dog.pet(hard) == ""
        assert rig.expired_ns() is None
        rig.kill_owner()
        expect_reset_by(rig, hard)


@pytest.mark.parametrize("is_softdog", [False, True])
@pytest.mark.parametrize("timeout_s", [1, 2])
def test_a_late_renewal_never_postpones_the_reset_beyond_hard(timeout_s, is_softdog) -> None:
    policy = policy_for(timeout_s)
    for call, late_ms in product(range(5), (200, 249, 300, 340, 390, 410, 690)):
        rig = SimulatedRig(identity=hw.SOFTDOG if is_softdog else b"", is_slewed=is_softdog)
        dog, _ = lead(rig, policy)
        rig.wait(300)
        hard = Due(rig.now(), policy.hard_ns)
        keep_running(rig, dog, late_ms)
        freeze_before_calls(rig.device, rig.wait, {call: 300, call + 1: 950})
        rig.run_owner(partial(dog.pet, hard))
        expect_reset_by(rig, hard)


@pytest.mark.parametrize(("timeout_s", "soft_ms"), [(1, 900), (2, 1500), (8, 5000), (11, 11_000)])
def test_the_hard_that_check_advises_keeps_the_device_open(timeout_s, soft_ms) -> None:
    hard_ms = kept_open_ms({"soft": soft_ms, "beacon": 200}, 1000 * timeout_s)
    rig = SimulatedRig(identity=hw.SOFTDOG)
    lead(rig, policy_for(timeout_s, soft=soft_ms, hard=hard_ms))
    assert rig.complaints() == 0


def test_a_hard_with_room_for_three_timeouts_covers_repeated_freezes() -> None:
    policy = policy_for(2, hard=7500)
    for first_ms, second_ms, late_ms in product((0, 2150), (0, 2150), (0, 890)):
        expect_reset_despite({0: first_ms, 1: second_ms}, policy, late_ms, is_softdog=True)


@pytest.mark.parametrize("timeout_s", [1, 2, 3, 10])
def test_a_long_hard_covers_the_latest_renewal_write_and_close_without_a_kill(timeout_s) -> None:
    policy = policy_for(timeout_s, hard=900 + 3300 * timeout_s)
    rig = SimulatedRig(identity=hw.SOFTDOG, is_slewed=True)
    dog, hard = lead(rig, policy)
    rig.wait(policy.soft_ns // MS - 1)
    assert dog.pet(hard) == ""
    rig.device.kill_owner_at = lambda _: None
    frozen_ms = dog.feeding.longest_ns // MS - 1
    freeze_before_calls(rig.device, rig.wait, {0: frozen_ms})
    assert dog.pet(hard) == ""
    rig.wait(frozen_ms)
    rig.kill_owner()
    assert rig.expired_ns() is None
    expect_reset_by(rig, hard)


def test_a_guardian_that_misses_the_last_write_keeps_most_of_the_time_for_teardown() -> None:
    rig = SimulatedRig()
    dog, hard = lead(rig, policy_for(2))
    rig.wait(450)
    keep_running(rig, dog, 2000)
    assert rig.expired_ns() == hard.since.boot_ns + 1900 * MS


@pytest.mark.parametrize(("timeout_s", "soft_ms"), [(1, 900), (2, 1500), (4, 1500), (8, 5000)])
def test_the_advised_timeout_allows_for_the_slew_of_softdog(timeout_s, soft_ms) -> None:
    def warning(seconds: int) -> str:
        policy = policy_for(seconds, soft=soft_ms)
        dog, _ = lead(SimulatedRig(identity=hw.SOFTDOG), policy)
        return hw.closing_warning(dog.feeding, policy)

    assert warning(int(warning(timeout_s).split('"')[-2].removesuffix("s"))) == ""


def taken_by_another_program() -> tuple[SimulatedRig, hw.HardwareWatchdog, int]:
    rig = SimulatedRig()
    dog, _ = lead(rig, policy_for(1))
    return rig, dog, rig.device.open()


def test_a_device_that_stays_busy_is_reported_before_it_expires() -> None:
    rig, dog, _ = taken_by_another_program()
    rig.wait(900)
    assert "another program has opened it" in dog.pet(Due(rig.now(), 1400 * MS))


@pytest.mark.parametrize("is_exiting", [False, True])
def test_a_busy_device_is_disarmed_once_it_is_free(is_exiting) -> None:
    rig, dog, fd = taken_by_another_program()
    assert (dog.close(), dog.is_armed) == ("", True)
    rig.device.close(fd)
    if is_exiting:
        assert dog.finish_disarming(lambda _: rig.wait(20)) == ""
    else:
        keep_running(rig, dog, 50)
    assert (dog.is_armed, rig.device.attribute("state")) == (False, "inactive")


def test_disarming_gives_up_with_a_warning_before_the_reset() -> None:
    rig, dog, _ = taken_by_another_program()
    dog.close()
    assert "cannot be disarmed" in dog.finish_disarming(lambda _: rig.wait(20))
    assert rig.expired_ns() is None


def test_a_new_lease_needs_the_device_at_once_and_ends_the_attempts_to_disarm_it() -> None:
    rig, dog, fd = taken_by_another_program()
    dog.close()
    hard = Due(rig.now(), 1400 * MS)
    assert "another program" in dog.pet(hard)
    rig.device.close(fd)
    assert dog.pet(hard) == ""
    keep_running(rig, dog, 100)
    expect_reset_by(rig, hard)
