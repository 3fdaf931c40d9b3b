"""Locates and reads the pid file of a service.

quorumdog may later kill the process as root. A pid is therefore accepted only if its process is
older than the file, and if the file's owner would also be allowed to kill that process.
"""

import os
import re
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from watchdog.system import procfs

TEXT_MAX: Final = 256 << 10
SLACK_S: Final = 2.0
"""Some file systems round modification times to seconds."""
_is_pid_parameter: Final = re.compile(r"(\w+_)?pid(_?file)?").fullmatch
_OF_NGINX: Final = re.compile(r"(?:^|;)[ \t]*pid\s+\"?(/[^\s;\"]+)", re.MULTILINE)
_OF_SCRIPT: Final = re.compile(r"^(\w+)=[\"']?([\w/.${}-]+)[\"']?$", re.MULTILINE)
_VARIABLE: Final = re.compile(r"\$\{?(\w+)\}?")


def of_ocf(agent: str, values: Mapping[str, str]) -> str:
    """Derive the pid file from an OCF agent's parameters and their defaults; "" if unknown."""
    if agent == "ocf:heartbeat:nginx":
        found = _OF_NGINX.search(text_of(values.get("configfile") or "/etc/nginx/nginx.conf"))
        return found[1] if found else ""
    if values.get("rundir") and values.get("pidfile_name"):
        return f"{values['rundir']}/{values['pidfile_name']}"
    files = (value for name, value in values.items() if _is_pid_parameter(name))
    return next((file for file in files if file.startswith("/")), "")


def of_init_script(file: str) -> str:
    """Return the PIDFILE of an init script, or /run/NAME.pid if it sets none."""
    known: dict[str, str] = {}
    for name, value in _OF_SCRIPT.findall(text_of(file)):
        known[name] = _VARIABLE.sub(lambda used: known.get(used[1], "$"), value)[:4096]
    found = known.get("PIDFILE", "")
    return found if found.startswith("/") and "$" not in found else f"/run/{Path(file).name}.pid"


def pid_in(file: str) -> int:
    """Return the pid in a pid file; 0 if the file is missing, stale or untrusted."""
    try:
        pid = int(text_of(file).split(maxsplit=1)[0])
        written, owner = Path(file).stat(), Path(file).lstat().st_uid
        uid = int(Path(f"/proc/{pid}/status").read_bytes().partition(b"\nUid:")[2].split()[0])
    except (OSError, ValueError, IndexError):
        return 0
    if (stat := procfs.stat(pid)) is None:
        return 0
    age_s = time.clock_gettime(time.CLOCK_BOOTTIME) - stat.start / os.sysconf("SC_CLK_TCK")
    is_older = time.time() - age_s <= written.st_mtime + SLACK_S
    return pid if pid > 1 and is_older and {owner, written.st_uid} <= {0, uid} else 0


def text_of(file: str) -> str:
    """Return the beginning of a file, without blocking on a FIFO; "" if it cannot be read."""
    try:
        descriptor = os.open(file, os.O_RDONLY | os.O_NONBLOCK)
        try:
            return os.read(descriptor, TEXT_MAX).decode("utf-8", "replace")
        finally:
            os.close(descriptor)
    except OSError:
        return ""
