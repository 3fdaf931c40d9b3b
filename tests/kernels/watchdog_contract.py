"""What the guardian assumes of a watchdog device, and what it achieves with one.

The unit tests run these cases against the simulated device, and `make kernels` against `softdog`
and `i6300esb`. Each begins with a closed and disarmed device. They do not need pytest, which an
emulated CPU imports slowly.
"""

import errno
import sys
from collections.abc import Callable
from itertools import count
from typing import Final, Protocol

from watchdog.config.timing import timing_for
from watchdog.guardian import machine_reset as hw
from watchdog.guardian.rules.policy import Due, Policy, renewal_ns, watchdog_slew_ns
from watchdog.timing.instant import MS, SECOND, Instant

TOLERANCE_MS: Final = 100
BEACON_MS: Final = 200


class Rig(Protocol):
    """A device whose expiry is recorded, and resets nothing."""

    device: hw.Device

    def now(self) -> Instant: ...

    def wait(self, ms: int) -> None: ...

    def kill_owner(self) -> None:
        """SIGKILL the process that has the device open, if there is one."""

    def run_owner(self, work: Callable[[], None]) -> bool:
        """Run `work` in a process that then exits. Return whether it was killed before."""

    def expired_ns(self) -> int | None:
        """When the device first expired, by CLOCK_BOOTTIME."""

    def complaints(self) -> int:
        """How often the kernel has logged "watchdog did not stop!"."""


def policy_for(timeout_s: int, profile: str = "watchdog", **overrides_ms: int) -> Policy:
    """The guardian's settings for `watchdog_timeout`."""
    timing = timing_for(
        profile,
        hook=False,
        has_watchdog=True,
        watchdog_ms=1000 * timeout_s,
        overrides_ms=overrides_ms,
    )
    return Policy(
        soft_ns=timing.soft_ns, hard_ns=timing.hard_ns, drop_ns=timing.drop_ns,
        slack_ns=timing.slack_ns, deesc_ns=0, escalation_timeout_ns=timing.escalation_timeout_ns,
        has_vips=True, has_escalation=False, has_de_escalation=False,
        watchdog_ns=timeout_s * SECOND, renewal_ns=renewal_ns(timing),
        watchdog_slew_ns=watchdog_slew_ns(timeout_s * SECOND, timing),
    )  # fmt: skip


def _set_timeout(rig: Rig, fd: int, seconds: int) -> None:
    rig.device.ioctl(fd, hw.SETTIMEOUT, seconds.to_bytes(4, sys.byteorder))


def _half_expired(rig: Rig) -> int:
    """Open the device with a timeout of 1 s, and let half of that pass."""
    fd = rig.device.open()
    _set_timeout(rig, fd, 1)
    rig.wait(500)
    return fd


def _errno_of(call: Callable[[], object]) -> int | None:
    try:
        call()
    except OSError as error:
        return error.errno
    return None


def _expect_expiry_in(rig: Rig, ms: int) -> None:
    began_ns = rig.now().boot_ns
    rig.wait(ms + 2 * TOLERANCE_MS)
    expired_ns = rig.expired_ns()
    assert expired_ns is not None, "it has not expired"
    took_ms = (expired_ns - began_ns) // MS
    assert abs(took_ms - ms) <= TOLERANCE_MS, f"it expired after {took_ms} ms, not {ms} ms"


def _expect_disarmed(rig: Rig) -> None:
    assert rig.device.attribute("state") == "inactive"
    rig.wait(1000 + 2 * TOLERANCE_MS)
    assert rig.expired_ns() is None, "it has expired"


# --- the kernel


def a_write_feeds_the_device(rig: Rig) -> None:
    rig.device.write(_half_expired(rig), b"\0")
    _expect_expiry_in(rig, 1000)


def setting_the_timeout_feeds_the_device(rig: Rig) -> None:
    _set_timeout(rig, _half_expired(rig), 2)
    _expect_expiry_in(rig, 2000)


def a_refused_timeout_or_second_open_changes_nothing(rig: Rig) -> None:
    fd = _half_expired(rig)
    assert _errno_of(lambda: _set_timeout(rig, fd, 100_000)) == errno.EINVAL
    assert _errno_of(rig.device.open) == errno.EBUSY
    _expect_expiry_in(rig, 500)


def the_death_of_its_owner_feeds_the_device(rig: Rig) -> None:
    _half_expired(rig)
    rig.kill_owner()
    _expect_expiry_in(rig, 1000)
    assert rig.complaints() == 1


def a_closed_device_stays_armed_and_opening_does_not_feed_it(rig: Rig) -> None:
    rig.device.close(_half_expired(rig))
    rig.wait(500)
    assert rig.device.attribute("state") == "active"
    found = rig.device.ioctl(rig.device.open(), hw.GETTIMEOUT, bytes(4))
    assert int.from_bytes(found, sys.byteorder) == 1
    _expect_expiry_in(rig, 500)


def a_magic_close_disarms_the_device_until_it_is_opened(rig: Rig) -> None:
    fd = _half_expired(rig)
    rig.device.write(fd, hw.MAGIC)
    rig.device.close(fd)
    _expect_disarmed(rig)
    assert rig.complaints() == 0
    rig.device.open()
    _expect_expiry_in(rig, 1000)


def a_keepalive_revokes_the_magic_character(rig: Rig) -> None:
    fd = _half_expired(rig)
    rig.device.write(fd, hw.MAGIC)
    rig.device.write(fd, b"\0")
    rig.device.close(fd)
    _expect_expiry_in(rig, 1000)


# --- the guardian


def keep_running(rig: Rig, dog: hw.HardwareWatchdog, ms: int) -> None:
    """Let time pass for a guardian that runs, and gets no renewal."""
    end = Due(rig.now(), ms * MS)
    while not end.is_past(rig.now()):
        left_ns = min(due.left_ns(rig.now()) for due in (end, *dog.dues))
        rig.wait(max(1, left_ns // MS))
        assert dog.poll() == ""


def lead(rig: Rig, policy: Policy, renewals: int = 2) -> tuple[hw.HardwareWatchdog, Due]:
    """Return a coordinator's watchdog just after a renewal, and the deadline of its lease."""
    dog = hw.HardwareWatchdog(rig.device, policy, rig.now)
    for _ in range(renewals):
        keep_running(rig, dog, BEACON_MS)
        hard = Due(rig.now(), policy.hard_ns)
        assert dog.pet(hard) == ""
    return dog, hard


def expect_reset_by(rig: Rig, hard: Due) -> None:
    rig.wait(max(0, hard.left_ns(rig.now()) // MS))
    expired_ns = rig.expired_ns()
    assert expired_ns is not None, "no reset by the deadline"
    assert 0 < expired_ns - hard.since.boot_ns <= hard.after_ns, "the reset is outside the lease"


def freeze_before_calls(
    device: hw.Device, wait: Callable[[int], None], freezes_ms: dict[int, int]
) -> None:
    """Delay the file operations that have these numbers, counted from now."""
    numbers = count()

    def delayed(call):
        def run(*arguments):
            wait(freezes_ms.get(next(numbers), 0))
            return call(*arguments)

        return run

    for name in ("open", "write", "ioctl", "close"):
        setattr(device, name, delayed(getattr(device, name)))


def _expect_kill_and_reset(rig: Rig, policy: Policy, freezes_ms: dict[int, int]) -> None:
    start = rig.now()
    hard = Due(Instant(*(ns + BEACON_MS * MS for ns in start)), policy.hard_ns)

    def guardian() -> None:
        dog = hw.HardwareWatchdog(rig.device, policy, rig.now)
        assert dog.pet(Due(rig.now(), policy.hard_ns)) == ""
        rig.wait(max(0, Due(hard.since, 0).left_ns(rig.now()) // MS))
        freeze_before_calls(rig.device, rig.wait, freezes_ms)
        dog.pet(hard)

    assert rig.run_owner(guardian), "the guardian was not killed"
    expect_reset_by(rig, hard)


def two_freezes_within_a_keepalive_do_not_postpone_the_reset(rig: Rig) -> None:
    _expect_kill_and_reset(rig, policy_for(2), {0: 650, 1: 900})


def a_freeze_before_a_regular_close_does_not_postpone_the_reset(rig: Rig) -> None:
    _expect_kill_and_reset(rig, policy_for(1), {3: 850})


def a_renewed_lease_causes_no_reset_and_no_kernel_message(rig: Rig) -> None:
    dog, _ = lead(rig, policy_for(2), renewals=12)
    assert dog.close() == ""
    _expect_disarmed(rig)
    assert rig.complaints() == 0


def a_guardian_that_freezes_and_is_killed_is_reset_by_hard(rig: Rig) -> None:
    _, hard = lead(rig, policy_for(2))
    rig.wait(850)
    rig.kill_owner()
    expect_reset_by(rig, hard)


def a_timeout_that_cannot_be_halved_also_resets_by_hard(rig: Rig) -> None:
    _, hard = lead(rig, policy_for(1))
    rig.wait(850)
    rig.kill_owner()
    expect_reset_by(rig, hard)


def a_guardian_that_is_killed_late_in_teardown_is_reset_by_hard(rig: Rig) -> None:
    dog, hard = lead(rig, policy_for(2))
    keep_running(rig, dog, 1850)
    rig.kill_owner()
    expect_reset_by(rig, hard)


def teardown_may_take_the_configured_timeout(rig: Rig) -> None:
    dog, _ = lead(rig, policy_for(2))
    keep_running(rig, dog, 1900)
    assert dog.close() == ""
    _expect_disarmed(rig)


def guardians_that_restart_beside_leftovers_do_not_postpone_the_reset(rig: Rig) -> None:
    _, hard = lead(rig, policy_for(2))
    for _ in range(3):
        rig.wait(700)
        rig.kill_owner()
        dog = hw.HardwareWatchdog(rig.device, policy_for(2), rig.now)
        assert dog.self_test(has_leftovers=True) == ""
    expect_reset_by(rig, hard)


def a_restarted_guardian_that_has_cleaned_up_disarms_the_device(rig: Rig) -> None:
    lead(rig, policy_for(2))
    rig.kill_owner()
    dog = hw.HardwareWatchdog(rig.device, policy_for(2), rig.now)
    assert dog.self_test(has_leftovers=True) == ""
    assert dog.run_deferred_test() == ""
    _expect_disarmed(rig)


CASES: Final = (
    a_write_feeds_the_device,
    setting_the_timeout_feeds_the_device,
    a_refused_timeout_or_second_open_changes_nothing,
    the_death_of_its_owner_feeds_the_device,
    a_closed_device_stays_armed_and_opening_does_not_feed_it,
    a_magic_close_disarms_the_device_until_it_is_opened,
    a_keepalive_revokes_the_magic_character,
    a_renewed_lease_causes_no_reset_and_no_kernel_message,
    a_guardian_that_freezes_and_is_killed_is_reset_by_hard,
    a_timeout_that_cannot_be_halved_also_resets_by_hard,
    a_guardian_that_is_killed_late_in_teardown_is_reset_by_hard,
    two_freezes_within_a_keepalive_do_not_postpone_the_reset,
    a_freeze_before_a_regular_close_does_not_postpone_the_reset,
    teardown_may_take_the_configured_timeout,
    guardians_that_restart_beside_leftovers_do_not_postpone_the_reset,
    a_restarted_guardian_that_has_cleaned_up_disarms_the_device,
)
