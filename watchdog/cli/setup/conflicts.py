"""Finds ports, directories and VIPs that two clusters configured on this machine both use."""

from collections.abc import Iterable, Iterator
from pathlib import Path

from watchdog.cli.common.clusters import LocalCluster
from watchdog.config.errors import OptionProblem
from watchdog.config.errors import Path as ConfigPath
from watchdog.config.schema import Config


def shared(config: Config, file: Path, found: Iterable[LocalCluster]) -> Iterator[OptionProblem]:
    """Yield a problem for each port, directory or VIP that another local cluster also uses."""
    own: list[tuple[ConfigPath, object]] = [
        (("cluster", "port"), config.cluster.port),
        (("cluster", "data_dir"), config.cluster.data_dir),
        (("cluster", "run_dir"), config.cluster.run_dir),
    ]
    if config.http:
        own.append((("http", "listen"), config.http.listen.port))
    if config.http and config.http.agent_check:
        own.append((("http", "agent_check"), config.http.agent_check.port))
    own += [
        (("vip", name, "address"), vip.address.partition("/")[0])
        for name, vip in config.vip.items()
    ]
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
