"""Runs the demo as root, with network namespaces, a real VIP and a client that probes the VIP."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from watchdog.cli.demo.cluster import ClusterLayout, DemoCluster, DemoServices
from watchdog.cli.demo.interrupt import Interrupt
from watchdog.cli.demo.journal import Journal
from watchdog.cli.demo.lab import VIP, VIP6, Lab, LabError
from watchdog.cli.demo.observer_loop import ObserverSpec
from watchdog.cli.demo.scenario import DemoContext

ASK_MS: Final = 5
END_S: Final = 5.0


class ObserverProcess:
    """The child process that records address changes and probes the VIP."""

    def __init__(self, spec: ObserverSpec) -> None:
        command = [sys.executable, "-I", "-m", "watchdog.cli.demo.observe", spec.to_json()]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
        )
        assert self._process.stdout is not None
        if not self._process.stdout.readline():
            self.close()
            raise LabError("the observer did not start; its error is above")

    def close(self) -> None:
        """Stop the observer process by closing its stdin; kill it if it does not exit in time."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.close()
        try:
            self._process.wait(END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._process.stdout.close()


@contextmanager
def built(lab: Lab) -> Iterator[None]:
    """Build `lab`, and destroy it on exit together with all processes in it."""
    try:
        lab.build()
        yield
    finally:
        for error in lab.destroy():
            print(f"could not clean up: {error}", file=sys.stderr)


@contextmanager
def observed(
    lab: Lab, journal: Path, vips: tuple[str, ...], *, serves: bool = True
) -> Iterator[None]:
    """Record VIP moves in `lab` from a child process; with `serves` it also answers on the VIPs."""
    nodes = {place.nsid: (place.name, place.namespace) for place in lab.places.values()}
    observer = ObserverProcess(ObserverSpec(str(journal), lab.network, nodes, vips, ASK_MS, serves))
    try:
        yield
    finally:
        observer.close()


@contextmanager
def scene(
    folder: Path,
    names: tuple[str, ...],
    scheduling: str,
    interrupt: Interrupt,
    say: Callable[[str], None],
    prefix: str,
) -> Iterator[DemoContext]:
    journal = Journal(folder / "observations.jsonl")
    addresses = (VIP, VIP6)
    lab = Lab(prefix, names)
    with built(lab):
        layout = ClusterLayout(
            {name: place.address for name, place in lab.places.items()},
            vips=(f"{VIP}/24", f"{VIP6}/64"),
            scheduling=scheduling,
            has_service=True,
        )
        cluster = DemoCluster(folder, layout, lab, interrupt)
        services = DemoServices(cluster, (VIP,))

        def plant(name: str, up: bool) -> None:
            change = lab.add_address if up else lab.remove_address
            change(name, f"{VIP}/24")

        with observed(lab, journal.path, addresses, serves=False):
            journal.write("start", mode="namespaces", vips=list(addresses), nodes=list(names))
            try:
                yield DemoContext(cluster, journal, lab.cut, lab.heal, plant, say, services)
            finally:
                end(cluster, journal)
                services.end()


def end(cluster: DemoCluster, journal: Journal) -> None:
    """Record the end of the demo and stop the nodes; the shutdown is not counted as an outage."""
    journal.write("end")
    for name in cluster.stop_all():
        journal.write("problem", text=f"{name} did not stop in time and was killed")
