"""Starts the local server so that it outlives quorumdog.

The methods, in order of preference: the systemd unit that last ran the server, Debian's
`pg_ctlcluster`, a transient unit, `pg_ctl`.
"""

import os
import resource
import shlex
import time
from collections.abc import Mapping
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.admin import commands, durable, standby, stopping, units
from watchdog.resources.postgresql.admin.commands import RunningProgram
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.owner import AdminError, as_root

LOG: Final = "startup.log"
"""The log in the data directory, used without systemd and without Debian's tools."""
RLIMIT_LOCKS: Final = 10
LAUNCH_S: Final = 60.0
"""A start that has not produced a postmaster by then is cancelled."""
UP_S: Final = 15.0
"""After this time, a server that is still in recovery counts as started."""
EXIT_S: Final = 5.0
POLL_S: Final = 0.01
DPKG_LOCK: Final = Path("/var/lib/dpkg/lock")


def start(instance: Installation, unit: str, overrides: Mapping[str, str]) -> None:
    """Start the server; wait until it accepts connections, or has been recovering for a while.

    `unit` is the unit that last ran it, if any. `overrides` are settings for this start only; they
    are removed as soon as the postmaster has read them. After an exception the server is stopped.
    """
    _require_no_upgrade(instance)
    if postmaster.find(instance.data) is not None:
        return
    unit = _unit_for(instance, unit)
    _wait_for_last_server(instance, unit)
    try:
        standby.override(instance, overrides)
        beaten = [f"--{name}={v}" for name, v in overrides.items() if instance.setting(name) != v]
        with _launch(instance._replace(options=(*instance.options, *beaten)), unit) as launcher:
            _wait_for_postmaster(instance, unit, launcher)
            standby.override(instance, {})
            wait_until_up(instance, UP_S)
            if unit and postmaster.is_up(instance.data):
                launcher.has_exited(EXIT_S)  # so that systemd knows the unit's main process
    except (AdminError, OSError):
        if unit:
            units.cancel(unit)
        stopping.stop(instance.data)
        standby.override(instance, {})
        raise


def launch_unchanged(instance: Installation, unit: str) -> None:
    """Start a server for an operator: its role and its unit's Restart= stay as they are."""
    _require_no_upgrade(instance)
    used = _unit_for(instance, unit)
    _wait_for_last_server(instance, used)
    launching: AbstractContextManager[RunningProgram]
    if used and used != units.own_unit(instance):
        units.forget_failure(used)
        launching = commands.spawn(["systemctl", "start", used])
    else:
        launching = _launch(instance, used)
    with launching as launcher:
        _wait_for_postmaster(instance, used, launcher)
        if wait_until_up(instance, UP_S):
            launcher.has_exited(EXIT_S)


def _require_no_upgrade(instance: Installation) -> None:
    """Raise AdminError while dpkg is replacing the server's binaries."""
    if not instance.cluster or not _is_dpkg_running():
        return
    package, status = f"postgresql-{instance.version}", ""
    with suppress(AdminError):
        status = commands.run("dpkg-query", "-W", "-f=${db:Status-Status}", package)
    if status.startswith("half-"):
        raise AdminError(f"dpkg is upgrading {package}; the server will be started afterwards")


def _is_dpkg_running() -> bool:
    with as_root(), suppress(OSError), DPKG_LOCK.open("rb") as lock:
        try:
            os.lockf(lock.fileno(), os.F_TEST, 0)
        except OSError:
            return True
    return False


def _unit_for(instance: Installation, remembered: str) -> str:
    if not units.SYSTEMD.exists():
        return ""
    if remembered:
        return remembered
    if instance.cluster and not _has_manual_options(instance):
        return units.configured_for(instance)
    return units.own_unit(instance)


def _has_manual_options(instance: Installation) -> bool:
    """True if the server's last start had extra options that `pg_ctlcluster` would not pass."""
    lines = durable.read(instance.config.with_name("pg_ctl.conf")).splitlines()
    return bool(instance.options) and not any("-o" in line.partition("#")[0] for line in lines)


def _wait_for_last_server(instance: Installation, unit: str) -> None:
    """Wait until the old postmaster has exited and its unit is down, so that a start can work."""
    stopping.kill_remains(instance.data)
    pid = durable.read(instance.data / postmaster.FILE).partition("\n")[0].lstrip("-")
    end = time.monotonic() + EXIT_S
    while time.monotonic() < end and (_is_exiting(pid) or (unit and not units.is_down(unit))):
        time.sleep(POLL_S)
    if unit:
        units.cancel(unit)
    if unit == units.own_unit(instance):
        units.unload(unit)


def _is_exiting(pid: str) -> bool:
    with suppress(OSError, ValueError):
        entry = Path(f"/proc/{int(pid)}")
        is_server = (entry / "comm").read_bytes() in stopping.NAMES
        return is_server and not (entry / "cmdline").read_bytes()
    return False


def _launch(instance: Installation, unit: str) -> AbstractContextManager[RunningProgram]:
    if unit:
        units.stop_after_quorumdog(unit)
        if unit == units.own_unit(instance):
            return commands.spawn(units.own_unit_command(instance))
        units.keep_down(unit, units.state_of(unit))
        units.forget_failure(unit)
        return commands.spawn(["systemctl", "start", unit])
    _leave_the_daemon()
    if instance.cluster:
        options = ["-o", shlex.join(instance.options)] if _has_manual_options(instance) else []
        argv = ["pg_ctlcluster", *options, instance.version, instance.cluster, "start"]
        return commands.spawn(argv)
    args = ["-D", str(instance.data), "-s", "-w", "-l", str(instance.data / LOG)]
    args += ["-o", shlex.join(instance.location_args), "start"]
    popen_args = instance.owner.popen_args(instance.environment) | {"cwd": "/"}
    return commands.spawn([instance.program("pg_ctl"), *args], popen_args)


def _leave_the_daemon() -> None:
    """Reset RLIMIT_LOCKS, so that a server started from here is not killed as one of our children.

    quorumdog recognizes the processes to clean up by a tag that they inherit in this unused limit.
    """
    with as_root(), suppress(OSError, ValueError):  # on failure, its OOM score protects it
        resource.setrlimit(RLIMIT_LOCKS, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))


def _wait_for_postmaster(instance: Installation, unit: str, launcher: RunningProgram) -> None:
    """Wait for `postmaster.pid`; a Type=simple or exec unit is active before that file exists."""
    end = time.monotonic() + LAUNCH_S
    while True:
        is_over = launcher.has_exited() and (not unit or units.is_down(unit))
        if postmaster.find(instance.data) is not None:
            return
        if is_over:
            raise AdminError(f"{_exited(instance)} ({commands.error_summary(launcher.errors)})")
        if time.monotonic() > end:
            log = log_of(instance)
            raise AdminError(f"no postmaster appeared within {LAUNCH_S:g} s; see {log}")
        time.sleep(POLL_S)


def wait_until_up(instance: Installation, limit_s: float) -> bool:
    """Wait for a consistent state; False after `limit_s`. Raises AdminError if the server exits."""
    end = time.monotonic() + limit_s
    while not postmaster.is_up(instance.data):
        if postmaster.find(instance.data) is None:
            raise AdminError(_exited(instance))
        if time.monotonic() > end:
            return False
        time.sleep(POLL_S)
    return True


def _exited(instance: Installation) -> str:
    return f"the server exited during its start; see {log_of(instance)}"


def log_of(instance: Installation) -> str:
    if units.SYSTEMD.exists():
        return "its log and the journal"
    return "its log" if instance.cluster else str(instance.data / LOG)
