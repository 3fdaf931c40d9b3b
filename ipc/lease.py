"""Tells a program whether its node leads, even if the daemon is frozen.

The daemon pushes the end of its lease as a time on CLOCK_BOOTTIME, so a push that is read late is
not valid for longer. Each query reads the pending pushes; there is no thread. A program that is
paused after a query can still act too late, so pass the epoch as a fencing token.
"""

import time
from contextlib import suppress
from pathlib import Path

from ipc.client import RefusedError, Subscription, UnreachableError, subscribe
from ipc.words import BAD


class Lease:
    """The lease of the daemon at `path`. It connects when needed, and is not thread-safe."""

    def __init__(self, path: Path, *, key: str | None = None, timeout_s: float = 1.0) -> None:
        self._path = path
        self._key = key
        self._timeout_s = timeout_s
        self._subscription: Subscription | None = None
        self._epoch: int | None = None
        self._until_ns = 0

    def __bool__(self) -> bool:
        return self.epoch() is not None

    def epoch(self) -> int | None:
        """Return the epoch in which this node leads; None if it does not, or that is unknown.

        Raises RefusedError if the key is wrong, or the daemon is too old.
        """
        for _ in range(2):  # the daemon disconnects a client that has not read for long
            with suppress(UnreachableError):
                self._read()
                now_ns = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
                if self._epoch is None or now_ns < self._until_ns:
                    return self._epoch
            if self._subscription is None:
                break
            self.close()
        return None

    def close(self) -> None:
        if self._subscription is not None:
            self._subscription.close()
        self._subscription = self._epoch = None

    def _read(self) -> None:
        wait_s = 0.0
        if self._subscription is None:
            wait_s = self._timeout_s
            self._subscription = subscribe(
                self._path, "lease", native=True, lease=True, key=self._key, timeout_s=wait_s
            )
        while push := self._subscription.wait(wait_s):
            wait_s = 0.0
            match push.body:
                case {"event": "armed", "epoch": int(epoch), "until_boottime_ns": int(until_ns)}:
                    self._epoch, self._until_ns = epoch, until_ns
                case {"event": "armed"}:
                    self.close()
                    raise RefusedError(BAD, "the daemon reports no lease; upgrade it to 0.5.0")
                case {"event": "disarmed"}:
                    self._epoch = None
