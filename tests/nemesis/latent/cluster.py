"""A new cluster for one trial, with the features that its faults need.

Unlike in other nemesis runs, `on_conflict` has its default, because a VIP conflict is one of the
things that prevent a failover. Each node has a key file of its own.
"""

import os
import shutil
import signal
import subprocess
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from harness.processes import put_script
from harness.slow_disk import slow_disk
from tests.nemesis.latent.fault import Feature
from tests.nemesis.testbed import HOOKS, NemesisTestbed, Topology, opened
from watchdog.cli.demo.lab import INTERFACE, SUBNET, run
from watchdog.guardian.directories import group_tag_of
from watchdog.guardian.resources import service_groups

PRIVATE_INTERFACE: Final = "eth1"
PRIVATE_SUBNET: Final = "10.78.0"
COMMAND_S: Final = 30.0
CHECK: Final = '[check.flag]\nfile = "{home}/healthy"\n'
SERVICE: Final = '[service.app]\nagent = "{home}/agent"\n'
AGENT: Final = """
case $1 in
start) : > "$0.started" ;;
stop) rm -f "$0.started" ;;
status) [ -e "$0.started" ] || exit 3 ;;
esac
"""


@contextmanager
def opened_with(nodes: str, features: Collection[Feature], timing: str) -> Iterator[NemesisTestbed]:
    """Run a cluster, and yield it once it is healthy."""
    # With two servers, synchronous replication would block all commits after a failover.
    replication = "sync" if nodes == "3" else "async"
    shape = Topology(
        nodes,
        kind="disk" if Feature.DISK in features else "plain",
        timing=timing,
        postgresql=replication if Feature.POSTGRESQL in features else "",
    )
    with ExitStack() as cleanup, opened(shape, partial(_prepare, features, cleanup)) as testbed:
        for name in testbed.names:
            cleanup.enter_context(_cgroups_removed(testbed.home(name) / "data"))
        yield testbed


def _prepare(features: Collection[Feature], cleanup: ExitStack, testbed: NemesisTestbed) -> None:
    daemons = testbed.cluster.cluster
    layout = daemons.layout
    if Feature.PRIVATE_NETWORK in features:
        layout = replace(layout, addresses=_add_private_network(testbed))
    tables = {Feature.HOOKS: HOOKS, Feature.SERVICE: SERVICE}
    extra = "".join(text for feature, text in tables.items() if feature in features)
    daemons.layout = replace(layout, tables=CHECK + extra + layout.tables)
    for name in testbed.names:
        home = testbed.home(name)
        shutil.copy(testbed.folder / "authkey", home / "authkey")
        if Feature.SLOW_FSYNC in features:
            testbed.slow_disks[name] = cleanup.enter_context(slow_disk())
        (home / "healthy").touch()
        put_script(home / "agent", AGENT)
        put_script(home / "fence", "exit 0")
        options = (
            f'fence = ["{home}/fence"]\nfence_delay = "0s"' if Feature.FENCE in features else ""
        )
        text = replace(daemons.layout, cluster=options).text(home / "authkey", home)
        daemons.config(name).write_text(text, encoding="utf-8")


def _add_private_network(testbed: NemesisTestbed) -> dict[str, str]:
    """Connect the nodes to a second bridge, and return their addresses on it."""
    lab = testbed.cluster.lab
    ip(lab.network, "link add br1 type bridge forward_delay 0", "link set br1 up")
    addresses = {}
    for name in testbed.names:
        place = lab.places[name]
        addresses[name] = place.address.replace(SUBNET, PRIVATE_SUBNET)
        ip(
            lab.network,
            f"link add q-{name} type veth peer name {PRIVATE_INTERFACE} netns {place.namespace}",
            f"link set q-{name} master br1 up",
        )
        ip(
            place.namespace,
            f"addr add {addresses[name]}/24 dev {PRIVATE_INTERFACE}",
            f"link set {PRIVATE_INTERFACE} up",
        )
    return addresses


@contextmanager
def _cgroups_removed(data_dir: Path) -> Iterator[None]:
    """On exit, remove the empty cgroups that a killed daemon has left behind."""
    # Their names are derived from the inode, so no other cluster may reuse it until then.
    descriptor = os.open(data_dir, os.O_PATH)
    tag = group_tag_of(str(data_dir))
    try:
        yield
    finally:
        parent = Path(service_groups.ServiceGroups(service_groups.PREFIX + tag).root).parent
        for group in parent.glob(f"quorumdog-*{tag}"):
            service_groups.remove(str(group))
        os.close(descriptor)


def ip(namespace: str, *commands: str) -> None:
    """Run `ip` commands in a network namespace. Raises LabError."""
    run(["ip", "-n", namespace, "-batch", "-"], "\n".join(commands) + "\n")


def namespace_of(testbed: NemesisTestbed, name: str) -> str:
    return testbed.cluster.lab.places[name].namespace


def quorumdog(testbed: NemesisTestbed, name: str, *words: str) -> subprocess.CompletedProcess[str]:
    """Run a command on a node. `status` gets the socket, because a fault may remove the file."""
    daemons = testbed.cluster.cluster
    option, path = (
        ("--socket", daemons.socket) if words[0] == "status" else ("--config", daemons.config)
    )
    command = daemons.command(name, *words, option, str(path(name)))
    return subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_S, check=False)


def power_off(testbed: NemesisTestbed, name: str) -> None:
    """End a machine without a last packet. Its switch port keeps its carrier."""
    testbed.signal(name, signal.SIGSTOP)
    is_private = testbed.cluster.cluster.layout.addresses[name].startswith(PRIVATE_SUBNET)
    interfaces = (INTERFACE, PRIVATE_INTERFACE) if is_private else (INTERFACE,)
    ip(namespace_of(testbed, name), *(f"addr flush dev {one}" for one in interfaces))
    testbed.signal(name, signal.SIGKILL)
