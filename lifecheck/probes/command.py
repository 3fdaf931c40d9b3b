"""Probe `command`: runs a program and interprets its exit code and output.

The program runs without a shell, with a fixed environment and bounded output. Its process group is
killed when the run finishes or is cancelled. Spawning a program on a dead mount would block the
event loop, so a thread first tests that the executable can be read.

This process cannot change its user. A command with a `user` is therefore delegated to the
privileged script runner process (`watchdog.scripts.checks`), and only interpreted here.
"""

import asyncio
import contextlib
import errno
import os
import socket
import stat
import struct
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, get_args

from lifecheck.probes import POSTPONED, ProbeOutcome, outcomes
from lifecheck.probes.limits import (
    TOO_SLOW,
    BoundedPattern,
    HangingError,
    ThreadRunner,
    TooSlowError,
)
from watchdog.plan.model import NodePlan
from watchdog.system import executables
from watchdog.system.child_process import ChildProcess, posix_spawn
from watchdog.system.executables import PATH

OUTPUT_MAX: Final = 64 * 1024
ENVIRONMENT: Final = {"PATH": PATH, "LC_ALL": "C.UTF-8"}
STYLES: Final = get_args(outcomes.Style)
KEY_SIZE_MAX: Final = 256
REPLY: Final = struct.Struct("=i")
"""The script runner's reply begins with the exit code, and continues with the output."""
NOT_RUN: Final = 1000
"""The script runner sends this in place of an exit code if the command could not be started or
timed out. The rest of the reply is then the reason."""
REFUSALS_MAX: Final = 100
"""The number of consecutive failures to reach the script runner that do not count against the
check. Attempts are 0.1 s apart, so the script runner has 10 s to start or reload."""


class CommandProbe:
    """Runs a command as a probe. Only argv[0] is displayed, because arguments may hold secrets."""

    def __init__(
        self, argv: tuple[str, ...], style: outcomes.Style, output: BoundedPattern | None
    ) -> None:
        self._argv, self._style, self._output = argv, style, output
        self._name = outcomes.clean(argv[0], 80)
        self._doing = ""
        self._offload: ThreadRunner[str] = ThreadRunner(f"checking {self._name}")
        self._child: ChildProcess | None = None

    @property
    def doing(self) -> str:
        """What the current run is waiting for, with the command's last line of output."""
        last = "" if self._child is None else outcomes.last_line(self._child.output())
        return outcomes.clean(f"{self._doing}; its last output: {last}" if last else self._doing)

    async def run(self) -> ProbeOutcome:
        if self._child is not None and (hanging := self._child.hanging()):
            self._doing = f"waiting for {self._name} to end: {hanging}"
            await self._child.wait()
        self._child, self._doing = None, f"running {self._name}"
        try:
            path = await self._offload.call(lambda: find(self._argv[0]))
            environment = {**ENVIRONMENT, **outcomes.ENVIRONMENTS.get(self._style, {})}
            self._child = child = spawn(path, self._argv, environment)
        except HangingError as error:
            return ProbeOutcome(False, str(error))
        except (OSError, ValueError) as error:
            reason = getattr(error, "strerror", None) or str(error)
            cause = await self._diagnose() if isinstance(error, OSError) and error.errno else ""
            text = f"{self._name} {cause}cannot be started: {reason}"
            return ProbeOutcome(False, outcomes.clean(text))
        try:
            code = await child.wait()
        finally:
            output = child.release()
        return _evaluate(self._style, self._output, code, outcomes.decoded(output))

    async def _diagnose(self) -> str:
        """Diagnose why the executable cannot start, since the errno alone is often misleading."""
        cause = ""
        with contextlib.suppress(HangingError):
            cause = await self._offload.call(lambda: _diagnose(self._argv[0]))
        return f"{cause}; it " if cause else ""

    def close(self) -> None:
        if self._child is not None:
            self._child.forget()


class DelegatedProbe:
    """A probe whose command is run by the script runner, because it has a configured `user`.

    `execute` requests one run. It returns the exit code and the output, or raises OSError.
    """

    def __init__(
        self, options: Mapping[str, Any], execute: Callable[[], Awaitable[tuple[int, bytes]]]
    ) -> None:
        self.doing = outcomes.clean(f"running {options['argv'][0]} as {options['user']}")
        self._style, self._execute = options["style"], execute
        self._output = None if options["output"] is None else BoundedPattern(options["output"])
        self._refusals = 0

    async def run(self) -> ProbeOutcome:
        try:
            code, output = await self._execute()
        except OSError as error:
            self._refusals += 1
            text = f"quorumdog's script runner is not available: {error.strerror}; see the log"
            return POSTPONED if self._refusals <= REFUSALS_MAX else ProbeOutcome(False, text)
        except asyncio.CancelledError:
            self._refusals = 0
            raise
        self._refusals = 0
        if code == NOT_RUN:
            return ProbeOutcome(False, outcomes.clean(outcomes.decoded(output)))
        return _evaluate(self._style, self._output, code, outcomes.decoded(output))

    def close(self) -> None:
        """Do nothing; this probe holds no resources between runs."""


def runner_socket(node: NodePlan, *, is_sandboxed: bool) -> str:
    return f"{node.run_dir}/{'' if is_sandboxed else 'host-'}checks.{node.port}"


async def request_run(path: str, key: str) -> tuple[int, bytes]:
    """Ask the script runner to run the command `key`, and return its exit code and output.

    `path` is the script runner's socket. Each run has its own connection, and closing it kills the
    command. Raises OSError if the script runner is not running or declines the request.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK) as runner:
        runner.connect(path)
        runner.send(key.encode())
        reply = await asyncio.get_running_loop().sock_recv(runner, REPLY.size + OUTPUT_MAX)
    if len(reply) < REPLY.size:
        raise OSError(errno.ECONNRESET, "it closed the connection")
    return REPLY.unpack_from(reply)[0], reply[REPLY.size :]


def _evaluate(
    style: outcomes.Style, pattern: BoundedPattern | None, code: int, output: str
) -> ProbeOutcome:
    outcome = outcomes.interpret_exit(style, code, output)
    if not outcome.ok or pattern is None:
        return outcome
    try:
        found = pattern.search(output) is not None
    except TooSlowError:
        return ProbeOutcome(False, TOO_SLOW)
    wanted = outcomes.clean(pattern.text, 60)
    text = outcome.detail if found else f"no {wanted!r} in its output: {outcome.detail}"
    return ProbeOutcome(found, outcomes.clean(text))


def spawn(path: str, argv: tuple[str, ...], environment: Mapping[str, str]) -> ChildProcess:
    return ChildProcess(lambda output: posix_spawn(path, argv, environment, output), OUTPUT_MAX)


def find(name: str) -> str:
    """Return the path of the executable `name`. Raises OSError with the reason if not found."""
    directories = [""] if "/" in name else [f"{directory}/" for directory in PATH.split(":")]
    problem = "no such file" if "/" in name else f"not found in {PATH}"
    for directory in directories:
        path = directory + name
        try:
            mode = os.stat(path).st_mode
        except (FileNotFoundError, NotADirectoryError):
            continue
        if not stat.S_ISREG(mode):
            problem = "not a file"
        elif not os.access(path, os.X_OK):
            problem = _noexec(path) or f"not executable{_for_whom(mode)}"
        else:
            _touch(path)
            return path
    raise OSError(problem)


def _diagnose(path: str) -> str:
    flaw = executables.flaw(path, through_shell=False)
    return flaw.what if flaw else ""


def _for_whom(mode: int) -> str:
    return f" for the user with id {os.geteuid()}" if mode & 0o111 else ""


def _noexec(path: str) -> str:
    """Return an explanation if `path` is on a noexec mount, which access(2) does not reveal."""
    is_noexec = os.statvfs(path).f_flag & os.ST_NOEXEC
    return "on a file system that is mounted noexec" if is_noexec else ""


def _touch(path: str) -> None:
    """Read one byte of an executable, so a dead mount hangs this thread and not the event loop."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    except PermissionError:  # a file may be executable but not readable
        return
    try:
        os.read(fd, 1)
    finally:
        os.close(fd)


def make(options: Mapping[str, Any]) -> CommandProbe:
    argv, style, output = options["argv"], options["style"], options.get("output")
    if not argv or not argv[0] or any("\0" in word for word in argv):
        raise ValueError("command: needs a program, and no argument may contain a NUL")
    if style not in STYLES:
        raise ValueError(f"command: style is one of {', '.join(STYLES)}")
    return CommandProbe(tuple(argv), style, None if output is None else BoundedPattern(output))
