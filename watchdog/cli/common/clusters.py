"""Discovers the clusters configured on this host, and their ports and directories.

The first cluster uses /etc/quorumdog/quorumdog.conf and the default directories. An additional
cluster NAME has its configuration and key in /etc/quorumdog/NAME, its state in
/var/lib/quorumdog-NAME, its socket in /run/quorumdog-NAME, and the unit quorumdog@NAME. This module
parses with tomllib alone, so that `--cluster NAME` does not slow `status` down.
"""

import contextlib
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from watchdog.cli.common import running, salvage

DIRECTORY: Final = Path("/etc/quorumdog")
FILE_NAME: Final = "quorumdog.conf"
PORT: Final = 9000
HTTP_PORT: Final = 8780
DATA_DIR: Final = "/var/lib/quorumdog"
RUN_DIR: Final = "/run/quorumdog"
SOCKET: Final = ".s.PGPOOLWD_CMD."
LISTED_MAX: Final = 1000


class LocalCluster(NamedTuple):
    """The ports, directories and VIPs that a configuration file uses on this machine."""

    file: Path
    name: str
    ports: frozenset[int] = frozenset()
    folders: frozenset[str] = frozenset()
    vips: frozenset[str] = frozenset()


class ClusterDefaults(NamedTuple):
    """Ports and directories for a new cluster that do not collide with other local clusters."""

    port: int = PORT
    http_port: int = HTTP_PORT
    data_dir: str = DATA_DIR
    run_dir: str = RUN_DIR
    beside: tuple[LocalCluster, ...] = ()
    """The other quorumdog clusters configured on this machine."""


def instance_of(file: Path, directory: Path = DIRECTORY) -> str:
    """Return the NAME of the quorumdog@NAME unit that uses `file`, or "" if there is none."""
    is_instance = file.name == FILE_NAME and file.parent.parent == directory
    return file.parent.name if is_instance else ""


def is_standard(file: Path) -> bool:
    """Return whether `file` is the configuration of the unit quorumdog or quorumdog@NAME."""
    return file == DIRECTORY / FILE_NAME or bool(instance_of(file))


def unit_of(file: Path) -> str:
    """Return the systemd unit that uses the configuration `file`, without `.service`."""
    instance = instance_of(file)
    return f"quorumdog@{instance}" if instance else "quorumdog"


def run_dir_of(file: Path) -> str:
    """Return the default control socket directory for a configuration file, from its path alone."""
    instance = instance_of(file)
    return f"{RUN_DIR}-{instance}" if instance else RUN_DIR


def port_in(run_dir: str) -> int:
    """Return the port from the control socket's file name; 9000 unless `run_dir` has just one."""
    with contextlib.suppress(OSError):
        ports = [_port(path.name, SOCKET) for path in Path(run_dir).glob(f"{SOCKET}*")]
        if len(ports) == 1:
            return ports[0]
    return PORT


def find(name: str, directory: Path = DIRECTORY) -> Path | None:
    """Return the configuration file of the cluster `name`, or None if there is none.

    If `directory` is not readable, return the path that an additional cluster would have.
    """
    instance_file = directory / name / FILE_NAME
    with contextlib.suppress(PermissionError):
        if instance_file.exists():
            return instance_file
        if file := next((c.file for c in known(directory) if c.name == name), None):
            return file
        # The file of a running daemon may be damaged or deleted.
        files = (Path(daemon.file) for daemon in running.daemons() if daemon.cluster == name)
        files = (file for file in files if str(file).startswith(str(directory)))
        return next(files, instance_file if Path(f"{RUN_DIR}-{name}").is_dir() else None)
    return instance_file


def known(directory: Path = DIRECTORY, others: Iterable[Path] = ()) -> Iterator[LocalCluster]:
    """Yield the clusters configured in `directory`, in its subdirectories, or by files in `others`.

    Directories with a similar name, such as /etc/quorumdog2, are searched too.
    """
    similar = [
        f for f in _files_below(directory.parent) if f.parent.name.startswith(directory.name)
    ]
    files = [directory / FILE_NAME, *_files_below(directory), *similar, *others]
    for file in dict.fromkeys(files):
        found = _read(file)
        if found:
            yield found


def siblings(target: Path) -> list[Path]:
    """Return the configuration files found in the sibling directories of `target`."""
    return [file for file in _files_below(target.parent) if file.parent != target]


def free_resources(name: str, target: Path, found: Iterable[LocalCluster]) -> ClusterDefaults:
    """Return ports and directories for a new cluster in `target` that no other cluster uses."""
    others = [cluster for cluster in found if cluster.file.parent != target]
    ports = {port for cluster in others for port in cluster.ports}
    folders = {path for cluster in others for path in cluster.folders}
    instance = instance_of(target / FILE_NAME)

    def free(port: int) -> int:
        chosen = next(
            number for number in range(port, port + len(ports) + 1) if number not in ports
        )
        ports.add(chosen)
        return chosen

    def unused(default: str) -> str:
        if instance:
            return f"{default}-{instance}"
        names = [default, f"{default}-{name}"]
        names += [f"{default}-{name}-{number}" for number in range(2, len(others) + 3)]
        return next(directory for directory in names if directory not in folders)

    return ClusterDefaults(
        free(PORT),
        free(HTTP_PORT + len(others)),  # keep the default ports of the others free too
        unused(DATA_DIR),
        unused(RUN_DIR),
        tuple(others),
    )


def _files_below(directory: Path) -> list[Path]:
    try:
        with os.scandir(directory) as entries:
            names = sorted(entry.name for entry, _ in zip(entries, range(LISTED_MAX), strict=False))
    except OSError:
        return []
    return [file for name in names if _is_file(file := directory / name / FILE_NAME)]


def _is_file(file: Path) -> bool:
    return os.path.isfile(file)  # noqa: PTH113 Path.is_file can raise, this cannot


def _read(file: Path) -> LocalCluster | None:
    # The defaults are assumed for options that cannot be read.
    return _cluster(file, salvage.read(file).tables) if _is_file(file) else None


def _cluster(file: Path, data: dict[str, Any]) -> LocalCluster:
    cluster, http = _table(data, "cluster"), _table(data, "http")
    ports = [cluster.get("port", PORT)]
    if "http" in data:
        ports.append(_port(str(http.get("listen", HTTP_PORT))))
        ports += [_port(str(http["agent_check"]))] if "agent_check" in http else []
    folders = [cluster.get("data_dir", DATA_DIR), cluster.get("run_dir", RUN_DIR)]
    vips = (_table(_table(data, "vip"), name) for name in _table(data, "vip"))
    return LocalCluster(
        file,
        str(cluster.get("name", "")),
        frozenset(port for port in ports if isinstance(port, int)),
        frozenset(map(str, folders)),
        frozenset(str(vip.get("address", "")).partition("/")[0] for vip in vips),
    )


def _port(text: str, before: str = ":") -> int:
    digits = text.rpartition(before)[2]
    return int(digits) if digits.isascii() and digits.isdigit() else 0


def _table(data: dict[str, Any], name: str) -> dict[str, Any]:
    table = data.get(name, {})
    return table if isinstance(table, dict) else {}
