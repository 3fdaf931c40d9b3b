"""The hosts of a cluster: a network namespace and a directory for each, removed at the end."""

import itertools
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from harness import fork_server, leftovers
from harness.deadlines import PacedInterrupt
from harness.lab import FaultLab
from harness.release import use_release
from watchdog.cli.demo.lab import Interrupt
from watchdog.cli.demo.scenario import ClusterLayout, DemoCluster, built
from watchdog.cli.setup.kernel import best_scheduling

NAMES: Final = ("alpha", "beta", "gamma", "delta", "epsilon")
NODES: Final = NAMES[:3]
_serial = itertools.count()


@dataclass(eq=False)
class Hosts:
    """Hosts on one bridge. Fixtures that run something on them extend this class."""

    lab: FaultLab
    names: tuple[str, ...]
    folder: Path
    interrupt: Interrupt

    def home(self, name: str) -> Path:
        """The directory of a host."""
        return self.folder / name

    def address(self, name: str) -> str:
        """The host's own IPv4 address."""
        return self.lab.places[name].address

    def as_client(self, *argv: str) -> list[str]:
        """The command that runs `argv` on the bridge, outside of all hosts."""
        return ["ip", "netns", "exec", self.lab.network, *argv]

    def pause(self, seconds: float) -> None:
        """Sleep, unless the run is interrupted."""
        self.interrupt.pause(seconds)

    def wait(self, what: str, condition: Callable[[], object], seconds: float) -> None:
        """Poll `condition` until it is true. Raises TooLateError."""
        self.interrupt.wait(what, lambda: bool(condition()), seconds)

    def install(self, release: str = "", **options: Any) -> DemoCluster:
        """Configure quorumdog on every host, without starting it.

        `options` are fields of ClusterLayout. In `cluster` and `tables`, `{shared}` stands for the
        directory that all hosts share. `release` is a commit to run instead of the checkout.
        """
        options["scheduling"] = options.get("scheduling") or best_scheduling()
        for key in ("cluster", "tables"):
            options[key] = options.get(key, "").replace("{shared}", str(self.folder))
        layout = ClusterLayout({name: self.address(name) for name in self.names}, **options)
        kind = fork_server.ForkingCluster if os.environ.get(fork_server.VARIABLE) else DemoCluster
        daemons = kind(self.folder, layout, self.lab, self.interrupt)
        if release:
            use_release(daemons, release)
        return daemons


@contextmanager
def create_hosts(
    names: Sequence[str] = NODES,
    *,
    outsiders: Sequence[str] = (),
    interrupt: Interrupt | None = None,
    cgroups: bool = False,
    parent: str | None = None,
    lab_type: type[FaultLab] = FaultLab,
) -> Iterator[Hosts]:
    """Create the hosts. On exit, kill their processes, and delete their files and cgroups.

    `outsiders` get a namespace on the bridge but are not part of the cluster. With `cgroups`,
    processes see this machine's mounts, including /sys/fs/cgroup. `parent` holds the directories.
    """
    folder = Path(tempfile.mkdtemp(prefix="quorumdog-test-", dir=parent))
    folder.chmod(0o755)
    lab = lab_type(f"qt{os.getpid()}x{next(_serial)}", (*names, *outsiders), keeps_cgroups=cgroups)
    try:
        with built(lab):
            yield Hosts(lab, tuple(names), folder, interrupt or PacedInterrupt(()))
    finally:
        try:
            leftovers.remove_cgroups(leftovers.tags_below(folder))
        finally:
            shutil.rmtree(folder, ignore_errors=True)
