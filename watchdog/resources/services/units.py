"""Keeps systemd from starting a service's unit unless quorumdog has activated it on this node.

This uses a drop-in below /run, which is removed when the daemon stops, or by a reboot.
"""

import contextlib
from pathlib import Path
from typing import Final

from watchdog.guardian.programs.children import ENVIRONMENT
from watchdog.guardian.resources.service_groups import ServiceGroups
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import AgentCall
from watchdog.resources.agents.running import run

UNIT_DIRECTORY: Final = Path("/run/systemd/system")
TIMEOUT_MS: Final = 30_000
DROP_IN: Final = """\
# quorumdog starts and restarts this unit, on the coordinator only.
[Unit]
AssertPathExistsGlob={pattern}
"""
NO_RESTART: Final = "[Service]\nRestart=no\n"


class UnitDropIns:
    """Installs and removes the systemd drop-ins for this node's services."""

    def __init__(self, groups: ServiceGroups) -> None:
        self._file = f"zz-{groups.name}.conf"
        self._groups = groups
        self._bound: dict[str, str] = {}
        """The service of each unit that has a drop-in."""

    async def bind(self, unit: str, service: ServicePlan) -> None:
        """Install a drop-in so that only the lease holder can start `unit`. Raises OSError."""
        if unit in self._bound:
            return
        path = UNIT_DIRECTORY / f"{unit}.d" / self._file
        path.parent.mkdir(exist_ok=True)
        more = NO_RESTART if unit.endswith(".service") else ""
        text = DROP_IN.format(pattern=self._groups.start_pattern(service.name))
        # A promotable service starts on every node.
        path.write_text(more if service.where == "promoted" else text + more)
        await _systemctl("daemon-reload")
        self._bound[unit] = service.name

    def unbind(self, name: str) -> bool:
        """Remove the drop-ins of the service `name`. Return True if `reload` must follow."""
        units = [unit for unit, service in self._bound.items() if service == name]
        for unit in units:
            del self._bound[unit]
            with contextlib.suppress(OSError):
                (UNIT_DIRECTORY / f"{unit}.d" / self._file).unlink()
        return bool(units)

    async def reload(self) -> None:
        with contextlib.suppress(OSError):
            await _systemctl("daemon-reload")

    async def release(self) -> None:
        """Remove quorumdog's drop-ins from all units, including those of an earlier process."""
        found = list(UNIT_DIRECTORY.glob(f"*.d/{self._file}"))
        with contextlib.suppress(OSError):
            for path in found:
                path.unlink()
            if found:
                await _systemctl("daemon-reload")


async def is_main_process(pid: int, unit: str) -> bool:
    if not unit.endswith(".service") or not UNIT_DIRECTORY.is_dir():
        return False
    return await _systemctl("show", "--value", "--property=MainPID", "--", unit) == str(pid)


async def _systemctl(*args: str) -> str:
    exited = await run(AgentCall(("systemctl", *args), ENVIRONMENT, TIMEOUT_MS))
    if exited.code:
        raise OSError(f"systemctl {args[0]}: {exited.error or exited.output.strip()}")
    return exited.output.strip()
