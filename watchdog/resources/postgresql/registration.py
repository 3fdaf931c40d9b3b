"""Registers the server with the guardian process, which kills a primary when the lease expires.

A primary must be registered before the VIPs may be added. So every poll that finds a primary also
registers it, and the poll fails if the guardian does not reply.
"""

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from watchdog.child.guardian_client import GuardianClient
from watchdog.child.packets import PromotionWanted, ServerFound, VipsWanted
from watchdog.resources.postgresql.exit_marker import ExitMarker
from watchdog.system import procfs

PROC: Final = Path("/proc")
CGROUP: Final = "0::"


class PostmasterRegistration:
    """Reports changes of the postmaster's pid and role to the privileged guardian process."""

    def __init__(
        self, guard: GuardianClient, marker: ExitMarker, *, may_be_promoting: bool = False
    ) -> None:
        """Set `may_be_promoting` if this manager may have run `pg_promote()` before a restart."""
        self._marker = marker
        self._may_be_promoting = may_be_promoting
        self._lock = asyncio.Lock()
        self._guard = guard
        self._known = ServerFound(0, 0, is_primary=False, is_alone=False)
        self._is_left = False
        """The server was unregistered, so that it keeps running after the daemon exits."""

    async def register(self, pid: int, *, is_primary: bool) -> None:
        """Send the postmaster's pid and role to the guardian process. Raises OSError.

        Once a postmaster is registered as a primary, it counts as a primary until it exits.
        """
        async with self._lock:
            await self._register(pid, is_primary=is_primary or self._may_be_promoting)
            self._may_be_promoting = False

    async def on_exit(self) -> None:
        """Make a registered primary, which has exited, start as a standby the next time."""
        await self._marker.on_exit()

    async def may_promote(self, epoch: int) -> bool:
        """Ask the privileged guardian process to hold back the VIPs for a promotion.

        Return True once the guardian guarantees to kill the server when the lease expires.
        """
        return not await self._guard.ask(PromotionWanted(0, epoch))

    async def allow_vips(self, epoch: int) -> None:
        """Let the privileged guardian process add the VIPs for `epoch`."""
        await self._guard.ask(VipsWanted(0, epoch))

    async def _register(self, pid: int, *, is_primary: bool) -> None:
        known = self._known
        is_same = pid == known.pid
        is_alone = is_same and known.is_alone
        if not is_alone:
            is_alone = await asyncio.to_thread(has_own_cgroup, pid)
        found = ServerFound(0, pid, is_primary or (is_same and known.is_primary), is_alone)
        if found == known or self._is_left:
            return
        self._marker.watch(pid if found.is_primary else 0)
        why = await self._guard.ask(found)
        if why and found.is_primary:
            raise OSError(0, f"the guardian cannot bind the server to the lease: {why}")
        self._known = found

    async def leave(self, pid: int) -> None:
        """Unregister the server, so that lease expiry no longer kills it. Raises OSError."""
        self._is_left = True
        self._marker.watch(0)
        why = await self._guard.ask(ServerFound(0, pid, is_primary=False, is_alone=False))
        if why:
            raise OSError(0, why)


def has_own_cgroup(postmaster: int) -> bool:
    """Return True if every process in the postmaster's cgroup belongs to the server.

    After `pg_ctl start` in a terminal, for example, the cgroup is that of the login session.
    """
    try:
        path = _cgroup_of(postmaster)
        if path.strip("/") == "":
            return False
        file = _mount() / path.strip("/") / "cgroup.procs"
        pids = [int(word) for word in file.read_text().split()]
        found = {pid: stat for pid in pids if (stat := procfs.stat(pid)) is not None}
    except (OSError, ValueError):
        return False
    return postmaster in found and all(_belongs(pid, postmaster, found) for pid in found)


def _belongs(pid: int, postmaster: int, found: Mapping[int, procfs.ProcStat]) -> bool:
    """Return True if `pid` is the postmaster or one of its descendants.

    Each child of the postmaster leads a session, so orphaned descendants are found by session ID.
    """
    if pid == postmaster or found[pid].parent == postmaster:
        return True
    leader = found.get(found[pid].session)
    return leader is not None and leader.parent == postmaster


def _cgroup_of(pid: int) -> str:
    lines = (PROC / str(pid) / "cgroup").read_text().splitlines()
    return next((line[len(CGROUP) :] for line in lines if line.startswith(CGROUP)), "")


def _mount() -> Path:
    """Return where cgroup2 is mounted. Raises FileNotFoundError."""
    for path, _ in procfs.mounts("cgroup2"):
        return Path(path)
    raise FileNotFoundError("cgroup2 is not mounted")
