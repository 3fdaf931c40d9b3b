"""Runs a program under the restrictions of the installed systemd unit, as the daemon runs hooks.

Rule: systemd is asked for the properties, so drop-ins and specifiers count as for the daemon.
Properties about starting, stopping and creating folders are left out.
"""

import contextlib
import os
import re
import shutil
import stat
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.cli.common.local import CONFIG_FILE

BOOTED: Final = "/run/systemd/system"
"""This directory exists if systemd runs the machine (sd_booted(3))."""
ASKED_S: Final = 10.0
_instance: Final = re.compile(r"/etc/quorumdog/([^/]+)/quorumdog\.conf").fullmatch
SHARED: Final = (
    "User", "Group", "SupplementaryGroups", "UMask",
    "CapabilityBoundingSet", "AmbientCapabilities", "NoNewPrivileges", "SecureBits",
    "ProtectSystem", "ProtectHome", "PrivateTmp", "PrivateDevices", "PrivateMounts",
    "PrivateNetwork", "PrivateUsers", "DevicePolicy", "ProtectKernelTunables",
    "ProtectKernelModules", "ProtectKernelLogs", "ProtectClock", "ProtectHostname",
    "ProtectControlGroups", "ProtectProc", "ProcSubset", "RestrictNamespaces",
    "RestrictSUIDSGID", "RestrictRealtime", "LockPersonality", "MemoryDenyWriteExecute",
    "RestrictAddressFamilies", "SystemCallArchitectures", "SystemCallFilter",
    "SystemCallErrorNumber", "ReadWritePaths", "ReadOnlyPaths", "InaccessiblePaths",
    "LimitNOFILE", "LimitNPROC", "LimitFSIZE", "TasksMax", "MemoryMax",
)  # fmt: skip
"""Properties that also restrict the programs started by the service."""
FOLDERS: Final = {"RuntimeDirectory": "/run", "StateDirectory": "/var/lib"}
"""Folders of the service: they stay writable, but this second unit must not remove them."""
MEANT_EMPTY: Final = ("CapabilityBoundingSet",)
"""Properties whose empty value means "none"; for the others it means "not set"."""


OUTPUTS: Final = {1: "Output", 2: "Error"}


class InstalledUnit(NamedTuple):
    """An installed unit, and the properties that restrict its programs."""

    name: str
    properties: tuple[str, ...]


def unit_of(file: str) -> str:
    """Return the name of the unit that runs this configuration; "" if there is none."""
    path = os.path.normpath(Path(file).absolute())
    if path == CONFIG_FILE:
        return "quorumdog.service"
    match = _instance(path)
    return f"quorumdog@{match[1]}.service" if match else ""


def installed(file: str) -> InstalledUnit | str:
    """Return the unit with its restrictions, or the reason why that is not possible."""
    name = unit_of(file)
    if not name:
        return "no unit runs this file"
    if not Path(BOOTED).is_dir() or not shutil.which("systemd-run"):
        return "systemd does not run this machine"
    names = ",".join(("LoadState", *SHARED, *FOLDERS))
    try:
        answer = _systemctl("show", name, f"--property={names}")
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"systemd does not answer: {error}"
    said = dict(line.split("=", 1) for line in answer.splitlines() if "=" in line)
    if said.get("LoadState") != "loaded":
        return f"{name} is not installed"
    if os.geteuid() != 0:
        return f"only root can have those of {name}"
    return InstalledUnit(name, tuple(_properties(said)))


def _properties(said: Mapping[str, str]) -> Iterator[str]:
    for name in SHARED:
        value = said.get(name, "")
        if name in said and (value or name in MEANT_EMPTY):
            yield f"{name}={value}"
    for name, root in FOLDERS.items():
        for folder in said.get(name, "").split():
            yield f"ReadWritePaths=-{root}/{folder.partition(':')[0]}"


def run(unit: InstalledUnit, words: Sequence[str]) -> int:
    """Run `words` under the restrictions, with our input and output. Return the exit code.

    It uses files and a oneshot service, because systemd-run's --pipe and --wait need D-Bus, which a
    small machine may not have.
    """
    name = f"quorumdog-hook-test-{os.getpid()}.service"
    given = [f"--property=StandardInput=file:/proc/{os.getpid()}/fd/0"]
    given += [f"--property=Standard{name}={_place(fd)}" for fd, name in OUTPUTS.items()]
    given += [f"--property={text}" for text in unit.properties]
    given.append(
        "--property=KillMode=process"
    )  # processes that the hook leaves running must survive
    given.append("--property=DefaultDependencies=no")  # start only the hook, no other unit
    escaped = [word.replace("$", "$$") for word in words]  # systemd would replace variables
    options = ["--quiet", f"--unit={name}", "--service-type=oneshot"]
    try:
        done = subprocess.run(["systemd-run", *options, *given, "--", *escaped], check=False)
    except KeyboardInterrupt:
        _systemctl("kill", "--signal=KILL", name)
        raise
    for fd in OUTPUTS:  # the file position is shared: move it behind the hook's output
        with contextlib.suppress(OSError):
            os.lseek(fd, 0, os.SEEK_END)
    if done.returncode == 0:
        return 0
    code = _systemctl("show", name, "--property=ExecMainStatus", "--value").strip()
    _systemctl("reset-failed", name)
    return int(code) if code.isdigit() and int(code) else done.returncode


def _place(fd: int) -> str:
    """Return our output as a path for the service; a socket cannot be opened that way."""
    is_socket = stat.S_ISSOCK(os.fstat(fd).st_mode)
    return "journal" if is_socket else f"append:/proc/{os.getpid()}/fd/{fd}"


def _systemctl(*words: str) -> str:
    """Return the output of systemctl. Raises OSError or TimeoutExpired if it does not answer."""
    done = subprocess.run(
        ["systemctl", *words], capture_output=True, text=True, timeout=ASKED_S, check=False
    )
    return done.stdout
