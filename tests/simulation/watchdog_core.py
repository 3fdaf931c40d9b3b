"""A model of a watchdog device under Linux's watchdog core (drivers/watchdog/watchdog_dev.c).

`tests/kernels/watchdog_contract.py` holds it and the real drivers to the same behaviour.
"""

import errno
import os
import sys
from collections.abc import Callable
from typing import Final

from watchdog.guardian import machine_reset as hw
from watchdog.timing.instant import SECOND

FD: Final = 3


def _error(code: int) -> OSError:
    return OSError(code, os.strerror(code))


class OwnerKilledError(Exception):
    """Unwinds the code of a simulated process that was killed in the middle of a call."""


class SimulatedWatchdog:
    """A `machine_reset.Device` whose timer follows `clock_ns`."""

    path = "the simulated watchdog"

    def __init__(
        self, clock_ns: Callable[[], int], identity: bytes = b"i6300ESB timer", least_s: int = 1
    ) -> None:
        self._clock_ns = clock_ns
        self._identity = identity
        self._timeouts_s = range(least_s, 2047)
        self._timeout_s = 30
        self._may_stop = False
        self.is_open = False
        self.expires_ns: int | None = None
        """None while it is disarmed."""
        self._expired_ns: int | None = None
        self.kill_ns = 0
        """The owner's kill timer. Whoever lets time pass within a keepalive must enforce it."""
        self.complaints = 0
        """How often the kernel has logged "watchdog did not stop!"."""

    @property
    def expired_ns(self) -> int | None:
        """When it first expired. No later call undoes that."""
        is_over = self.expires_ns is not None and self.expires_ns <= self._clock_ns()
        return self.expires_ns if is_over and self._expired_ns is None else self._expired_ns

    def open(self) -> int:
        if self.is_open:
            raise _error(errno.EBUSY)
        self.is_open = True
        if self.expires_ns is None:
            self._ping()
        return FD

    def write(self, fd: int, data: bytes) -> None:
        self._require_open(fd)
        self._may_stop = hw.MAGIC in data
        self._ping()

    def ioctl(self, fd: int, request: int, argument: bytes) -> bytes:
        self._require_open(fd)
        if request == hw.GETSUPPORT:
            options = (hw.CAN_SET_TIMEOUT | hw.CAN_MAGIC_CLOSE).to_bytes(4, sys.byteorder)
            return options + bytes(4) + self._identity.ljust(32, b"\0")
        if request == hw.SETTIMEOUT:
            wanted_s = int.from_bytes(argument, sys.byteorder)
            if wanted_s not in self._timeouts_s:
                raise _error(errno.EINVAL)
            self._timeout_s = wanted_s
            self._ping()
        elif request != hw.GETTIMEOUT:
            raise _error(errno.ENOTTY)
        return self._timeout_s.to_bytes(4, sys.byteorder)

    def close(self, fd: int) -> None:
        self._require_open(fd)
        self._release()

    def _release(self) -> None:
        if self._may_stop:
            self._expired_ns, self.expires_ns = self.expired_ns, None
        else:
            self.complaints += 1
            self._ping()
        self.is_open = self._may_stop = False

    def attribute(self, name: str) -> str:
        state = "inactive" if self.expires_ns is None else "active"
        return {"nowayout": "0", "state": state}[name]

    def kill_owner_at(self, boot_ns: int) -> None:
        self.kill_ns = boot_ns

    def owner_died(self) -> None:
        self.kill_ns = 0
        if self.is_open:
            self._release()

    def _require_open(self, fd: int) -> None:
        if fd != FD or not self.is_open:
            raise _error(errno.EBADF)

    def _ping(self) -> None:
        self._expired_ns = self.expired_ns
        self.expires_ns = self._clock_ns() + self._timeout_s * SECOND
