"""Measures the coverage of the processes that tests start, for `make cover`.

coverage.py's own support for subprocesses needs an environment variable, and saves at exit. Our
daemons run with a clean environment, and most tests end them by SIGKILL. So a `.pth` file in a
separate virtual environment calls `start`, and each process saves its new arcs periodically. Its
last moments may be missed, which can only lower the result.

`python -m tests.tracing DIRECTORY` then adds the arcs in that directory to `.coverage`.
"""

import atexit
import marshal
import os
import signal
import sys
import threading
import time
from contextlib import suppress
from functools import cache
from pathlib import Path

import coverage

REPOSITORY = Path(__file__).parent.parent
ARCS = Path(sys.prefix, "arcs")
SAVE_EVERY_S = 0.5


class Tracer:
    def __init__(self):
        include = [f"{REPOSITORY}/{name}/*" for name in ("watchdog", "ipc", "lifecheck")]
        self.coverage = coverage.Coverage(None, branch=True, config_file=False, include=include)
        self.coverage.set_option("run:core", "ctrace")
        self.coverage.start()
        # The public `save` would discard what other threads execute while it writes.
        self.arcs = self.coverage._collector.data
        self.saved = {}

    def start_saving(self):
        """Start the thread with all signals blocked, so that it takes none from the process."""
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        threading.Thread(target=self.keep_saving, daemon=True).start()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def keep_saving(self):
        sys.settrace(None)
        while True:
            time.sleep(SAVE_EVERY_S)
            self.save()

    def save(self):
        """Write a new file each time, because the process may have changed its user."""
        grown = {
            name: arcs.copy()
            for name, arcs in self.arcs.copy().items()
            if len(arcs) > self.saved.get(name, 0)
        }
        if grown:
            with suppress(OSError):  # a sandbox may forbid it
                (ARCS / os.urandom(8).hex()).write_bytes(marshal.dumps(grown))
                self.saved |= {name: len(arcs) for name, arcs in grown.items()}

    def saving_before(self, function):
        def wrapper(*arguments):
            self.save()
            return function(*arguments)

        return wrapper


@cache  # a virtual environment executes its .pth files twice
def start():
    """Trace this process and its forks."""
    tracer = Tracer()
    tracer.start_saving()
    os.register_at_fork(after_in_child=tracer.start_saving)
    atexit.register(tracer.save)
    for name in ("_exit", "execv", "execve"):
        setattr(os, name, tracer.saving_before(getattr(os, name)))


def merge(directory):
    tracer = Tracer()
    for file in directory.iterdir():
        with suppress(EOFError):  # the process was killed during the write
            for name, arcs in marshal.loads(file.read_bytes()).items():  # noqa: S302 our own files
                tracer.arcs.setdefault(name, set()).update(arcs)
    tracer.coverage.stop()
    total = coverage.CoverageData()
    total.read()
    total.update(tracer.coverage.get_data())


if __name__ == "__main__":
    merge(Path(sys.argv[1]))
