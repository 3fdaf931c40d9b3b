"""Runs the commands of health checks that have a `user`, when the health-check process asks.

That process is unprivileged, and decides only when a command runs. Its request is a key, which is
looked up in this process's own copy of the configuration: nothing in it reaches a command line or
an environment. A command runs once at a time, at a limited rate and for a limited time. The
guardian process sees none of the requests. `lifecheck.probes.command` has the other side.
"""

import asyncio
import contextlib
import ctypes
import os
import socket
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from lifecheck.probes import outcomes
from lifecheck.probes.command import KEY_SIZE_MAX, NOT_RUN, REPLY, runner_socket
from lifecheck.probes.limits import HangingError, ThreadRunner
from watchdog.plan.model import Plan, ProbePlan
from watchdog.scripts import programs
from watchdog.system.child_process import ChildProcess, popen

GAP_MS: Final = 500
"""The minimum time between two starts of the same command. Half of the check's interval is used
instead if that is shorter."""
RUN_S: Final = 60.0
"""How long a command may run beyond its configured timeout before this process kills it. The margin
lets an operator raise the timeout with `quorumdog check set`."""
CLEANUP_S: Final = 1.0
"""The time between SIGTERM and SIGKILL for a cancelled command. It lets a script remove its lock
file, which would otherwise make all later runs fail."""
REQUEST_S: Final = 1.0
ACCEPT_GAP_S: Final = 0.001
TERMINATOR: Final = (
    'while read -r line; do groups=$line; done; [ -z "$groups" ] || '
    f"{{ kill -s TERM -- $groups; sleep {CLEANUP_S:.0f}; kill -s KILL -- $groups; }}"
)


class OrphanTerminator:
    """A shell that stops the running commands if this process, which times them, is killed.

    Each line of its input lists their process groups. It acts on the last line at end of file.
    """

    def __init__(self) -> None:
        self._groups: set[int] = set()
        self._shell: ChildProcess | None = None
        self._input = -1

    @contextlib.contextmanager
    def watching(self, group: int) -> Iterator[None]:
        self._update(self._groups | {group})
        try:
            yield
        finally:
            self._update(self._groups - {group})

    def _update(self, groups: set[int]) -> None:
        self._groups = groups
        try:
            self._shell = self._shell or ChildProcess(self._start, 0)
            os.write(self._input, b"".join(b" -%d" % group for group in groups) + b"\n")
        except OSError:
            if self._shell:  # its list is outdated, so kill it; the next update starts another
                self._shell.release()
            if self._input >= 0:
                os.close(self._input)
            self._shell, self._input = None, -1

    def _start(self, _: int) -> int:
        theirs, self._input = os.pipe()
        os.set_blocking(self._input, False)
        with os.fdopen(theirs, "rb") as stdin:
            argv = ("/bin/sh", "-c", TERMINATOR)
            return popen(argv, subprocess.DEVNULL, stdin=stdin, env=programs.ENVIRONMENT)


class CheckCommand:
    """The command of one probe. Its file is verified before each run."""

    def __init__(self, probe: ProbePlan, orphans: OrphanTerminator | None = None) -> None:
        self.probe = probe
        self._orphans = orphans
        self._thread = ThreadRunner[programs.Program](f"checking {probe.options['argv'][0]}")
        self._child: ChildProcess | None = None

    async def run(self) -> tuple[int, bytes]:
        """Return exit code and output, or NOT_RUN and the reason. Cancelling kills the command."""
        options = self.probe.options
        if self._child:
            await self._child.wait()  # a killed one may be stuck in the kernel
        try:
            prepare = partial(programs.prepare, tuple(options["argv"]), options["user"])
            program = await self._thread.call(prepare)
            child = self._child = programs.start(
                program, outcomes.ENVIRONMENTS.get(options["style"])
            )
        except (OSError, HangingError) as error:
            return NOT_RUN, f"cannot run as {options['user']}: {error}".encode(errors="replace")
        with self._orphans.watching(child.pid) if self._orphans else contextlib.nullcontext():
            try:
                code = await child.wait()
            except asyncio.CancelledError:
                await child.terminate(CLEANUP_S)
                raise
            finally:
                output = programs.finish(child)
        return code, output


class CheckServer:
    """Accepts the health-check process's requests on a Unix socket, and runs the commands.

    It serves only the probes whose `sandbox` option equals `is_sandboxed`.
    """

    def __init__(self, tasks: asyncio.TaskGroup, *, is_sandboxed: bool) -> None:
        self._tasks = tasks
        self._is_sandboxed = is_sandboxed
        self._orphans = OrphanTerminator()
        self._commands: dict[bytes, CheckCommand] = {}
        self._runs: dict[bytes, asyncio.Task[None]] = {}
        """The task of each command that is running or has just run. Further requests for that
        command are refused until the entry is removed, which limits the rate."""
        self._acceptor: asyncio.Task[None] | None = None

    def apply_plan(self, plan: Plan) -> None:
        """Accept requests for the check commands in `plan`, and for no others.

        Raises OSError if the socket cannot be created.
        """
        known, self._commands = self._commands, {}
        for probe in plan.node.lifecheck.delegated_probes:
            if probe.options["sandbox"] == self._is_sandboxed:
                key = probe.options["key"].encode()
                self._commands[key] = known.get(key) or CheckCommand(probe, self._orphans)
                self._commands[key].probe = probe
        if self._commands and not self._acceptor:
            listener = _listen(Path(runner_socket(plan.node, is_sandboxed=self._is_sandboxed)))
            self._acceptor = self._tasks.create_task(self._accept(listener))

    def close(self) -> None:
        """Stop accepting requests, and kill the running commands.

        The socket file is not removed, because the next script runner may already have replaced it.
        """
        for task in filter(None, (self._acceptor, *self._runs.values())):
            task.cancel()

    async def _accept(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        with listener:
            while True:
                with contextlib.suppress(OSError), contextlib.ExitStack() as unless_granted:
                    client = unless_granted.enter_context((await loop.sock_accept(listener))[0])
                    async with asyncio.timeout(REQUEST_S):
                        key = await loop.sock_recv(client, KEY_SIZE_MAX)
                    if key in self._commands and key not in self._runs:
                        unless_granted.pop_all()
                        run = self._serve(key, self._commands[key], client)
                        self._runs[key] = self._tasks.create_task(run)
                await asyncio.sleep(ACCEPT_GAP_S)  # a flood must not delay the notify scripts

    async def _serve(self, key: bytes, command: CheckCommand, client: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        next_start_s = loop.time() + min(GAP_MS, command.probe.every_ms / 2) / 1000
        with client:
            run = self._tasks.create_task(command.run())
            over = asyncio.Event()
            run.add_done_callback(lambda _: over.set())
            loop.add_reader(client, over.set)  # the client hangs up when its timeout expires
            try:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(over.wait(), command.probe.timeout_ms / 1000 + RUN_S)
            finally:
                loop.remove_reader(client)
                run.cancel()  # only once: a second time would cut the cleanup short
            is_finished = run.done() and not run.cancelled()
            code, output = run.result() if is_finished else (NOT_RUN, b"timed out and was killed")
            with contextlib.suppress(OSError):
                client.send(REPLY.pack(code) + output)
        await asyncio.sleep(next_start_s - loop.time())
        del self._runs[key]


def _listen(path: Path) -> socket.socket:
    """Create a socket that only root and the owner of its directory can use. Raises OSError.

    That user can replace any entry of the directory, so a chown or chmod by root could be diverted
    to another file. Instead, this thread creates the socket as that user.
    """
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    os.fchmod(listener.fileno(), 0o600)
    setfsuid = ctypes.CDLL(None).setfsuid
    setfsuid(path.parent.stat().st_uid)
    try:
        path.unlink(missing_ok=True)
        listener.bind(str(path))
    finally:
        setfsuid(os.geteuid())
    listener.listen()
    return listener
