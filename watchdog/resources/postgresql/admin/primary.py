"""Creates, starts and restarts a primary for `quorumdog postgresql prepare`, never for the daemon.

Nothing here kills a server, or removes the start lock or `standby.signal`. All functions raise
AdminError and OSError.
"""

import os
import pwd
import re
import signal
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from watchdog.resources.postgresql import binaries, postmaster, start_lock
from watchdog.resources.postgresql.admin import (
    commands,
    destination,
    durable,
    standby,
    starting,
    units,
)
from watchdog.resources.postgresql.admin.installation import CONFIGURATION, DEBIAN, Installation
from watchdog.resources.postgresql.admin.owner import AdminError, DataOwner, as_root
from watchdog.resources.postgresql.rules import command_line, requirements

USER: Final = "postgres"
DEBIAN_DATA: Final = Path("/var/lib/postgresql")
INITDB: Final = ("--data-checksums", "--auth-local=peer", "--auth-host=scram-sha-256")
LIMIT_S: Final = 1800.0
"""For a shutdown checkpoint, a crash recovery or initdb."""
UNLOCK_S: Final = 10.0
POLL_S: Final = 0.02


def planned(data: Path) -> Installation:
    """Describe a new server of the version that the path names, or else of the newest one."""
    supported = [str(major) for major in range(requirements.NEWEST, requirements.OLDEST - 1, -1)]
    named = [part for part in data.parts if re.fullmatch(r"\d\d", part)][-1:]
    for version in (one for one in named or supported if one in supported):
        with suppress(FileNotFoundError):
            programs = binaries.directory(version)
            if has_version(str(programs / "initdb"), version):
                config = DEBIAN / version / data.name / CONFIGURATION
                is_debian = data.parent == DEBIAN_DATA / version and DEBIAN.is_dir()
                name = data.name if is_debian else ""
                return Installation(data, _new_owner(data), version, programs, config, name, (), {})
    raise AdminError(
        f"{' '.join(['PostgreSQL', *named])} is not installed, or not supported\n"
        f"install the server package of version {supported[-1]} to {supported[0]}"
    )


def has_version(program: str, major: str, popen_args: Mapping[str, Any] | None = None) -> bool:
    return bool(re.search(rf"\) {major}\D", commands.run(program, "-V", popen_args=popen_args)))


def _new_owner(data: Path) -> DataOwner:
    uid = data.stat().st_uid if data.exists() else 0
    try:
        return DataOwner(uid or os.getuid() or pwd.getpwnam(USER).pw_uid)
    except KeyError:
        raise AdminError(f"there is no user {USER}\ncreate {data} for the server's user") from None


def initdb_command(new: Installation) -> list[str]:
    if new.cluster and not new.config.exists():
        return ["pg_createcluster", "--encoding=UTF8", new.version, new.cluster, "--", *INITDB]
    return [new.program("initdb"), "-D", str(new.data), "--encoding=UTF8", *INITDB]


def create(new: Installation) -> None:
    """Run the `initdb_command`, in the operator's locale."""
    data, owner, argv = new.data, new.owner, initdb_command(new)
    if argv[0] == "pg_createcluster":
        commands.run(*argv, popen_args={"cwd": "/", "umask": 0o022}, limit_s=LIMIT_S)
        return
    with owner.privileges():
        destination.create(data, owner)
    locale = {key: value for key, value in os.environ.items() if key.startswith(("LANG", "LC_"))}
    commands.run(*argv, popen_args=owner.popen_args(locale) | {"cwd": "/"}, limit_s=LIMIT_S)


def patroni_pids(data: Path) -> list[int]:
    """Return the running Patroni processes, except those known to manage another directory."""

    def manages(process: Path) -> bool:
        argv = os.fsdecode((process / "cmdline").read_bytes()).rstrip("\0").split("\0")
        program = argv[1:] if "python" in Path(argv[0]).name else argv
        if Path(next((arg for arg in program if arg[:1] != "-"), "")).stem != "patroni":
            return False
        file = process / "cwd" / argv[-1]
        text = durable.read(file) if file.is_file() else ""
        named = re.findall(r"""\bdata_dir["']?:\s*["']?([^\s"',}]+)""", text)
        return not named or any((process / "cwd" / one).resolve() == real for one in named)

    real = data.resolve()
    if not (data / "patroni.dynamic.json").exists():
        return []
    with as_root():
        return commands.processes(manages)


def unit_of(instance: Installation) -> str:
    """Return the systemd unit that runs the server, or is configured to start it; "" if none."""
    if not units.SYSTEMD.exists():
        return ""
    server = postmaster.find(instance.data)
    if server is None:
        return units.configured_for(instance)
    unit = units.containing(server.pid)
    is_main = unit and units.state_of(unit)["MainPID"] == str(server.pid)
    return unit if is_main and not unit.startswith(units.OWN_UNIT) else ""


def without_options(instance: Installation, names: Collection[str]) -> Installation:
    """Drop these settings from the command line, where they override the configuration files."""
    return instance._replace(options=command_line.options_of(instance.options, names).others)


def stop(instance: Installation, unit: str) -> None:
    """Shut the server down cleanly. Then give the keeper time to lift the start lock."""
    if unit:
        commands.run("systemctl", "stop", unit, limit_s=LIMIT_S)
    elif server := postmaster.find(instance.data):
        os.kill(server.pid, signal.SIGINT)
    end = time.monotonic() + LIMIT_S
    while postmaster.find(instance.data):
        if time.monotonic() > end:
            raise AdminError("the server is still shutting down\nsee its log")
        time.sleep(POLL_S)
    end = time.monotonic() + UNLOCK_S
    while start_lock.is_locked(instance.data) and time.monotonic() < end:
        time.sleep(POLL_S)


def require_primary(data: Path) -> None:
    """Raise AdminError unless the server is a primary, or may be started as one."""
    if (data / standby.SIGNAL).exists():
        raise AdminError(
            f"the server in {data} is a standby\nrun this on the primary's node; "
            "`quorumdog postgresql clone` sets up a standby,\n"
            "and `quorumdog postgresql prepare --standby` keeps one that already streams"
        )
    if (data / "recovery.signal").exists():
        raise AdminError(f"a backup is being restored in {data}\nfinish the recovery first")
    if start_lock.is_locked(data) and postmaster.find(data) is None:
        raise AdminError(
            f"{data} has a stopped primary, which another server may have replaced\n"
            "let quorumdog start it, and run this on the node that becomes the coordinator"
        )


def start(instance: Installation, unit: str) -> None:
    require_primary(instance.data)
    starting.launch_unchanged(instance, unit)
    if not starting.wait_until_up(instance, LIMIT_S):
        raise AdminError("the server is still in crash recovery\nwait until it accepts connections")
