"""Delays each fsync and fdatasync of chosen programs, as a slow disk does.

A seccomp filter passes these system calls to a thread of this process, which lets the kernel
execute them after the delay (seccomp_unotify(2)). The filter is inherited, so it also covers child
processes with another user or environment. Needs root.
"""

import ctypes
import fcntl
import os
import platform
import select
import struct
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Final

SYSTEM_CALLS: Final = {"x86_64": (317, 74, 75), "aarch64": (277, 82, 83)}
"""The numbers of seccomp, fsync and fdatasync."""
SET_MODE_FILTER: Final = 1
NEW_LISTENER: Final = 1 << 3
LOAD_NUMBER, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, NOTIFY = 0x7FFF_0000, 0x7FC0_0000
RECEIVE, SEND = 0xC050_2100, 0xC018_2101
NOTIFICATION_SIZE: Final = 80
CONTINUE: Final = 1
POLL_S: Final = 0.1


class SlowDisk:
    """The programs that are started through `run` wait `delay_ms` in each sync."""

    def __init__(self, starter: ThreadPoolExecutor) -> None:
        self.delay_ms = 0
        self.delayed = 0
        """The number of syncs that were delayed."""
        self.is_closed = False
        self._starter = starter
        self._listener = starter.submit(_install_filter).result()

    def run(self, start: Callable[..., object], *args: object) -> None:
        """Call `start` in the only thread of this process that has the filter."""
        self._starter.submit(start, *args).result()

    def serve(self) -> None:
        """Resume each sync when its delay has passed, until `is_closed` is set."""
        waiting: list[tuple[float, int]] = []
        poller = select.poll()
        poller.register(self._listener, select.POLLIN)
        while not self.is_closed:
            wait_s = min([POLL_S, *(due_s - time.monotonic() for due_s, _ in waiting)])
            if poller.poll(max(0.0, wait_s) * 1000):
                notification = bytearray(NOTIFICATION_SIZE)
                with suppress(FileNotFoundError):  # the caller has been killed
                    fcntl.ioctl(self._listener, RECEIVE, notification)
                    (call,) = struct.unpack_from("Q", notification)
                    waiting.append((time.monotonic() + self.delay_ms / 1000, call))
                    self.delayed += self.delay_ms > 0
            for entry in [entry for entry in waiting if entry[0] <= time.monotonic()]:
                waiting.remove(entry)
                with suppress(FileNotFoundError):
                    fcntl.ioctl(self._listener, SEND, struct.pack("QqiI", entry[1], 0, 0, CONTINUE))
        os.close(self._listener)


@contextmanager
def slow_disk() -> Iterator[SlowDisk]:
    """Provide a disk without a delay. Stop its programs inside the block: later syncs fail."""
    with ThreadPoolExecutor(1) as starter:
        disk = SlowDisk(starter)
        server = threading.Thread(target=disk.serve, daemon=True)
        server.start()
        try:
            yield disk
        finally:
            disk.is_closed = True
            server.join()


def _install_filter() -> int:
    """Install the filter in the calling thread, and return the descriptor for its notifications."""
    seccomp, fsync, fdatasync = SYSTEM_CALLS[platform.machine()]
    steps = (
        (LOAD_NUMBER, 0, 0, 0),
        (JUMP_IF_EQUAL, 2, 0, fsync),
        (JUMP_IF_EQUAL, 1, 0, fdatasync),
        (RETURN, 0, 0, ALLOW),
        (RETURN, 0, 0, NOTIFY),
    )
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    libc = ctypes.CDLL(None, use_errno=True)
    listener: int = libc.syscall(seccomp, SET_MODE_FILTER, NEW_LISTENER, program)
    if listener < 0:
        raise OSError(ctypes.get_errno(), "cannot install a seccomp filter that delays syncs")
    return listener
