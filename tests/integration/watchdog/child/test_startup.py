"""What a child of the guardian does first."""

import os
import select
import signal
import subprocess
import sys
from typing import Final

import pytest

from watchdog.child.startup import read, refuse
from watchdog.system import libc

PARENT: Final = """
import os, subprocess, sys
child = subprocess.Popen(
    [sys.executable, "-c", '''
import sys, time
from watchdog.child.startup import die_with_the_guardian
die_with_the_guardian("child")
print("bound", flush=True)
time.sleep(60)
'''],
    stdout=subprocess.PIPE,
)
child.stdout.readline()
print(child.pid, flush=True)
sys.stdin.read()
"""
PATIENCE_MS: Final = 10_000
PR_GET_DUMPABLE: Final = 3


def test_a_child_dies_with_its_guardian() -> None:
    """No other process would kill it."""
    with subprocess.Popen(
        [sys.executable, "-c", PARENT], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as parent:
        assert parent.stdout is not None
        pidfd = libc.pidfd_open(int(parent.stdout.readline()))
        parent.send_signal(signal.SIGKILL)
        end = select.poll()
        end.register(pidfd, select.POLLIN)
        assert end.poll(PATIENCE_MS)
        os.close(pidfd)


def test_other_processes_of_the_user_cannot_inspect_an_undumpable_one() -> None:
    """The process with the key and the one with the HTTP port have the same user."""
    code = (
        "import ctypes, os; from watchdog.child.startup import make_undumpable; make_undumpable(); "
        "os.close(os.open('/proc/self/fd/0', os.O_RDONLY)); "
        f"print(ctypes.CDLL(None).prctl({PR_GET_DUMPABLE}, 0, 0, 0, 0))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=20,
        check=True,
    )
    assert done.stdout == b"0\n"


def test_an_inherited_file_is_read_from_its_beginning() -> None:
    """Another process may have moved the shared offset."""
    memory = libc.memfd_create("plan")
    os.write(memory, b"{}")
    assert read(memory, 100) == b"{}"
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(memory)


def test_a_refusal_names_the_process() -> None:
    """All processes write to the guardian's stderr."""
    with pytest.raises(SystemExit, match="lifecheck: no plan"):
        refuse("lifecheck", "no plan")
