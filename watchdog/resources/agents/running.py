"""Runs an agent command with a timeout and a limit on the captured output.

A call is complete when the command's own process exits. Any daemons that it started keep running. A
`cat` process drains their output, because writing to a closed pipe would kill them. On a timeout or
a cancellation, the command's process group is killed. Killed processes are not waited for, since
they may hang in the kernel.

An agent can run below a *subreaper*, which remains the ancestor of every process that it creates.

A process can leave its cgroup, session and environment, but not its ancestors: the kernel gives an
orphan to the nearest subreaper (prctl(2)). So the subreaper's descendants are exactly what the
agent has left running. It exits with the last of them, and outlives the process that called it.

    caller ─ proxy ─ subreaper ─ agent ─ daemons

The proxy stands in for the agent towards the caller. It exits with the agent's status, and if it is
killed, so is the agent's process group.
"""

import asyncio
import contextlib
import os
import resource
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final, NoReturn

from watchdog.resources.agents.calls import ENVIRONMENT, AgentCall, CallExit
from watchdog.system import activity, libc, slow_start
from watchdog.system.child_process import UNKNOWN_EXIT, ChildProcess, popen
from watchdog.timing.duration import format_ms

# --- the subreaper

WAIT: Final = "import posix  # quorumdog: reaps a service\ntry: posix.wait()\nexcept OSError: pass"
"""The small Python program that the subreaper executes to wait for the agent's daemons. The exec
frees the memory that the subreaper has inherited from this process."""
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
    end = os.sysconf("SC_OPEN_MAX")
    # Stop at the highest open descriptor: some builds of Python close each number in turn.
    with contextlib.suppress(OSError):
        end = max(map(int, os.listdir("/proc/self/fd"))) + 1  # noqa: PTH208
    os.closerange(descriptor + 1, end)


# --- running a command

Run = Callable[[AgentCall], Awaitable[CallExit]]
HEAD_MAX: Final = 256 << 10
"""Bytes kept from the start of an agent's output; enough for the longest OCF meta-data."""
COMMAND_TIMEOUT_MS: Final = 30_000
TAIL_MAX: Final = 16 << 10
SIGNALS: Final = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM)


async def run(call: AgentCall, cgroup: str = "", readers: str = "", reapers: str = "") -> CallExit:
    """Run an agent command with its timeout, in the cgroup directory `cgroup` if one is given.

    If the command leaves daemons running, a `cat` in the cgroup `readers` drains their output. With
    `reapers`, the command runs below a subreaper, which stays in that cgroup while they exist.
    """
    loop = asyncio.get_running_loop()
    began = loop.time()
    is_plain = not (cgroup or reapers or call.leaves_daemons) and _has_default_settings()
    start = partial(_start, call, None if is_plain else partial(_prepare_child, cgroup, reapers))
    try:
        child = ChildProcess(start, HEAD_MAX, TAIL_MAX, spares_group=True)
    except OSError as error:
        return CallExit(UNKNOWN_EXIT, "", 0, f"cannot run {call.argv[0]}: {error.strerror}")
    except subprocess.SubprocessError:
        return CallExit(UNKNOWN_EXIT, "", 0, f"cannot run {call.argv[0]} in the cgroup {cgroup}")
    try:
        code, failure = await _exit_code(child, call), ""
    except TimeoutError:
        code, failure = child.exit_code, f"timed out after {format_ms(call.timeout_ms)}"
    finally:
        child.release(partial(_discard_output, readers) if call.leaves_daemons else None)
    return CallExit(code, child.output(), round((loop.time() - began) * 1000), failure)


async def _exit_code(child: ChildProcess, call: AgentCall) -> int:
    limit_s, sample = call.timeout_ms / 1000, partial(activity.sample_tree, child.pid)
    for wait_s in slow_start.waits_s(limit_s, sample) if call.may_be_slow else (limit_s,):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                return await child.wait()
    raise TimeoutError


async def output_of(*argv: str) -> str:
    """Run a command and return its output. Raises OSError if it fails."""
    exited = await run(AgentCall(argv, ENVIRONMENT, COMMAND_TIMEOUT_MS))
    if exited.code:
        raise OSError(f"{argv[0]} {argv[1]}: {exited.error or exited.output.strip()}")
    return exited.output.strip()


async def wait_for_exit(pid: int) -> None:
    try:
        descriptor = libc.pidfd_open(pid)
    except OSError:
        return
    loop, exited = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(descriptor, exited.set)
    try:
        await exited.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)


def _has_default_settings() -> bool:
    """Return True if a child would inherit no priority, and no ignored or blocked signal."""
    return (
        os.sched_getscheduler(0) == os.SCHED_OTHER
        and os.getpriority(os.PRIO_PROCESS, 0) == 0
        and signal.SIG_IGN not in map(signal.getsignal, SIGNALS)
        and not signal.pthread_sigmask(signal.SIG_BLOCK, ())
    )


def _start(call: AgentCall, prepare: Callable[[], None] | None, output: int) -> int:
    """Start the command. Without `prepare`, vfork is used, which is several times faster."""
    with os.fdopen(libc.memfd_create("stdin"), "rb") as stdin:
        os.pwrite(stdin.fileno(), call.stdin, 0)
        pid = popen(
            call.argv,
            output,
            env=call.env,
            stdin=stdin if call.stdin else subprocess.DEVNULL,
            cwd="/",
            umask=0o022,
            # A shell in between would drop variables whose names it does not accept.
            preexec_fn=prepare,  # safe with threads: it takes no lock
        )
    if prepare is None:
        with contextlib.suppress(OSError):
            Path(f"/proc/{pid}/oom_score_adj").write_bytes(b"0")
    return pid


def _discard_output(cgroup: str, pipe: int) -> None:
    """Start a `cat` that discards the output of an agent's daemons, and outlives this process."""
    os.set_blocking(pipe, True)
    with contextlib.suppress(OSError, subprocess.SubprocessError):
        subprocess.run(
            ["/usr/bin/setsid", "--fork", "cat"],
            env=ENVIRONMENT,
            stdin=pipe,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            preexec_fn=lambda: _reset_child(cgroup),
            check=False,
        )


def _prepare_child(cgroup: str, reapers: str) -> None:
    if not reapers:
        _reset_child(cgroup)
        return
    # The subreaper must be registered before the agent can run under the lease. Without a lease to
    # enter, that is put off until a daemon is left, because changing cgroups takes milliseconds.
    _reset_child(reapers if cgroup else "")
    fork_agent(reapers)
    if cgroup:
        Path(cgroup, "cgroup.procs").write_bytes(b"0")


def _reset_child(cgroup: str) -> None:
    """Reset the priority, OOM score and signals of a forked child, and move it into `cgroup`."""
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
        os.setpriority(os.PRIO_PROCESS, 0, 0)
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_bytes(b"0")
    if cgroup:
        Path(cgroup, "cgroup.procs").write_bytes(b"0")
    for number in SIGNALS:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
