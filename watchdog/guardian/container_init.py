"""A minimal init process for a container that has none.

Process 1 ignores a SIGKILL that comes from its own namespace, including that of `kill_timer`.
"""

import os
import signal
from typing import Final, NoReturn

_AWAITED: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD)


def continue_as_child() -> None:
    """Fork, and return only in the child. Call this before taking a lock or starting a thread."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it were ignored, the exit code would be lost
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)
    if child := os.fork():
        _wait_for(child)
    os.setsid()  # or Ctrl-C would arrive twice, which forces the stop
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _wait_for(child: int) -> NoReturn:
    """Forward signals and reap orphans until `child` exits, then exit with its code."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == child:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)
        if not pid and (number := signal.sigwait(_AWAITED)) != signal.SIGCHLD:
            os.kill(child, number)
