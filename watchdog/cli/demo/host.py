"""Finds out what this machine permits, for the demo, the tests and the Makefile.

The user ID does not tell: root in a container cannot create a namespace, and an ordinary user often
can. So each feature is tried once, in a way that leaves nothing behind.

`python -m watchdog.cli.demo.host` prints the names of the available features.
"""

import enum
import os
import re
import shutil
import socket
import sys
import tempfile
from collections.abc import Collection, Iterable
from functools import cache
from typing import Final, assert_never

from watchdog.cli.demo.lab import LabError, run
from watchdog.cli.setup.kernel import scheduling_refusal
from watchdog.guardian.programs.privileged import open_exit_tracepoint, open_process_connector
from watchdog.guardian.resources import service_groups
from watchdog.system import capabilities, procfs


class Feature(enum.Enum):
    """Something that a machine may not permit. The value is its name in messages."""

    NETWORK_NAMESPACES = "network namespaces"
    NAMED_NAMESPACES = "`ip netns`"
    MOUNTS = "mounts"
    NFTABLES = "nftables"
    RAW_SOCKETS = "raw sockets"
    IPV6 = "IPv6"
    SYSCTLS = "a writable /proc/sys"
    CGROUPS = "cgroups"
    REAL_TIME = "real-time scheduling"
    LOCKED_MEMORY = "locked memory"
    OTHER_USERS = "switching users"
    PROCESS_CONNECTOR = "the process connector"
    EXIT_TRACEPOINT = "the exit tracepoint"


FOR_LAB: Final = frozenset({Feature.NAMED_NAMESPACES, Feature.RAW_SOCKETS})
"""What nodes in a `Lab` need to hold a real VIP."""
PACKAGES: Final = {
    Feature.NETWORK_NAMESPACES: {"unshare": "util-linux", "ip": "iproute2"},
    Feature.NAMED_NAMESPACES: {"unshare": "util-linux", "ip": "iproute2", "mount": "mount"},
    Feature.MOUNTS: {"unshare": "util-linux", "mount": "mount"},
    Feature.NFTABLES: {"unshare": "util-linux", "nft": "nftables"},
    Feature.OTHER_USERS: {"setpriv": "util-linux"},
}
"""The programs with which a feature is used, and their Debian packages."""
TRACEPOINT_KERNEL: Final = (6, 16)

NOBODY: Final = 65534
_PRIVATE_RUN: Final = "mount -t tmpfs -o mode=755 none /run"
USER_NAMESPACE: Final = (
    *("unshare", "--user", f"--map-user={NOBODY}", f"--map-group={NOBODY}", "--keep-caps"),
    *("--net", "--mount", "sh", "-c", f'{_PRIVATE_RUN} && ip link set lo up && exec "$@"', "sh"),
)
"""Runs the command that follows with all capabilities over a private network and a private /run.

The user does not become root there, because the daemon would then switch to users that the
namespace lacks. It becomes the overflow user, who also appears to own root's files. With any other
ID, the daemon would distrust everything below `/`.
"""
_CABLE: Final = "ip link add br0 type bridge && ip link add v0 type veth peer name v1"
_EGRESS: Final = "table netdev t { chain c { type filter hook egress device lo priority 0; }; }"


def extend_path() -> None:
    """Add the directories of `ip` and `nft`, which the PATH of an ordinary Debian user lacks."""
    path = os.get_exec_path()
    added = [directory for directory in ("/usr/sbin", "/sbin") if directory not in path]
    os.environ["PATH"] = os.pathsep.join([*path, *added])


@cache
def has(feature: Feature) -> bool:
    """Return whether this process can use `feature`."""
    try:
        return _try(feature)
    except (LabError, OSError):
        return False


def missing(features: Collection[Feature]) -> list[Feature]:
    return [feature for feature in Feature if feature in features and not has(feature)]


@cache
def in_user_namespace() -> frozenset[Feature]:
    """Return the features of a command that runs behind `USER_NAMESPACE`; none if that fails."""
    try:
        names = run([*USER_NAMESPACE, sys.executable, "-I", "-m", "watchdog.cli.demo.host"])
    except LabError:
        return frozenset()
    return frozenset(Feature[name] for name in names.split())


def _try(feature: Feature) -> bool:
    """Use the feature. Return False, or raise LabError or OSError, if that is not possible."""
    match feature:
        case Feature.NETWORK_NAMESPACES:
            run(["unshare", "--net", "sh", "-c", _CABLE])
        case Feature.NAMED_NAMESPACES:
            script = f"{_PRIVATE_RUN} && ip netns add t && ip netns exec t sh -c '{_CABLE}'"
            run(["unshare", "--mount", "sh", "-c", script])
            return os.access("/run", os.W_OK)
        case Feature.MOUNTS:
            run(["unshare", "--mount", "sh", "-c", _PRIVATE_RUN])
        case Feature.NFTABLES:
            run(["unshare", "--net", "nft", "-f", "-"], _EGRESS)
        case Feature.RAW_SOCKETS:
            socket.socket(socket.AF_PACKET, socket.SOCK_RAW).close()
        case Feature.IPV6:
            with socket.socket(socket.AF_INET6) as trial:
                trial.bind(("::1", 0))
        case Feature.SYSCTLS:
            os.close(os.open("/proc/sys/net/ipv4/ip_forward", os.O_WRONLY))
        case Feature.CGROUPS:
            if not (mount := service_groups.mount()):
                return False
            os.rmdir(tempfile.mkdtemp(prefix="trial-", dir=mount))  # noqa: PTH106 it is a string
        case Feature.REAL_TIME:
            return not any(map(scheduling_refusal, ("rt", "nice")))
        case Feature.LOCKED_MEMORY:
            return not capabilities.missing(capabilities.FOR_LOCKING_MEMORY)
        case Feature.OTHER_USERS:
            run(["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "true"])
            return not capabilities.missing(capabilities.FOR_SWITCHING_USERS)
        case Feature.PROCESS_CONNECTOR:
            os.close(open_process_connector())
            return procfs.is_first_namespace()
        case Feature.EXIT_TRACEPOINT:
            for descriptor in open_exit_tracepoint():
                os.close(descriptor)
        case _:
            assert_never(feature)
    return True


def remedy(features: Iterable[Feature], packages: Iterable[str] = ()) -> str:
    """Return how to obtain the missing `features`, and the missing Debian `packages`."""
    install, steps = set(packages), set()
    kernel = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
    for feature in features:
        programs = PACKAGES.get(feature, {})
        if absent := {package for name, package in programs.items() if not shutil.which(name)}:
            install |= absent
        elif feature is Feature.IPV6:
            steps.add("enable IPv6")
        elif feature is Feature.EXIT_TRACEPOINT and kernel < TRACEPOINT_KERNEL:
            steps.add("use Linux {}.{} or newer".format(*TRACEPOINT_KERNEL))
        else:
            steps.add("run it as root, on a host or in a privileged container")
    apt = [f"run `sudo apt install {' '.join(sorted(install))}`"] if install else []
    return "; ".join([*apt, *sorted(steps)])


if __name__ == "__main__":
    extend_path()
    print(*(feature.name for feature in Feature if has(feature)))
