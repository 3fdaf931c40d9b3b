"""Determines which control socket belongs to a configuration file.

The file may have been edited, damaged or deleted since the daemon read it, so a running daemon that
was started with the file takes precedence over the file's contents. A socket that is known to
belong to another cluster is never chosen.
"""

import contextlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.cli.common import clusters, running, salvage
from watchdog.cli.common.running import RunningDaemon
from watchdog.cli.common.salvage import SalvagedConfig

SUDO: Final = "only root and members of the [ipc] group have access: try `sudo quorumdog ...`"
USE_SOCKET: Final = "specify the file with --config, or the socket with --socket"


class LocateError(Exception):
    """The control socket cannot be determined. `args` are the problem and lines of advice."""


class SocketLocation(NamedTuple):
    socket: Path
    key_file: str | None
    """The file with the key that requests must carry."""
    file_problem: str = ""
    """Why the configuration file could not be used, if the socket is therefore a guess."""


def locate(
    config: str, node: str | None, overrides: Mapping[str, str], socket: str | None
) -> SocketLocation:
    """Return the control socket for --config, --node, --set and --socket. Raises LocateError."""
    file = salvage.read(Path(config))
    daemons = running.daemons(_owners(config))
    key = file.option("ipc", "authkey_file")
    key_file = key if key and isinstance(key, str) else None
    if socket is not None:
        serving = _serving(Path(socket), daemons)
        return SocketLocation(Path(socket), serving.key_file if serving else key_file)
    given = _given(overrides)
    path = _configured_socket(Path(config), file, given)
    own = [one for one in daemons if _is_selected(one, config, node, given)]
    if chosen := own[0] if len(own) == 1 else _serving(None if file.problem else path, own):
        return SocketLocation(chosen.socket, chosen.key_file)
    if own and file.problem:
        names = ", ".join(sorted(one.node for one in own))
        raise LocateError(f"several daemons use {config}: {names}", "select one with --node")
    if path is None:
        raise LocateError(file.problem, *_advice(config, file))
    other = _serving(path, daemons)
    if other and "run_dir" not in given and _is_foreign(other, config, file, given):
        what = f"{path} belongs to the cluster {other.cluster} ({other.file})"
        raise LocateError(file.problem or f"no daemon runs with {config}", what, USE_SOCKET)
    return SocketLocation(path, key_file, file.problem)


def _owners(config: str) -> list[int]:
    """Return [UID] of the owner of `config` or else its directory, whose daemons are trusted."""
    for path in (Path(config), Path(config).parent):
        with contextlib.suppress(OSError):
            return [path.stat().st_uid]
    return []


def _given(overrides: Mapping[str, str]) -> dict[str, str]:
    """Return the [cluster] options that --set or the environment override."""
    values = {
        name: overrides.get(f"cluster.{name}")
        or os.environ.get(f"QUORUMDOG__CLUSTER__{name.upper()}")
        for name in ("name", "run_dir", "port")
    }
    return {name: value for name, value in values.items() if value}


def _configured_socket(config: Path, file: SalvagedConfig, given: Mapping[str, str]) -> Path | None:
    """Return the control socket path from the overrides `given` or else `file`; None if unknown."""
    run_dir = given.get("run_dir") or file.option("cluster", "run_dir")
    port = given.get("port") or file.option("cluster", "port")
    if not file.problem:
        return Path(str(run_dir or clusters.RUN_DIR), f"{clusters.SOCKET}{port or clusters.PORT}")
    # Users of the [ipc] group cannot read the file. With one cluster, the default is unambiguous.
    is_only = isinstance(file.error, PermissionError) and not clusters.DIRECTORY.exists()
    if not (run_dir or is_only or clusters.is_standard(config)):
        return None
    directory = str(run_dir or clusters.run_dir_of(config))
    return Path(directory, f"{clusters.SOCKET}{port or clusters.port_in(directory)}")


def _is_selected(
    daemon: RunningDaemon, config: str, node: str | None, given: Mapping[str, str]
) -> bool:
    run_dir, name = daemon.socket.parent, daemon.socket.name
    return (
        _is_same(daemon.file, config)
        and node in (None, daemon.node)
        and given.get("name") in (None, daemon.cluster)
        and _is_same(given.get("run_dir", run_dir), run_dir)
        and ("port" not in given or name == clusters.SOCKET + given["port"])
    )


def _serving(socket: Path | None, daemons: list[RunningDaemon]) -> RunningDaemon | None:
    return next((one for one in daemons if socket and _is_same(one.socket, socket)), None)


def _is_foreign(
    daemon: RunningDaemon, config: str, file: SalvagedConfig, given: Mapping[str, str]
) -> bool:
    """Return whether `daemon` uses neither `config` nor a file for the same cluster."""
    if _is_same(daemon.file, config):
        return False
    if name := given.get("name") or file.option("cluster", "name"):
        return name != daemon.cluster
    return bool(file.problem) or not file.option("cluster", "run_dir")


def _is_same(one: str | Path, other: str | Path) -> bool:
    return os.path.realpath(one) == os.path.realpath(other)


def _advice(config: str, file: SalvagedConfig) -> tuple[str, ...]:
    if isinstance(file.error, PermissionError):
        return (SUDO,)
    if file.error:
        return (USE_SOCKET,)
    return (
        f"see `quorumdog check --config {config}`",
        "no running daemon was found for this file; if there is one, use --socket",
    )
