"""The hardware watchdog. A terminal stands in for the device, and a function for its driver.

No test opens a real one.

Self-fence, with a file of the test. No test opens the kernel's own trigger.
"""

import fcntl
import os
from pathlib import Path

import pytest

from tests.integration.watchdog_device import device
from tests.kernels.watchdog_contract import policy_for
from watchdog.child.packets import REASON_SIZE
from watchdog.guardian import machine_reset as hw
from watchdog.guardian.machine_reset import (
    HardwareWatchdog,
    self_fence,
    self_fence_problem,
    watchdog_problem,
)
from watchdog.guardian.rules.policy import Due
from watchdog.timing.instant import Instant

NOW = Instant(1 << 60, 1 << 60)
"""Far in the future, because the kill timer is real."""
POLICY = policy_for(2, hard=4400)
"""The timeout fits twice, so it is not shortened."""
HARD = Due(NOW, POLICY.hard_ns)


def watchdog_at(path: str, classes: str = hw.CLASSES) -> HardwareWatchdog:
    return HardwareWatchdog(hw.DeviceFile(path, classes), POLICY, lambda: NOW)


def start_problem(path: str, classes: str) -> str:
    dog = watchdog_at(path, classes)
    return watchdog_problem(path, POLICY, classes) or dog.self_test(has_leftovers=False)


def test_nothing_is_opened_before_the_first_pet() -> None:
    """Opening arms the device, and a node without the lease must not be reset."""
    with device() as made:
        dog = watchdog_at(made.path)
        assert not dog.is_armed
        assert dog.close() == ""
        assert not made.is_open()
        assert made.written() == b""


def test_the_first_pet_arms_the_device_with_the_configured_timeout() -> None:
    """The driver's default of a minute would outlast the lease."""
    with device() as made:
        dog = watchdog_at(made.path)
        assert dog.pet(HARD) == ""
        assert dog.is_armed
        assert made.timeout_s == 2
        assert dog.pet(HARD) == ""
        assert made.written() == b"\0\0"
        dog.close()


def test_the_device_is_disarmed_by_magic_close_and_can_be_armed_again() -> None:
    with device() as made:
        dog = watchdog_at(made.path)
        dog.pet(HARD)
        assert dog.close() == ""
        assert not dog.is_armed
        assert not made.is_open()
        assert made.written() == b"\0V"
        assert dog.pet(HARD) == ""
        assert dog.close() == ""
        assert made.written() == b"\0V"


@pytest.mark.parametrize(("identity", "timeout_s"), [(b"Software Watchdog", 4), (b"IPMI", 5)])
def test_only_softdog_gets_a_shorter_timeout_against_clock_slew(identity, timeout_s) -> None:
    with device() as made:
        made.identity = identity
        policy = policy_for(10)
        dog = HardwareWatchdog(hw.DeviceFile(made.path), policy, lambda: NOW)
        assert (dog.pet(Due(NOW, policy.hard_ns)), made.timeout_s) == ("", timeout_s)
        dog.close()


def test_the_device_has_the_highest_descriptor_so_that_a_kill_closes_it_first() -> None:
    with device() as made:
        dog = watchdog_at(made.path)
        dog.pet(HARD)
        with device():
            assert dog._fd == max(int(link.name) for link in Path("/proc/self/fd").iterdir())
        dog.close()


def test_no_child_inherits_the_device() -> None:
    """If a hook held it open, closing it would not disarm it."""
    with device() as made:
        dog = watchdog_at(made.path)
        dog.pet(HARD)
        flags = fcntl.fcntl(dog._fd, fcntl.F_GETFD)
        assert flags & fcntl.FD_CLOEXEC
        assert fcntl.fcntl(dog._fd, fcntl.F_GETFL) & os.O_ACCMODE == os.O_WRONLY
        dog.close()


@pytest.mark.parametrize(
    ("least_s", "most_s", "options", "sentence"),
    [
        (5, 60, 0x8180, 'it has 5 s; write cluster.watchdog_timeout = "5s" on all nodes'),
        (1, 1, 0x8180, 'it has 1 s; write cluster.watchdog_timeout = "1s" on all nodes'),
        (1, 60, 0x8100, "cannot do a timeout of 2 s, it has 60 s"),
        (1, 60, 0x8080, "has no magic close: were the guardian killed"),
    ],
)
def test_an_unsuitable_device_is_refused_and_disarmed(
    least_s: int, most_s: int, options: int, sentence: str
) -> None:
    """A reset after `hard` would be too late, and one without need would be harmful."""
    with device(least_s, most_s, options) as made:
        dog = watchdog_at(made.path)
        fault = dog.pet(HARD)
        assert fault.startswith(f"{made.path} ")
        assert sentence in fault
        assert not dog.is_armed
        assert not made.is_open()
        assert made.written() == b"V"


def test_a_device_with_a_fixed_timeout_is_used_if_it_fits() -> None:
    """Not every driver can change it."""
    with device(most_s=2, options=0x8100) as made:
        dog = watchdog_at(made.path)
        assert dog.pet(HARD) == ""
        dog.close()


def test_a_device_that_is_no_watchdog_is_refused() -> None:
    """This uses the real ioctl on a terminal."""
    with device() as made:
        hw.control = fcntl.ioctl
        assert "does not answer as a watchdog does: Inappropriate ioctl" in watchdog_at(
            made.path
        ).pet(HARD)


def test_a_missing_device_is_an_error_and_is_retried(tmp_path: Path) -> None:
    """Its driver may be loaded later. A pet never raises."""
    dog = watchdog_at(str(tmp_path / "watchdog"))
    assert "cannot be opened: No such file" in dog.pet(HARD)
    assert "cannot be opened: No such file" in dog.pet(HARD)
    assert not dog.is_armed


def test_the_error_for_a_device_in_use_names_programs_that_may_use_it() -> None:
    """systemd uses it if RuntimeWatchdogSec is set."""
    why = hw._why_not_opened(OSError(16, "Device or resource busy"))
    assert "RuntimeWatchdogSec=" in why


def test_the_error_of_a_failed_pet_warns_of_the_reset() -> None:
    """The device is armed, so it will reset the machine."""
    with device() as made:
        dog = watchdog_at(made.path)
        dog.pet(HARD)
        os.close(dog._fd)
        assert "refuses the keepalive: Bad file descriptor; it will reset" in dog.pet(HARD)
        assert dog.is_armed
        dog._fd = os.open("/dev/full", os.O_WRONLY)
        assert "cannot be disarmed: No space left" in dog.close()
        assert dog.is_armed


@pytest.mark.parametrize(
    ("least", "most", "advice"),
    [
        ("1", "4", ""),
        ("5", "8", ""),
        ("1", "3", '"3s" on all nodes with timing = "watchdog"'),
        ("5", "7", '"7s" on all nodes with timing = "watchdog"'),
        ("9", "60", '"9s" on all nodes (`hard` follows)'),
    ],
)
def test_a_device_needs_to_support_half_or_all_of_the_timeout(
    least, most, advice, tmp_path
) -> None:
    with device() as made:
        sysfs = made.class_folder(tmp_path, min_timeout=least, max_timeout=most)
        problem = watchdog_problem(made.path, policy_for(8, "relaxed"), sysfs)
        assert advice in problem if advice else not problem


def test_a_device_that_stays_armed_after_its_close_is_reported(tmp_path: Path) -> None:
    """Its driver may have been loaded again with nowayout."""
    with device() as made:
        dog = watchdog_at(made.path, made.class_folder(tmp_path, nowayout="1"))
        dog.pet(HARD)
        assert "has nowayout: it stays armed" in dog.close()


@pytest.mark.parametrize(
    ("attributes", "sentence"),
    [
        ({"nowayout": "1"}, "once armed it cannot be disarmed"),
        ({"nowayout": "0", "min_timeout": "3", "max_timeout": "9"}, "it has 3 s"),
        ({"nowayout": "0", "min_timeout": "0", "max_timeout": "1"}, "it has 1 s"),
    ],
)
def test_an_unsuitable_device_is_refused_without_opening_it(
    attributes: dict[str, str], sentence: str, tmp_path: Path
) -> None:
    """At the start, not only at the first failover."""
    with device() as made:
        fault = start_problem(made.path, made.class_folder(tmp_path, **attributes))
        assert sentence in fault
        assert made.written() == b""


@pytest.mark.parametrize(
    ("attributes", "sentence"),
    [
        ({"state": "active"}, "watchdogd and sbd"),
        ({"nowayout": "1"}, "nowayout=0"),
        ({"state": "inactive"}, ""),
        ({}, ""),
    ],
)
def test_a_standby_inspects_the_device_without_arming_it(attributes, sentence, tmp_path) -> None:
    with device() as made:
        problem = hw.standby_problem(made.path, POLICY, made.class_folder(tmp_path, **attributes))
        assert sentence in problem[:REASON_SIZE] if sentence else not problem
        assert (made.written(), made.is_open()) == (b"", False)


def test_a_start_tries_a_device_that_can_be_disarmed_again(tmp_path: Path) -> None:
    """Only opening it shows whether another program has it."""
    with device() as made:
        sysfs = made.class_folder(tmp_path, nowayout="0", min_timeout="1", max_timeout="0")
        assert start_problem(made.path, sysfs) == ""
        assert made.written() == b"\0V"
        assert not made.is_open()
        made.options = 0x8080
        assert "has no magic close" in start_problem(made.path, sysfs)
        assert made.written() == b"V"


def test_a_start_does_not_open_a_device_that_may_stay_armed(
    tmp_path: Path,
) -> None:
    """With nowayout the test itself would reset the machine."""
    with device() as made:
        assert start_problem(made.path, str(tmp_path)) == ""
        assert start_problem(made.path, str(tmp_path / "none")) == ""
        assert made.written() == b""


def test_a_start_refuses_a_path_that_is_no_device(tmp_path: Path) -> None:
    """A wrong path, or a file of another kind."""
    assert "is not there (No such file" in watchdog_problem(str(tmp_path / "watchdgo"), POLICY)
    (tmp_path / "file").touch()
    assert "is not a device" in watchdog_problem(str(tmp_path / "file"), POLICY)


def test_sysrq_asks_for_the_reset_and_for_nothing_else(tmp_path: Path) -> None:
    """Only `b`: with `s` or `u` before it, the kernel would wait for a disk."""
    trigger = tmp_path / "sysrq-trigger"
    trigger.touch()
    assert self_fence("sysrq", str(trigger)) == ""
    assert trigger.read_bytes() == b"b"


def test_a_failed_reset_returns_an_error(tmp_path: Path) -> None:
    """It must not raise, because teardown is still being retried."""
    fault = self_fence("sysrq", str(tmp_path / "none"))
    assert fault == f"{tmp_path}/none: No such file or directory"


def test_for_a_reset_by_the_watchdog_nothing_is_written(tmp_path: Path) -> None:
    """The device is armed, so nothing has to be written."""
    trigger = tmp_path / "sysrq-trigger"
    trigger.touch()
    assert self_fence("watchdog", str(trigger)) == ""
    assert trigger.read_bytes() == b""


def test_an_unknown_method_is_an_assertion_error() -> None:
    """The value `off` is handled by the caller."""
    with pytest.raises(AssertionError):
        self_fence("off")


def test_a_read_only_trigger_is_reported_with_a_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a container, or with ProtectKernelTunables in the unit."""
    monkeypatch.setattr("os.access", lambda *_: False)
    assert "ProtectKernelTunables=no" in self_fence_problem("sysrq", str(tmp_path))


def test_a_start_checks_whether_the_reset_is_possible(tmp_path: Path) -> None:
    """Without writing. A kernel without sysrq has no such file; in a container it is read-only."""
    trigger = tmp_path / "sysrq-trigger"
    assert "built without sysrq" in self_fence_problem("sysrq", str(trigger))
    trigger.touch()
    assert self_fence_problem("sysrq", str(trigger)) == ""
    assert trigger.read_bytes() == b""
    assert self_fence_problem("watchdog", str(tmp_path / "none")) == ""
    assert self_fence_problem("off", str(tmp_path / "none")) == ""
