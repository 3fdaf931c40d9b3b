"""Operator actions on a test cluster: edit the configuration, restart a node, run a command."""

import subprocess
from dataclasses import replace

from harness.cluster import SystemCluster
from watchdog.cli.demo.lab import TooLateError
from watchdog.cli.demo.scenario import ClusterLayout

VERB_S = 40.0


def quorumdog(cluster: SystemCluster, name: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Run a command on the machine of a node, with its configuration."""
    verb, *more = words
    config = ["--config", str(cluster.cluster.config(name))]
    return subprocess.run(
        cluster.cluster.command(name, verb, *config, *more),
        capture_output=True,
        text=True,
        check=False,
        timeout=VERB_S,
    )


def configure(cluster: SystemCluster, name: str, layout: ClusterLayout) -> None:
    """Give one node another file. It is read at the next start."""
    folder = cluster.cluster.folder
    text = layout.text(folder / "authkey", folder / name)
    cluster.cluster.config(name).write_text(text, encoding="utf-8")


def members_only(layout: ClusterLayout, names: tuple[str, ...]) -> ClusterLayout:
    """The same file with fewer nodes."""
    return replace(layout, addresses={name: layout.addresses[name] for name in names})


def restart(cluster: SystemCluster, name: str, *options: str) -> None:
    """Stop a node as systemd does, and start it again."""
    assert cluster.stop(name) == 0, cluster.log(name)
    cluster.start(name, *options)


def is_back(cluster: SystemCluster, name: str) -> bool:
    """Return whether a restarted node has rejoined and all nodes are connected."""
    bodies = [cluster.cluster.status(other) for other in cluster.names]
    if not all(body and all(row["reachable"] for row in body["nodes"]) for body in bodies):
        return False
    body = bodies[cluster.names.index(name)]
    assert body is not None
    return body["state"] in {"STANDBY", "COORDINATOR"} and body["coordinator"] is not None


def complaints(cluster, name) -> set[str]:
    """Return the codes of all problems and warnings, except for those about the test machine."""
    listed = cluster.status(name)["failover"]["problems"]
    return {one["code"] for one in listed if one["severity"] != "note"} - {"warning", "disk_slow"}


def expect_no_complaints(cluster) -> None:
    """An ordinary healthy setup must have no problem and no warning on any node."""

    def is_clean() -> bool:
        return not any(complaints(cluster, name) for name in cluster.names)

    try:
        cluster.wait("no problem or warning", is_clean, 60)
    except TooLateError as error:
        for name in cluster.names:
            error.add_note(f"{name} reports {cluster.status(name)['failover']['problems']}")
        raise
