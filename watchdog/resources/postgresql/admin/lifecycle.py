"""Starts and stops the local server, and keeps anything else from starting it as a primary.

A started server must outlive quorumdog. The methods, in order of preference: the systemd unit that
last ran the server, Debian's `pg_ctlcluster`, a transient unit, `pg_ctl`. A stop proves that none
of the server's processes is left, and makes the next start that of a standby.
"""

import os
import re
import resource
import shlex
import signal
import time
import zlib
from collections.abc import Mapping
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import files, markers, postmaster, volumes
from watchdog.resources.postgresql.admin import commands, durable, permit
from watchdog.resources.postgresql.admin.commands import (
    KILL_S,
    POLL_S,
    AdminError,
    RunningProgram,
    as_root,
    run,
)
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.files import BLOCKED
from watchdog.resources.postgresql.postmaster import PROCESS_NAMES
from watchdog.resources.postgresql.rules import archive, conninfo, settings
from watchdog.resources.postgresql.rules.control_data import SHUT_DOWN
from watchdog.resources.postgresql.rules.settings import AUTO_CONF

# --- the files of a server that is down

ONE_START: Final = "  # quorumdog: for one start\n"


def mark_standby(data: Path) -> None:
    """Write `standby.signal` if the server is down. Raises AdminError, OSError."""
    if postmaster.find(data) is not None:
        return
    markers.unlock_as_standby(data)
    directory = os.open(data, os.O_PATH | os.O_DIRECTORY)
    try:
        if markers.create_standby_signal(directory) and not markers.confirm_standby_signal(
            data, directory
        ):
            raise AdminError("the server was started as a primary concurrently")
    finally:
        os.close(directory)


def unmark_standby(data: Path) -> None:
    """Remove `standby.signal`. Raises AdminError unless the server shut down cleanly as primary."""
    if files.control_of(data).state != SHUT_DOWN:
        raise AdminError("it was not shut down cleanly as a primary")
    (data / markers.STANDBY_SIGNAL).unlink(missing_ok=True)


def block_starts(data: Path) -> None:
    """Keep the server from starting, by giving PGDATA permissions that PostgreSQL rejects.

    A marker file would not do, because `pg_rewind` would delete it.
    """
    data.chmod(data.stat().st_mode | BLOCKED)
    durable.sync(data)
    if postmaster.find(data) is not None:
        allow_starts(data)
        raise AdminError("the server was started during its rejoin; leave that to quorumdog")


def allow_starts(data: Path) -> None:
    """Make a blocked data directory startable again, as a standby."""
    if data.stat().st_mode & BLOCKED:
        mark_standby(data)
        data.chmod(data.stat().st_mode & ~BLOCKED)


def change_settings(instance: Installation, values: Mapping[str, str | None]) -> None:
    """Change settings as `ALTER SYSTEM` would; a password goes to its file. Raises OSError."""
    public, passfile = conninfo.split_password(
        values.get("primary_conninfo") or "", str(instance.data)
    )
    if passfile:
        durable.write(instance.data / conninfo.PASSFILE, passfile, 0o600)
        values = {**values, "primary_conninfo": public}
    file = instance.data / AUTO_CONF
    durable.write(file, settings.changed(durable.read(file), values))


def override_settings(instance: Installation, values: Mapping[str, str]) -> None:
    """Write temporary settings for the next start to `postgresql.auto.conf`; drop earlier ones."""
    file = instance.data / AUTO_CONF
    lines = [f"{line}\n" for line in settings.split_lines(durable.read(file))]
    kept = [line for line in lines if not line.endswith(ONE_START)]
    if values or kept != lines:
        added = [f"{name} = '{value}'{ONE_START}" for name, value in values.items()]
        durable.write(file, "".join(kept + added))


def set_archive_suspended(data: Path, *, is_suspended: bool) -> None:
    """Suspend `restore_command`, or undo that. Raises OSError."""
    file = data / AUTO_CONF
    before = durable.read(file)
    if is_suspended or archive.SUSPENDED_RESTORE in before:
        durable.write(file, archive.with_suspension(before, is_suspended=is_suspended))
        if server := postmaster.find(data):
            os.kill(server.pid, signal.SIGHUP)


def restore_settings(data: Path, apply_delay: str) -> None:
    """Undo the keeper's temporary settings; see `settings.without_temporary`. Raises OSError."""
    file = data / AUTO_CONF
    before = durable.read(file)
    if (restored := settings.without_temporary(before, apply_delay)) != before:
        durable.write(file, restored)
        if server := postmaster.find(data):
            os.kill(server.pid, signal.SIGHUP)


# --- stopping

PATIENCE_S: Final = {signal.SIGINT: 20.0, signal.SIGQUIT: 10.0}
"""How long a fast and an immediate shutdown may take. Cutting one short loses no flushed WAL."""


def stop(data: Path) -> None:
    """Stop the server, and ensure that it next starts as a standby. Raises OSError, AdminError.

    A primary is stopped in immediate mode: a checkpoint would recycle or archive its diverged WAL.
    """
    is_standby = (data / markers.STANDBY_SIGNAL).exists()
    for number in (signal.SIGINT, signal.SIGQUIT) if is_standby else (signal.SIGQUIT,):
        if found := postmaster.find(data):
            with suppress(ProcessLookupError):
                os.kill(found.pid, number)
        end = time.monotonic() + PATIENCE_S[number]
        while postmaster.find(data) and time.monotonic() < end:
            time.sleep(POLL_S)
    kill_remains(data)
    mark_standby(data)


def kill_remains(data: Path) -> None:
    """Kill all processes of the server. A busy backend can outlive its postmaster for hours."""
    commands.kill_all(lambda entry: _is_server_process(entry, data), "PostgreSQL")


def kill_orphaned_backends(data: Path) -> None:
    """Kill what a dead postmaster has left. Raises AdminError, and kills nothing, if one lives."""

    def is_orphan(entry: Path) -> bool:
        if is_server := _is_server_process(entry, data):
            _require_no_postmaster(int(entry.name), str(data))
        return is_server

    commands.kill_all(is_orphan, "PostgreSQL")


def _is_server_process(entry: Path, data: Path) -> bool:
    pid = int(entry.name)
    is_named = (entry / "comm").read_bytes() in PROCESS_NAMES
    return is_named and commands.inspect_process(pid, lambda: postmaster.works_in(pid, data))


def _require_no_postmaster(pid: int, place: str) -> None:
    with suppress(*postmaster.GONE):
        is_named = Path(f"/proc/{pid}/comm").read_bytes() in PROCESS_NAMES
        if is_named and not postmaster.is_child(pid) and postmaster.is_alive(pid):
            raise AdminError(f"a server already runs in {place} (process {pid}); it is left alone")


# --- the server's systemd unit. These functions raise AdminError.

SYSTEMD: Final = Path("/run/systemd/system")
PERSISTENT: Final = Path("/etc/systemd/system")
OWN_UNIT: Final = "quorumdog-postgresql"
STOP_ORDER: Final = "quorumdog-stop-order"
DAEMONS: Final = ("quorumdog.service", "quorumdog@*.service")
UNIT_PROPERTIES: Final = ("MainPID", "Restart", "UnitFileState", "ActiveState", "Job")
_unit: Final = re.compile(
    r"^(?:0:|\d+:name=systemd):.*/([^/\n]+\.(?:service|scope))$", re.MULTILINE
)


def unit_containing(pid: int) -> str:
    """Return the service or scope in which a process runs; "" if none. Raises OSError."""
    found = _unit.search(Path(f"/proc/{pid}/cgroup").read_text(encoding="utf-8"))
    return found[1] if found else ""


def unit_state(unit: str) -> dict[str, str]:
    output = run("systemctl", "show", f"--property={','.join(UNIT_PROPERTIES)}", "--", unit)
    pairs = (line.partition("=") for line in output.splitlines())
    return dict.fromkeys(UNIT_PROPERTIES, "") | {name: value for name, _, value in pairs}


def is_unit_down(unit: str) -> bool:
    """Return True if the unit has no process, and no job that could start one."""
    state = unit_state(unit)
    return state["ActiveState"] in ("inactive", "failed") and not state["Job"]


def cancel_unit(unit: str) -> None:
    """Stop and kill the unit, and cancel any start job that `systemctl start` has left behind."""
    end = time.monotonic() + KILL_S
    while not is_unit_down(unit):
        if time.monotonic() > end:
            raise AdminError(f"{unit} cannot be stopped; see `systemctl status {unit}`")
        with suppress(AdminError):  # it has no process, or is no longer loaded
            run("systemctl", "stop", "--no-block", unit)
            run("systemctl", "kill", "--signal=KILL", unit)
        time.sleep(POLL_S)


def forget_failure(unit: str) -> None:
    """Run `systemctl reset-failed`: Debian's unit fails when the server is stopped by a signal."""
    with suppress(AdminError):  # a unit that has not failed may not be loaded
        run("systemctl", "reset-failed", unit)


def keep_down(unit: str, state: Mapping[str, str]) -> None:
    """Disable the unit's Restart=, which would bring a killed server back as a primary."""
    if state["Restart"] == "no":
        return
    with as_root():
        durable.make_directory(_drop_in(unit).parent, mode=0o755)
        durable.write(_drop_in(unit), "[Service]\nRestart=no\n", mode=0o644)
    run("systemctl", "daemon-reload")


def allow_restarts(unit: str) -> None:
    """Remove the drop-in that disabled the unit's Restart=."""
    with as_root():
        if _drop_in(unit).exists():
            _drop_in(unit).unlink()
            run("systemctl", "daemon-reload")


def _drop_in(unit: str) -> Path:
    return SYSTEMD / f"{unit}.d/quorumdog.conf"


def configured_unit(instance: Installation) -> str:
    """Return the unit configured for a manually started server; "" if none is found."""
    if instance.cluster:
        return f"postgresql@{instance.version}-{instance.cluster}.service"
    listed = run(
        "systemctl", "list-units", "--all", "--plain", "--no-legend", "--full", "postgres*"
    )
    mentions_data = re.compile(rf"{re.escape(str(instance.data))}/?(\s|$)")
    packaged = f"postgresql-{instance.version}.service", "postgresql.service"  # may not be loaded
    for unit in (*re.findall(r"^\S+\.service", listed, re.MULTILINE), *packaged):
        if mentions_data.search(run("systemctl", "show", "--property=Environment,ExecStart", unit)):
            return str(unit)
    return ""


def guard_unit(unit: str, data: Path) -> None:
    """Install a drop-in that keeps the unit from starting the server as a primary after a reboot.

    With the drop-in, the unit starts only if `standby.signal` or a marker file in /run exists. This
    function creates the marker, and a reboot removes it.
    """
    file, adopted = _guard_files(unit)
    signal = str(data / markers.STANDBY_SIGNAL).replace("%", "%%")
    text = f"[Unit]\nConditionPathExists=|{signal}\nConditionPathExists=|{adopted}\n"
    with as_root():
        adopted.touch()
        if durable.read(file) != text and os.access(PERSISTENT, os.W_OK):
            durable.make_directory(file.parent, mode=0o755)
            durable.write(file, text, mode=0o644)
            run("systemctl", "daemon-reload")


def unguard_unit(unit: str) -> None:
    """Remove the drop-in that lets the unit start the server after a boot only as a standby."""
    file, _ = _guard_files(unit)
    with as_root():
        if file.exists():
            file.unlink()
            run("systemctl", "daemon-reload")


def _guard_files(unit: str) -> tuple[Path, Path]:
    adopted = Path(f"/run/quorumdog-adopted-{zlib.crc32(unit.encode()):08x}")
    return PERSISTENT / f"{unit}.d/quorumdog-boot.conf", adopted


def stop_after_quorumdog(unit: str) -> None:
    """Make a system shutdown stop quorumdog before `unit`, so that a switchover is possible.

    The order comes from an idle helper unit between the two, and applies only when that helper is
    stopped as well. With a direct Before=, a restart of quorumdog would wait for a starting server,
    which may itself be waiting for quorumdog.
    """
    listed = run("systemctl", "list-units", "--plain", "--no-legend", "--full", *DAEMONS)
    daemons = " ".join(line.split()[0] for line in listed.splitlines()) or DAEMONS[0]
    name = f"{STOP_ORDER}-{zlib.crc32(f'{unit} {daemons}'.encode()):08x}.service"
    if is_unit_down(name):
        args = ["--quiet", "--collect", "--no-block", "--remain-after-exit", f"--unit={name}"]
        args += [f"--property=After={unit}", f"--property=Before={daemons}"]
        with suppress(AdminError):  # the shutdown has begun
            run("systemd-run", *args, f"--description=Stop quorumdog before {unit}", "/bin/true")


def remove_stop_order(unit: str) -> None:
    """Stop the helpers of `stop_after_quorumdog`, which also exempt `unit` from needrestart."""
    with suppress(AdminError):
        shown = run("systemctl", "show", "--property=Before", "--", unit)
        if helpers := re.findall(rf"{STOP_ORDER}-\S+", shown):
            run("systemctl", "stop", "--no-block", *helpers)


def unload_unit(unit: str) -> None:
    """Free the name of a stopped transient unit, which stays loaded while a helper refers to it."""
    shown = run("systemctl", "show", "--property=Transient,Before", "--", unit)
    if "Transient=yes" in shown and (helpers := re.findall(rf"{STOP_ORDER}-\S+", shown)):
        run("systemctl", "stop", *helpers)


def own_unit(instance: Installation) -> str:
    """Return the name of the transient unit that runs a server without a unit of its own."""
    return f"{OWN_UNIT}-{zlib.crc32(bytes(instance.data)):08x}.service"


def own_unit_command(instance: Installation) -> list[str]:
    """Return the `systemd-run` command that starts the server; secrets go in an EnvironmentFile."""
    unit = own_unit(instance)
    file = Path(f"/run/{unit}.environment")
    escaped = {name: re.sub(r'[\\"`$]', r"\\\g<0>", v) for name, v in instance.environment.items()}
    with as_root():
        file.write_text("".join(f'{name}="{v}"\n' for name, v in escaped.items()), encoding="utf-8")
    options = ["--quiet", "--collect", "--service-type=exec", f"--unit={unit}"]
    options += [f"--uid={instance.owner.name}", f"--gid={instance.owner.gid}"]
    options += ["--description=PostgreSQL, started by quorumdog"]
    values = "KillMode=mixed", "KillSignal=SIGINT", "TimeoutStopSec=1h", "OOMScoreAdjust=-900"
    options += [f"--property={value}" for value in (*values, f"EnvironmentFile={file}")]
    options += ["--setenv=PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj"]
    arguments = [arg.replace("$", "$$") for arg in instance.location_args]
    return ["systemd-run", *options, "--", instance.program("postgres"), *arguments]


# --- starting

LOG: Final = "startup.log"
"""The server's log file in the data directory, if the server is started directly with `pg_ctl`."""
RLIMIT_LOCKS: Final = 10
LAUNCH_S: Final = 60.0
"""How long a start may take to produce a postmaster before it is cancelled."""
UP_S: Final = 15.0
"""After this time, a server that is still in recovery counts as started."""
EXIT_S: Final = 5.0
START_POLL_S: Final = 0.01
DPKG_LOCK: Final = Path("/var/lib/dpkg/lock")


def start(instance: Installation, unit: str, overrides: Mapping[str, str]) -> None:
    """Start the server; wait until it accepts connections, or has been recovering for a while.

    `unit` is the unit that last ran it, if any. `overrides` are settings for this start only; they
    are removed as soon as the postmaster has read them. After an error the server is stopped. A
    cancelled job launches none, but leaves one running that it has already launched.
    """
    _require_no_upgrade(instance)
    if postmaster.find(instance.data) is not None:
        return
    _require_volumes(instance.data)
    unit = _unit_for(instance, unit)
    _wait_for_last_server(instance, unit)
    permit.require()
    try:
        override_settings(instance, overrides)
        # A setting on the old command line would override the file, so it is repeated there.
        beaten = [f"--{name}={v}" for name, v in overrides.items() if instance.setting(name) != v]
        with _launch(instance._replace(options=(*instance.options, *beaten)), unit) as launcher:
            _wait_for_postmaster(instance, unit, launcher)
            override_settings(instance, {})
            wait_until_up(instance, UP_S)
            if unit and postmaster.is_up(instance.data):
                launcher.wait_while_permitted(EXIT_S)  # systemd then knows the unit's main process
    except permit.JobCancelledError:
        override_settings(instance, {})
        raise
    except (AdminError, OSError):
        if unit:
            cancel_unit(unit)
        stop(instance.data)
        override_settings(instance, {})
        raise


def launch_unchanged(instance: Installation, unit: str) -> None:
    """Start the server for an operator's command, without changing its role or its Restart=."""
    _require_no_upgrade(instance)
    _require_volumes(instance.data)
    used = _unit_for(instance, unit)
    _wait_for_last_server(instance, used)
    launching: AbstractContextManager[RunningProgram]
    if used and used != own_unit(instance):
        forget_failure(used)
        launching = commands.spawn(["systemctl", "start", used])
    else:
        launching = _launch(instance, used)
    with launching as launcher:
        _wait_for_postmaster(instance, used, launcher)
        if wait_until_up(instance, UP_S):
            launcher.has_exited(EXIT_S)


def _require_volumes(data: Path) -> None:
    volumes.require_complete(data)
    with suppress(OSError):  # a full tablespace keeps its last stamp
        volumes.update_marks(data, None, is_new_start=True)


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
    if not SYSTEMD.exists():
        return ""
    if remembered:
        return remembered
    # Debian's unit reads a dash in the cluster's name as a slash, and then refuses to start.
    if instance.cluster and "-" not in instance.cluster and not _has_manual_options(instance):
        return configured_unit(instance)
    return own_unit(instance)


def _has_manual_options(instance: Installation) -> bool:
    """True if the server's last start had extra options that `pg_ctlcluster` would not pass."""
    lines = durable.read(instance.config.with_name("pg_ctl.conf")).splitlines()
    return bool(instance.options) and not any("-o" in line.partition("#")[0] for line in lines)


def _wait_for_last_server(instance: Installation, unit: str) -> None:
    """Wait until the old postmaster has exited and its unit is down, so that a start can work."""
    end = time.monotonic() + EXIT_S
    while time.monotonic() < end and _is_about_to_exit(instance.data):
        time.sleep(START_POLL_S)
    kill_orphaned_backends(instance.data)
    pid = durable.read(instance.data / postmaster.FILE).partition("\n")[0].lstrip("-")
    end = time.monotonic() + EXIT_S
    while time.monotonic() < end and (_is_exiting(pid) or (unit and not is_unit_down(unit))):
        time.sleep(START_POLL_S)
    if unit and not is_unit_down(unit):
        # Someone else may have started the unit meanwhile, even with another data directory.
        for member in commands.processes(lambda entry: unit_containing(int(entry.name)) == unit):
            _require_no_postmaster(member, unit)
        cancel_unit(unit)
    if unit == own_unit(instance):
        unload_unit(unit)


def _is_about_to_exit(data: Path) -> bool:
    """A postmaster removes its pid file shortly before it exits."""
    if (data / postmaster.FILE).exists():
        return False
    found = commands.processes(lambda entry: _is_server_process(entry, data))
    return not all(map(postmaster.is_child, found))


def _is_exiting(pid: str) -> bool:
    with suppress(OSError, ValueError):
        entry = Path(f"/proc/{int(pid)}")
        is_server = (entry / "comm").read_bytes() in PROCESS_NAMES
        return is_server and not (entry / "cmdline").read_bytes()
    return False


def _launch(instance: Installation, unit: str) -> AbstractContextManager[RunningProgram]:
    if unit:
        stop_after_quorumdog(unit)
        if unit == own_unit(instance):
            return commands.spawn(own_unit_command(instance))
        keep_down(unit, unit_state(unit))
        forget_failure(unit)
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
        is_over = launcher.has_exited() and (not unit or is_unit_down(unit))
        if postmaster.find(instance.data) is not None:
            return
        if is_over:
            raise AdminError(f"{_exited(instance)} ({commands.error_summary(launcher.errors)})")
        if time.monotonic() > end:
            log = log_of(instance)
            raise AdminError(f"no postmaster appeared within {LAUNCH_S:g} s; see {log}")
        time.sleep(START_POLL_S)


def wait_until_up(instance: Installation, limit_s: float) -> bool:
    """Wait for a consistent state; False after `limit_s`. Raises AdminError if the server exits."""
    end = time.monotonic() + limit_s
    while not postmaster.is_up(instance.data):
        permit.require()
        if postmaster.find(instance.data) is None:
            raise AdminError(_exited(instance))
        if time.monotonic() > end:
            return False
        time.sleep(START_POLL_S)
    return True


def _exited(instance: Installation) -> str:
    return f"the server exited during its start; see {log_of(instance)}"


def log_of(instance: Installation) -> str:
    if SYSTEMD.exists():
        return "its log and the journal"
    return "its log" if instance.cluster else str(instance.data / LOG)
