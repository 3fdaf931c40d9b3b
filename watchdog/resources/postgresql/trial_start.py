"""Lets the installed `postgres` judge the configuration that its next start would use.

Since version 15, `postgres -C shared_memory_size` does the first part of a start: it checks the
settings against each other and against the control file, and loads the preloaded libraries and the
TLS files. It exits before it allocates memory or opens a socket. Earlier versions only validate
each setting.

That command locks its data directory, so it gets a scratch directory with a copy of the control
file. The real one is only read. A failure that this substitute or the keeper's sandbox could have
caused is not evidence. The functions block.
"""

import os
import re
import shutil
import subprocess
from collections.abc import Collection, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from watchdog.conditions import postgresql_latent as latent
from watchdog.conditions.model import Report
from watchdog.resources.postgresql import files, postmaster
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.rules import control_data, forecast, settings
from watchdog.resources.postgresql.rules.requirements import TLS_PATHS
from watchdog.resources.postgresql.server_files import Configuration
from watchdog.system import bounded, libc

LIMIT_S: Final = 5.0
COMPUTES_SINCE: Final = 15
PRELOAD: Final = "shared_preload_libraries"
RECEIVER: Final = "libpqwalreceiver"
"""Every standby needs this library and its dependencies, but a primary never loads them."""
PLAIN_MESSAGES: Final = (
    "lc_messages=C",
    "log_line_prefix=",
    "log_destination=stderr",
    "log_error_verbosity=terse",
)
_inconclusive: Final = re.compile(
    "Permission denied|not permitted|lock file|out of memory|failed to map|max_stack_depth"
    "|could not open configuration|could not access"
)
_unloadable: Final = re.compile("could not load library|incompatible library")


def problems(
    data: Path, server: Postmaster, config: Configuration, hidden: Mapping[str, bytes]
) -> list[Report]:
    """Return why the next start would fail. Raises OSError or ValueError if that is unknown.

    `hidden` has the TLS files that only the server can read, by setting. They never reach a disk.
    """
    coming = config.coming
    # A relative path would refer to the scratch directory.
    paths = filter(coming.get, ("config_file", *TLS_PATHS))
    values = [f"{name}={data.absolute() / coming[name]}" for name in paths]
    if coming["ssl_passphrase_command"]:  # it may prompt an operator
        values.append("ssl=off")
    with ExitStack() as stack:
        copies = {}
        for name, content in hidden.items():
            descriptor = libc.memfd_create(name)
            stack.callback(os.close, descriptor)
            os.fchmod(descriptor, 0o600)
            os.write(descriptor, content)
            copies[descriptor] = coming[name]
            values.append(f"{name}=/proc/self/fd/{descriptor}")
        run = partial(_run, data, server, data / coming["config_file"], copies, *values)
        libraries = ",".join(filter(str.strip, (coming[PRELOAD], RECEIVER)))
        output, error = run(f"{PRELOAD}={libraries}")
        if error and not _unloadable.search(error):
            # An extension may miss its files in the scratch directory, or a read was torn.
            with_libraries = error
            output, error = run(f"{PRELOAD}={RECEIVER}")
            if not error and coming[PRELOAD] != config.running[PRELOAD]:
                raise OSError(with_libraries)  # no real start has loaded this list either
    for descriptor, path in copies.items():
        error = error.replace(f'"/proc/self/fd/{descriptor}"', f'"{path}"')
    if _inconclusive.search(error):
        raise OSError(error)
    if error:
        fault = latent.RECEIVER_FAILS if RECEIVER in error else latent.START_FAILS
        return [fault.report(error=error)]
    if server.version < COMPUTES_SINCE or _may_overcommit(coming):
        return []
    rows = map(str.split, Path("/proc/meminfo").read_text(encoding="ascii").splitlines())
    memory = {name.rstrip(":"): int(value) for name, value, *_ in rows}
    return [*forecast.memory_problems(int(output), coming, memory)]


def _may_overcommit(coming: Mapping[str, str]) -> bool:
    if forecast.needs_huge_pages(coming):
        return int(Path("/proc/sys/vm/nr_overcommit_hugepages").read_bytes()) > 0
    return int(Path("/proc/sys/vm/overcommit_memory").read_bytes()) == 1


def _run(
    data: Path, server: Postmaster, config: Path, descriptors: Collection[int], *overrides: str
) -> tuple[str, str]:
    """Return the program's output, and its error message if it has failed."""
    uid = os.geteuid() or data.stat().st_uid
    started, credentials = postmaster.last_start(data, uid), files.credentials(uid)
    program = postmaster.bin_directory(str(server.version), *started[:1]) / "postgres"
    name = "shared_memory_size" if server.version >= COMPUTES_SINCE else "port"
    kept = settings.next_options(started[1:], os.fsdecode(bounded.read_bytes(config)))
    with TemporaryDirectory(prefix="quorumdog-trial-") as scratch:
        _fill(Path(scratch), data, uid)
        values = f"data_directory={scratch}", "fsync=off", *overrides
        options = (f"--{one}" for one in (*values, *PLAIN_MESSAGES))
        try:
            done = subprocess.run(
                [program, "-C", name, "-D", scratch, *kept, *options],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                errors="replace",
                env=_environment_of(server),
                cwd="/",
                pass_fds=descriptors,
                start_new_session=True,  # OpenSSL would ask a terminal for a passphrase
                timeout=LIMIT_S,
                check=False,
                **credentials,
            )
        except subprocess.TimeoutExpired:
            raise TimeoutError(f"{program} did not finish within {LIMIT_S:g} s") from None
    if done.returncode < 0:
        raise ChildProcessError(f"{program} was killed by signal {-done.returncode}")
    if done.returncode and not done.stderr.strip():
        raise ChildProcessError(f"{program} exited with status {done.returncode}")
    # The last message may only say that a file has errors, and the one before it which.
    lines = done.stderr.replace(scratch, str(data)).splitlines()[-2:] if done.returncode else []
    return done.stdout, "; ".join(re.sub(r"^.*?(LOG|FATAL):  ", "", line) for line in lines)


def _environment_of(server: Postmaster) -> dict[bytes, bytes]:
    """OpenSSL, the dynamic linker and any extension may depend on the server's variables."""
    entries = Path(f"/proc/{server.pid}/environ").read_bytes().split(b"\0")
    pairs = (entry.partition(b"=") for entry in entries)
    return {name: value for name, _, value in pairs if name not in (b"", b"NOTIFY_SOCKET")}


def _fill(scratch: Path, data: Path, uid: int) -> None:
    (scratch / "global").mkdir()
    (scratch / settings.AUTO_CONF).symlink_to(data.absolute() / settings.AUTO_CONF)
    for name in ("PG_VERSION", control_data.CONTROL_FILE):
        shutil.copyfile(data / name, scratch / name)
    for name in ("PG_VERSION", control_data.CONTROL_FILE, "global", ""):
        if os.geteuid() != uid:
            os.chown(scratch / name, uid, -1)
