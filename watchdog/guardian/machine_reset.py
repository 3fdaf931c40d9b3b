"""Resets this machine as a last resort, by a hardware watchdog or by self-fencing.

The hardware watchdog is a timer that resets the machine unless it is fed (`pet`) in time. Opening
the device arms it, so the first `pet` opens it. Closing it after writing the magic `V` disarms it.
A device without magic close is disarmed by any close, and one with `nowayout` by none.
`rules/teardown.py` decides when to feed it (docs/internals/election.md, I5). See the kernel's
Documentation/watchdog/watchdog-api.

Self-fencing resets the machine, if so configured, when it cannot release the VIPs in time. Nothing
is cleaned up or synced first, because whatever is still running is the danger. See the kernel's
Documentation/admin-guide/sysrq (`b`: reboot without sync or unmount). The trigger file works for
root regardless of kernel.sysrq.
"""

import contextlib
import errno
import fcntl
import os
import stat
import struct
from collections.abc import Callable
from typing import Final

GETSUPPORT: Final = 0x80285700
SETTIMEOUT: Final = 0xC0045706
GETTIMEOUT: Final = 0x80045707
CAN_SET_TIMEOUT: Final = 0x0080
CAN_MAGIC_CLOSE: Final = 0x0100
MAGIC: Final = b"V"
SOFTDOG: Final = b"Software Watchdog"
CLASSES: Final = "/sys/class/watchdog"
_INFO: Final = struct.Struct("=II32s")
_SECONDS: Final = struct.Struct("=i")
_LEGACY: Final = (10, 130)
"""Device numbers of /dev/watchdog, an alias of /dev/watchdog0."""


control: Callable[[int, int, bytes], bytes] = fcntl.ioctl
"""The ioctl function. Tests replace it, because they have no device."""


class HardwareWatchdog:
    """A watchdog device. Every method returns an error message, or "" on success."""

    def __init__(
        self, path: str, timeout_s: int, classes: str = CLASSES, softdog_s: int | None = None
    ) -> None:
        """`softdog_s` replaces `timeout_s` if the driver turns out to be `softdog`."""
        self._softdog_s = softdog_s or timeout_s
        self._path = path
        self._timeout_s = timeout_s
        self._classes = classes
        self._fd = -1

    @property
    def is_armed(self) -> bool:
        return self._fd >= 0

    def pet(self) -> str:
        """Restart the watchdog's timeout. The first call arms the device."""
        problem = "" if self.is_armed else self._arm()
        if problem:
            return problem
        try:
            os.write(self._fd, b"\0")
        except OSError as error:
            return (
                f"{self._path} refuses the keepalive: {error.strerror}; it will reset this machine"
            )
        return ""

    def close(self) -> str:
        if not self.is_armed:
            return ""
        fd, self._fd = self._fd, -1
        problem = _disarm(fd)
        if problem:
            return f"{self._path} cannot be disarmed: {problem}; it will reset this machine"
        if _attribute(self._path, "nowayout", self._classes) == "1":
            return f"{self._path} has nowayout: it stays armed, and will reset this machine"
        return ""

    def _arm(self) -> str:
        """Open the device and set its timeout. Disarm it again if the timeout cannot be set."""
        try:
            fd = os.open(self._path, os.O_WRONLY | os.O_CLOEXEC | os.O_NOCTTY)
        except OSError as error:
            return f"{self._path} cannot be opened: {_why_not_opened(error)}"
        problem = _set_up(fd, self._timeout_s, self._softdog_s)
        if problem:
            left = _disarm(fd)
            return f"{self._path} {problem}" + (
                f"; and it cannot be disarmed: {left}" if left else ""
            )
        self._fd = fd
        return ""


def watchdog_problem(path: str, timeout_s: int, classes: str = CLASSES) -> str:
    """Test the watchdog device, and return why it cannot be used, or "".

    The device is opened briefly, but only if sysfs reports that it can be disarmed. Otherwise only
    the first pet shows whether it works.
    """
    problem = _file_problem(path) or _sysfs_problem(path, timeout_s, classes)
    if problem:
        return f"{path} {problem}"
    if _attribute(path, "nowayout", classes) != "0":
        return ""
    device = HardwareWatchdog(path, timeout_s, classes)
    problem = device.pet()
    left = device.close()
    return problem or left


def has_own_clock(path: str, classes: str = CLASSES) -> bool:
    """Return True if the watchdog is known not to be `softdog`, which a time daemon can slow."""
    return _attribute(path, "identity", classes) not in ("", SOFTDOG.decode())


def _file_problem(path: str) -> str:
    try:
        mode = os.stat(path).st_mode
    except OSError as error:
        return (
            f"is not there ({error.strerror}); load the driver of the machine's watchdog "
            f"(`wdctl` shows what there is; softdog is the kernel's own, in software)"
        )
    if not stat.S_ISCHR(mode):
        return "is not a device"
    if not os.access(path, os.W_OK):
        return "may not be written to by this user; run the guardian as root"
    return ""


def _sysfs_problem(path: str, timeout_s: int, classes: str) -> str:
    if _attribute(path, "nowayout", classes) == "1":
        return (
            "has nowayout: once armed it cannot be disarmed, so every clean de-escalation would "
            "reset this machine; load its driver with nowayout=0"
        )
    least, most = (_attribute(path, name, classes) for name in ("min_timeout", "max_timeout"))
    if least.isdecimal() and int(least) > timeout_s:
        return _wrong_timeout(timeout_s, int(least))
    if most.isdecimal() and 0 < int(most) < timeout_s:
        return _wrong_timeout(timeout_s, int(most))
    return ""


def _attribute(path: str, name: str, classes: str) -> str:
    """Return a sysfs attribute of the device, or "" if it is missing."""
    try:
        directory = _sysfs_directory(path, classes)
        return _read(f"{directory}/{name}") if directory else ""
    except (OSError, UnicodeDecodeError):
        return ""


def _sysfs_directory(path: str, classes: str) -> str | None:
    device = os.stat(path).st_rdev
    numbers = os.major(device), os.minor(device)
    if numbers == _LEGACY:
        return f"{classes}/watchdog0"
    wanted = f"{numbers[0]}:{numbers[1]}"
    for name in os.listdir(classes):
        if _read(f"{classes}/{name}/dev") == wanted:
            return f"{classes}/{name}"
    return None


def _read(path: str) -> str:
    with open(path, encoding="ascii") as file:
        return file.read().strip()


def _set_up(fd: int, timeout_s: int, softdog_s: int) -> str:
    """Set and verify the timeout of an open device. Return an error message, or ""."""
    try:
        options, _, identity = _INFO.unpack(control(fd, GETSUPPORT, bytes(_INFO.size)))
        timeout_s = softdog_s if identity.startswith(SOFTDOG) else timeout_s
        if not options & CAN_MAGIC_CLOSE:
            return (
                "has no magic close: were the guardian killed, the device would be disarmed with "
                "it and reset nothing; use another device"
            )
        if options & CAN_SET_TIMEOUT:
            with contextlib.suppress(OSError):  # a mismatch is reported below
                control(fd, SETTIMEOUT, _SECONDS.pack(timeout_s))
        (found_s,) = _SECONDS.unpack(control(fd, GETTIMEOUT, bytes(_SECONDS.size)))
    except OSError as error:
        return f"does not answer as a watchdog does: {error.strerror}"
    return "" if found_s == timeout_s else _wrong_timeout(timeout_s, found_s)


def _wrong_timeout(wanted_s: int, found_s: int) -> str:
    return (
        f"cannot do a timeout of {wanted_s} s, it has {found_s} s; write cluster.watchdog_timeout "
        f'= "{found_s}s" on all nodes (`hard` follows), or use another device'
    )


def _disarm(fd: int) -> str:
    """Disarm the watchdog by writing `V`, and always close `fd`. Return an error message or ""."""
    try:
        os.write(fd, MAGIC)
    except OSError as error:
        return error.strerror or str(error)
    finally:
        os.close(fd)
    return ""


def _why_not_opened(error: OSError) -> str:
    if error.errno == errno.EBUSY:
        return (
            "another program has opened it, and only one may; check RuntimeWatchdogSec= in "
            "/etc/systemd/system.conf, watchdogd and sbd"
        )
    return error.strerror or str(error)


# --- self-fencing

TRIGGER: Final = "/proc/sysrq-trigger"
RESET: Final = b"b"

trigger_path: str = TRIGGER
"""The path of the sysrq trigger file. Tests replace it, so that they do not reset the machine."""


def self_fence(how: str, trigger: str = "") -> str:
    """Reset this machine. Return an error message, or "".

    If `how` is "watchdog", nothing is done here, because the hardware watchdog will expire.
    """
    assert how in {"watchdog", "sysrq"}, how
    if how == "watchdog":
        return ""
    path = trigger or trigger_path
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.write(descriptor, RESET)
        finally:
            os.close(descriptor)
    except OSError as error:
        return f"{path}: {error.strerror}"
    return ""


def self_fence_problem(how: str, trigger: str = "") -> str:
    """Return why the machine cannot be reset by method `how`, or "". Has no side effects."""
    path = trigger or trigger_path
    if how != "sysrq" or os.access(path, os.W_OK):
        return ""
    if not os.path.exists(path):
        return f"{path} is not there: this kernel was built without sysrq (CONFIG_MAGIC_SYSRQ)"
    return (
        f"{path} may not be written to; run the guardian as root, not in a container, and under "
        f"systemd with the drop-in for self-fence (ProtectKernelTunables=no)"
    )
