"""Imitates the process tree of a PostgreSQL server: `python FILE DIRECTORY CHILDREN`.

It creates a shared memory segment. Each child attaches to it, starts its own session and spawns a
program. Once all are running, their PIDs are printed.
"""

import ctypes
import os
import signal
import subprocess
import sys

PRIVATE, CREATE = 0, 0o1600
REMOVE = 0


def attach(libc: ctypes.CDLL) -> int:
    """Create and attach the shared memory segment, which the children inherit."""
    number = libc.shmget(PRIVATE, 64, CREATE)
    assert number >= 0
    libc.shmat.restype = ctypes.c_void_p
    assert libc.shmat(number, None, 0) not in (None, ctypes.c_void_p(-1).value)
    return number


def main() -> None:
    """Run until killed. SIGTERM shuts down cleanly."""
    folder, children = sys.argv[1], int(sys.argv[2])
    os.chdir(folder)
    libc = ctypes.CDLL(None)
    number = attach(libc)
    pids = [os.getpid()]
    family = []
    for _ in range(children):
        readable, writable = os.pipe()
        child = os.fork()
        if child == 0:
            os.setsid()
            program = subprocess.Popen(["/bin/sleep", "300"], stdout=subprocess.DEVNULL)
            os.write(writable, str(program.pid).encode())
            signal.pause()
            os._exit(0)
        family.append(child)
        pids += [child, int(os.read(readable, 20))]
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})  # it may come before the wait
    print(*pids, flush=True)
    signal.sigwait({signal.SIGTERM})
    for pid in pids[1:]:
        os.kill(pid, signal.SIGKILL)
    for child in family:
        os.waitpid(child, 0)
    libc.shmctl(number, REMOVE, None)


if __name__ == "__main__":
    main()
