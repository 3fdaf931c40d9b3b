"""Starts and stops the server of a built-in agent: through its unit, or directly if it has none.

A copy of /proc/PID/stat below /run identifies the process that was started here, also for the next
service runner. Any other server is *foreign*: it may lack our options, or have lost data unnoticed.
"""

import asyncio
import contextlib
import os
import pwd
import shutil
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from lifecheck.probes import outcomes
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents import agent_files, running, server_unit
from watchdog.resources.agents.calls import ENVIRONMENT, AgentCall, describe_exit, systemctl
from watchdog.resources.agents.driver import Launch
from watchdog.resources.agents.systemd import ShownUnit, UnitStatus
from watchdog.system import libc, procfs

LAUNCHER: Final = """\
sh -c 'cat /proc/$$/stat >"$0" && exec "$@"' "$0" "$@" 2>&1 |
    (umask 077; exec tail -c 4096 >"$0.output") >/dev/null 2>&1 &
"""
"""Runs a command in the background. `$0` gets its identity, and `$0.output` its last words."""
CGROUPS: Final = "/sys/fs/cgroup"
POLL_S: Final = 0.01
OUTPUT_POLLS: Final = 30
IDENTITY_POLLS: Final = 1_000


class ServerProcess:
    """The main process of one server. Methods raise OSError; the caller limits their time."""

    def __init__(self, service: ServicePlan, directory: str, run: running.Run) -> None:
        self._unit, self._run = service.unit, run
        self._identity = Path(directory, f"server-{service.name}")
        self._cgroup = ""
        """The directory of the unit's cgroup, once that has been seen to exist."""

    @property
    def pid(self) -> int:
        """The process that `start` has created; 0 if it has exited."""
        line = procfs.read(str(self._identity), 4096)
        if (started := procfs.parse_stat(line)) is None:
            return 0
        now = procfs.stat(pid := int(line.split()[0]))
        is_alive = now and now.start == started.start and (now.state != "Z" or now.threads > 1)
        return pid if is_alive else 0

    async def is_unit_down(self) -> bool:
        """Return True unless there is a unit that runs, starts or stops.

        A failover waits for this. systemd removes the cgroup of a stopped unit, which saves a call.
        """
        if not self._unit or (self._cgroup and not os.access(self._cgroup, os.F_OK)):
            return True
        return (await self._status()).state in ("inactive", "failed")

    async def start(self, launch: Launch, timeout_ms: int) -> None:
        self._identity.parent.mkdir(parents=True, exist_ok=True)
        self._identity.unlink(missing_ok=True)
        if self._unit:
            await server_unit.impose(self._unit, launch.options)
            # Unlike `start`, this replaces a foreign server.
            await self._call(systemctl("restart", self._unit, timeout_ms))
            pid = (await self._status()).pid
            self._identity.write_bytes(procfs.read(f"/proc/{pid}/stat", 4096))
            return
        command = *await asyncio.to_thread(_prepare, launch), *launch.command, *launch.options
        argv = "/bin/sh", "-c", LAUNCHER, str(self._identity), *command
        await self._call(AgentCall(argv, ENVIRONMENT, timeout_ms, leaves_daemons=True))
        for _ in range(IDENTITY_POLLS):
            if procfs.read(str(self._identity), 1):
                return
            await asyncio.sleep(POLL_S)
        raise OSError(f"cannot write {self._identity}")

    async def stop(self, timeout_ms: int) -> None:
        if self._unit:
            await self._call(systemctl("stop", self._unit, timeout_ms))
        if pid := self.pid:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
            await running.wait_for_exit(pid)

    async def last_words(self) -> str:
        """Return what a server without a unit has printed about its exit."""
        text = ""
        for _ in range(0 if self._unit else OUTPUT_POLLS):  # `tail` writes only now
            if text := agent_files.text_of(f"{self._identity}.output"):
                break
            await asyncio.sleep(POLL_S)
        errors = (line for line in text.splitlines() if "[ERROR]" in line)
        return next(errors, outcomes.last_line(text))

    async def _status(self) -> UnitStatus:
        call = systemctl("show", self._unit, running.COMMAND_TIMEOUT_MS)
        shown = ShownUnit(await self._call(call))
        if shown.cgroup and os.access(CGROUPS + shown.cgroup, os.F_OK):
            self._cgroup = CGROUPS + shown.cgroup
        return shown.status

    async def _call(self, call: AgentCall) -> str:
        exited = await self._run(call)
        if exited.code or exited.error:
            raise OSError(describe_exit(exited, ()))
        return exited.output


@contextlib.asynccontextmanager
async def while_alive(pid: int) -> AsyncIterator[None]:
    """Cancel the block and raise ProcessLookupError as soon as the process `pid` has exited."""
    if not pid:
        raise ProcessLookupError("its process has exited")
    loop, descriptor = asyncio.get_running_loop(), libc.pidfd_open(pid)
    limit = asyncio.timeout(None)

    def cancel() -> None:
        loop.remove_reader(descriptor)
        limit.reschedule(0)

    try:
        async with limit:
            loop.add_reader(descriptor, cancel)
            yield
    except TimeoutError:
        if limit.expired():
            raise ProcessLookupError(f"its process {pid} has exited") from None
        raise
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)


def account_of(launch: Launch) -> pwd.struct_passwd:
    """Return the user of a server without a unit. Raises OSError if it or the program is absent."""
    if not shutil.which(launch.command[0], path=ENVIRONMENT["PATH"]):
        raise OSError(f"the program {launch.command[0]} is not installed")
    try:
        return pwd.getpwnam(launch.user)
    except KeyError:
        raise OSError(f"the user {launch.user} does not exist") from None


def _prepare(launch: Launch) -> tuple[str, ...]:
    """Create the directories, and return the command prefix that changes to the server's user."""
    user = account_of(launch)
    for directory in map(Path, launch.directories):
        with contextlib.suppress(FileExistsError):
            directory.mkdir(parents=True)
            # The server's user may own the parent, and replace the directory with a link.
            descriptor = os.open(directory, os.O_DIRECTORY | os.O_NOFOLLOW)
            try:
                os.fchmod(descriptor, 0o755)
                os.fchown(descriptor, user.pw_uid, user.pw_gid)
            finally:
                os.close(descriptor)
    if user.pw_uid == os.geteuid():
        return ()
    return "setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--init-groups", "--"
