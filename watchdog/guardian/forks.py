"""Detaches a forked child of the guardian that does not exec: sentinel or history process."""

import contextlib
import gc
import os
import signal
import sys

from watchdog.guardian.programs import processes


def separate(name: str, kept: set[int]) -> None:
    """Reset signals, start a new session, and close all descriptors except `kept`."""
    signal.set_wakeup_fd(-1)
    for number in processes.OUR_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    _close_all_but(kept)
    os.setsid()
    gc.disable()
    with contextlib.suppress(OSError), open("/proc/self/comm", "w") as file:
        file.write(name)


def _close_all_but(kept: set[int]) -> None:
    with contextlib.suppress(OSError):
        nothing = os.open(os.devnull, os.O_RDWR)
        for standard in (0, 1):
            os.dup2(nothing, standard)
    for name in os.listdir("/proc/self/fd"):
        if int(name) > sys.stderr.fileno() and int(name) not in kept:
            with contextlib.suppress(OSError):  # the descriptor that listdir itself used
                os.close(int(name))
