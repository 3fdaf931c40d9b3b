"""Determines the commands that start the daemon on this machine, preferring systemd.

`make install` and the Debian package install the systemd units. A Python wheel only ships them,
with an installer script, so the commands depend on how quorumdog was installed.
"""

import sysconfig
from pathlib import Path
from typing import Final

UNIT: Final = "quorumdog.service"
DIRECTORIES: Final = (
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
)
INSTALLER: Final = "share/quorumdog/units.sh"
"""Path of the unit installer in a wheel, relative to pip's `data` directory."""


def has_unit(name: str = UNIT) -> bool:
    """Return whether systemd finds the unit file `name` (for an instance, pass its template)."""
    return any(Path(directory, name).exists() for directory in DIRECTORIES)


def installer() -> Path | None:
    """Return the path of the systemd unit installer shipped in the wheel; None if it is absent."""
    schemes = (sysconfig.get_default_scheme(), sysconfig.get_preferred_scheme("user"))
    places = (Path(sysconfig.get_path("data", scheme), INSTALLER) for scheme in schemes)
    return next((place for place in places if place.exists()), None)


def start_commands(unit: str = UNIT, run: str = "quorumdog run") -> list[str]:
    """Return the shell commands that start the daemon on this host, through systemd if possible."""
    template = f"{unit.partition('@')[0]}@.service" if "@" in unit else unit
    enable = f"systemctl enable --now {unit.removesuffix('.service')}"
    if has_unit(template):
        return [enable]
    script = installer()
    if script is None:
        return [f"{run}    (no unit is installed on this machine)"]
    return [f"sh {script}    (installs the unit, which pip does not)", enable]
