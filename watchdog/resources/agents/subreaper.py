"""Runs an agent below a subreaper, which remains the ancestor of every process that it creates.

A process can leave its cgroup, session and environment, but not its ancestors: the kernel gives an
orphan to the nearest subreaper (prctl(2)). So the subreaper's descendants are exactly what the
agent has left running. It exits with the last of them, and outlives the process that called it.

    caller ─ proxy ─ subreaper ─ agent ─ daemons

The proxy stands in for the agent towards the caller. It exits with the agent's status, and if it is
killed, so is the agent's process group.
"""

import contextlib
import os
import resource
import signal
import sys
from pathlib import Path
from typing import Final, NoReturn

from watchdog.system import libc

WAIT: Final = "import posix  # quorumdog: reaps a service\ntry: posix.wait()\nexcept OSError: pass"
"""The subreaper's program once the agent has exited. It frees the copy of the caller's memory."""
PROXY_DIED: Final = signal.SIGUSR1
LOST: Final = 255
"""The proxy's exit code if the subreaper was killed, so that the agent's status is unknown."""


def fork_agent(cgroup: str) -> None:
    """Fork twice, and return only in the grandchild, which is to execute the agent.

    Call this in a new child process, which becomes the proxy. If the agent leaves processes behind,
    the subreaper moves itself into the cgroup directory `cgroup`.
    """
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    proxy, (reader, writer) = os.getpid(), os.pipe()
    if subreaper := os.fork():
        _run_proxy(subreaper, reader)
    signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGCHLD, PROXY_DIED))
    libc.become_subreaper()
    libc.set_parent_death_signal(PROXY_DIED)
    os.setsid()
    if os.getppid() != proxy:
        os._exit(LOST)
    if agent := os.fork():
        _run_subreaper(agent, writer, cgroup)
    os.setsid()
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def _run_proxy(subreaper: int, reader: int) -> NoReturn:
    code = LOST
    try:
        _close_all_but(reader)
        code, stays = map(int, os.read(reader, 64).split())
        if not stays:
            os.waitpid(subreaper, 0)
        if code < 0:
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            with contextlib.suppress(OSError):  # SIGKILL has no handler
                signal.signal(-code, signal.SIG_DFL)
            os.kill(os.getpid(), -code)
    finally:
        os._exit(code)


def _run_subreaper(agent: int, writer: int, cgroup: str) -> NoReturn:
    try:
        _close_all_but(writer)
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGPIPE):
            signal.signal(number, signal.SIG_IGN)
        code = _wait_for(agent)
        # The kernel now reaps the children, and wait(2) blocks until none is left.
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        stays = _has_children()
        if stays:
            with contextlib.suppress(OSError):  # the processes then count as not contained
                Path(cgroup, "cgroup.procs").write_bytes(b"0")
        with contextlib.suppress(OSError):
            os.write(writer, b"%d %d" % (code, stays))
        if stays:
            with contextlib.suppress(OSError):
                os.execve(sys.executable, (sys.executable, "-I", "-S", "-c", WAIT), {})
            os.wait()
    finally:
        os._exit(0)


def _wait_for(agent: int) -> int:
    """Reap children until `agent` exits; return its exit code, or the negated signal number."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == agent:
            return os.waitstatus_to_exitcode(status)
        if not pid and signal.sigwait((signal.SIGCHLD, PROXY_DIED)) == PROXY_DIED:
            os.kill(agent, signal.SIGKILL)  # it may not have its own process group yet
            with contextlib.suppress(ProcessLookupError):
                os.killpg(agent, signal.SIGKILL)


def _has_children() -> bool:
    try:
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
    except ChildProcessError:
        return False
    return True


def _close_all_but(descriptor: int) -> None:
    os.closerange(0, descriptor)
    os.closerange(descriptor + 1, os.sysconf("SC_OPEN_MAX"))
