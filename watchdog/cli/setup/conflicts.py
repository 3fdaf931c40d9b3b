"""Finds ports, directories and VIPs of this node that something else on this machine uses.

Other clusters are found by their configuration files. The tests for running programs are meaningful
only while this node's own daemon is stopped (`is_active`).
"""

import errno
import socket
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from watchdog.cli.common import clusters
from watchdog.cli.common.clusters import LocalCluster
from watchdog.config.errors import OptionPath, OptionProblem
from watchdog.config.schema import Config
from watchdog.guardian import directories
from watchdog.plan.model import NodePlan, Plan


def shared(config: Config, file: Path, found: Iterable[LocalCluster]) -> Iterator[OptionProblem]:
    """Yield a problem for each port, directory or VIP that another local cluster also uses."""
    own: list[tuple[OptionPath, object]] = [
        (("cluster", "port"), config.cluster.port),
        (("cluster", "data_dir"), config.cluster.data_dir),
        (("cluster", "run_dir"), config.cluster.run_dir),
    ]
    if config.http:
        own.append((("http", "listen"), config.http.listen.port))
    if config.http and config.http.agent_check:
        own.append((("http", "agent_check"), config.http.agent_check.port))
    own += [(("vip", name, "address"), vip.ip) for name, vip in config.vip.items()]
    for other in found:
        if other.name == config.cluster.name or other.file == file:
            continue
        for path, value in own:
            if value in other.ports | other.folders | other.vips:
                yield OptionProblem(
                    path,
                    f"`{'.'.join(path)}` {value} is also used by the cluster {other.name} "
                    f"({other.file})",
                    "two daemons on one machine cannot share it",
                    "`quorumdog init --name NAME` writes a configuration with "
                    "its own ports and directories",
                )


OWN_FILE: Final = "stop the other daemon, or use `quorumdog init --name NAME` for a second cluster"


def is_active(node: NodePlan) -> bool:
    """Return whether the daemon of this data directory runs, or has left processes behind."""
    return directories.is_running(node.data_dir) or directories.is_held(
        node.data_dir, directories.NODE_LOCK
    )


def runs_elsewhere(node: NodePlan, file: str) -> bool:
    """Return whether this node's daemon is running, even if with another data directory.

    A daemon counts if it was started with `file`, or has the same cluster name and port.
    """
    same = node.cluster, Path(node.ipc.path).name
    return any(
        (one.cluster, one.socket.name) == same or Path(one.file).resolve() == Path(file).resolve()
        for one in clusters.daemons()
        if one.node == node.name
    )


def port_problem(node: NodePlan) -> OptionProblem | None:
    """Report if the port for the other nodes cannot be bound, for TCP or UDP."""
    family = socket.AF_INET6 if ":" in node.listen else socket.AF_INET
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        try:
            with socket.socket(family, kind) as trial:
                # Two simultaneous trials must not conflict with each other.
                trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                trial.bind((node.listen, node.port))
        except OSError as error:
            if error.errno != errno.EADDRNOTAVAIL:  # the daemon waits for its address
                reason = (error.strerror or str(error)).lower()
                return OptionProblem(
                    ("cluster", "port"),
                    f"cannot listen on {node.listen} port {node.port}: {reason}",
                    hint=f"see `ss -ltunp sport = {node.port}`, or set [cluster] port on all nodes",
                )
    return None


def other_daemons(plan: Plan) -> Iterator[OptionProblem]:
    """Report the run directory and the VIPs, if another daemon on this machine has locked them."""
    run_dir = plan.node.run_dir
    if directories.is_held(run_dir, directories.RUN_LOCK):
        what = f"another quorumdog runs with this run directory: {run_dir}"
        yield OptionProblem(("cluster", "run_dir"), what, "", OWN_FILE)
    for vip in plan.held_vips:
        if directories.is_reserved(vip):
            what = f"another quorumdog on this machine has the VIP {vip.address}"
            yield OptionProblem(("vip", vip.name, "address"), what, "", OWN_FILE)
