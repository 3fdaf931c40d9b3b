"""Controls the server's systemd unit. All functions raise AdminError."""

import os
import re
import time
import zlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from watchdog.resources.postgresql.admin import durable, standby
from watchdog.resources.postgresql.admin.commands import KILL_S, POLL_S, run
from watchdog.resources.postgresql.admin.installation import Installation
from watchdog.resources.postgresql.admin.owner import AdminError, as_root

SYSTEMD: Final = Path("/run/systemd/system")
PERSISTENT: Final = Path("/etc/systemd/system")
OWN_UNIT: Final = "quorumdog-postgresql"
STOP_ORDER: Final = "quorumdog-stop-order"
DAEMONS: Final = ("quorumdog.service", "quorumdog@*.service")
STATE: Final = ("MainPID", "Restart", "UnitFileState", "ActiveState", "Job")
_unit: Final = re.compile(
    r"^(?:0:|\d+:name=systemd):.*/([^/\n]+\.(?:service|scope))$", re.MULTILINE
)


def containing(pid: int) -> str:
    """Return the service or scope in which a process runs; "" if none. Raises OSError."""
    found = _unit.search(Path(f"/proc/{pid}/cgroup").read_text(encoding="utf-8"))
    return found[1] if found else ""


def state_of(unit: str) -> dict[str, str]:
    output = run("systemctl", "show", f"--property={','.join(STATE)}", "--", unit)
    pairs = (line.partition("=") for line in output.splitlines())
    return dict.fromkeys(STATE, "") | {name: value for name, _, value in pairs}


def is_down(unit: str) -> bool:
    """Return True if the unit has no process, and no job that could start one."""
    state = state_of(unit)
    return state["ActiveState"] in ("inactive", "failed") and not state["Job"]


def cancel(unit: str) -> None:
    """Stop and kill the unit, and cancel any start job that `systemctl start` has left behind."""
    end = time.monotonic() + KILL_S
    while not is_down(unit):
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
        _drop_in(unit).parent.mkdir(exist_ok=True)
        _drop_in(unit).write_text("[Service]\nRestart=no\n", encoding="utf-8")
    run("systemctl", "daemon-reload")


def allow_restarts(unit: str) -> None:
    """Remove the drop-in that disabled the unit's Restart=."""
    with as_root():
        if _drop_in(unit).exists():
            _drop_in(unit).unlink()
            run("systemctl", "daemon-reload")


def _drop_in(unit: str) -> Path:
    return SYSTEMD / f"{unit}.d/quorumdog.conf"


def configured_for(instance: Installation) -> str:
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


def guard(unit: str, data: Path) -> None:
    """Install a drop-in that keeps the unit from starting the server as a primary after a reboot.

    It requires `standby.signal`, or a marker file that each call creates and a reboot removes.
    """
    file, adopted = _guard_files(unit)
    signal = str(data / standby.SIGNAL).replace("%", "%%")
    text = f"[Unit]\nConditionPathExists=|{signal}\nConditionPathExists=|{adopted}\n"
    with as_root():
        adopted.touch()
        if durable.read(file) != text and os.access(PERSISTENT, os.W_OK):
            durable.make_directory(file.parent, mode=0o755)
            durable.write(file, text, mode=0o644)
            run("systemctl", "daemon-reload")


def unguard(unit: str) -> None:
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
    if is_down(name):
        args = ["--quiet", "--collect", "--no-block", "--remain-after-exit", f"--unit={name}"]
        args += [f"--property=After={unit}", f"--property=Before={daemons}"]
        with suppress(AdminError):  # the shutdown has begun
            run("systemd-run", *args, f"--description=Stop quorumdog before {unit}", "/bin/true")


def unload(unit: str) -> None:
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
    options += [f"--uid={instance.owner.name}", "--description=PostgreSQL, started by quorumdog"]
    values = "KillMode=mixed", "KillSignal=SIGINT", "TimeoutStopSec=1h", "OOMScoreAdjust=-900"
    options += [f"--property={value}" for value in (*values, f"EnvironmentFile={file}")]
    options += ["--setenv=PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj"]
    arguments = [arg.replace("$", "$$") for arg in instance.location_args]
    return ["systemd-run", *options, "--", instance.program("postgres"), *arguments]
