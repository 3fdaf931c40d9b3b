"""`make bench ARGS='--only "postgres ha"'`: measure the time without a committed INSERT.

Three kinds of fault are injected repeatedly. After each, the cluster recovers until both standbys
stream and it reports itself healthy. One cluster runs at a time.
"""

import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from bench.ha import patroni, quorumdog
from bench.ha.outage import Outage, after_loss, after_switchover
from bench.ha.testbed import EVERY_MS, FOLDER, LOAD_SAYS, DatabaseTestbed, make_template, opened
from watchdog.cli.demo.interrupt import Interrupt, TooLateError
from watchdog.cli.demo.journal import now_ns
from watchdog.cli.demo.lab import LabError

REPS: Final = 3
BUFFERS_MIB: Final = 2048
FAULTS: Final = ("server killed", "silent machine", "switchover")
READY_S: Final = 90.0
WITHIN_S: Final = 60.0
CALM_S: Final = 1.0
"""How long the load runs on a whole cluster before each fault."""
CLUSTERS_MAX: Final = 3


class Peer(Protocol):
    """The interface of a PostgreSQL cluster manager under test."""

    packages: Sequence[str]
    hosts: Sequence[str]
    """Where a client writes."""

    def start(self) -> None:
        """Start the cluster manager and the servers."""

    def is_ready(self) -> bool:
        """Return whether the cluster reports itself healthy."""

    def switchover(self, node: str) -> None:
        """Move the primary away from a node, as an operator does."""

    def stop(self) -> None:
        """End it."""


class Variant(NamedTuple):
    """A cluster manager with one set of settings."""

    peer: str
    name: str
    make: Callable[[DatabaseTestbed], Peer]
    packages: Sequence[str]
    says: str


def _patroni(name: str, settings: patroni.Settings) -> Variant:
    says = f"Patroni {patroni.VERSION}: " + ", ".join(
        f"{key} {value}" for key, value in settings._asdict().items()
    )
    make = partial(patroni.Patroni, settings=settings)
    return Variant("patroni", name, make, patroni.Patroni.packages, says)


OURS: Final = Variant(
    "quorumdog", "default", partial(quorumdog.Quorumdog, timing="default"), (), "timing default"
)
VARIANTS: Final = (OURS, _patroni("default", patroni.DEFAULT), _patroni("tuned", patroni.TUNED))


def measure(
    reps: int, buffers_mib: int, wanted: frozenset[str] = frozenset(), release: str = ""
) -> dict[str, Any]:
    """Measure all variants, or those of the selected peers. `release` adds an older commit."""
    variants = [one for one in VARIANTS if not wanted or one.peer in wanted]
    if release:
        make = partial(quorumdog.Quorumdog, timing="default", release=release)
        variants.insert(1, OURS._replace(name=release, make=make))
    require(variants)
    if not wanted or "patroni" in wanted:
        patroni.install()
    interrupt = Interrupt()
    folder = Path(tempfile.mkdtemp(prefix="quorumdog-ha-template-", dir=FOLDER))
    folder.chmod(0o755)
    try:
        template = folder / "pg"
        make_template(template, buffers_mib)
        rows = [_measure_variant(one, reps, template, interrupt) for one in variants]
        interrupt.check()
    finally:
        interrupt.release()
        shutil.rmtree(folder, ignore_errors=True)
    return {
        "reps": reps,
        "shared_buffers_mib": buffers_mib,
        "load": LOAD_SAYS,
        "client_inserts_every_ms": EVERY_MS,
        "holders_most": 1,
        "rows": rows,
    }


def require(variants: Sequence[Variant]) -> None:
    """Raise LabError that names the packages to install."""
    needed = sorted({name for one in variants for name in one.packages})
    if missing := [name for name in needed if not _version(name)]:
        words = " ".join(missing)
        raise LabError(f"missing packages; type: apt install --no-install-recommends {words}")


def _version(package: str) -> str:
    words = ["dpkg-query", "-W", "-f", "${db:Status-Status} ${Version}", package]
    try:
        said = subprocess.run(words, capture_output=True, text=True, check=False).stdout
    except OSError:
        return ""
    status, _, version = said.partition(" ")
    return version if status == "installed" else ""


def _measure_variant(
    variant: Variant, reps: int, template: Path, interrupt: Interrupt
) -> dict[str, Any]:
    """Inject each fault `reps` times, replacing a cluster that does not recover."""
    began, pending = time.monotonic(), [*FAULTS] * reps
    results: dict[str, list[dict[str, Any]]] = {fault: [] for fault in FAULTS}
    problems: list[str] = []
    while pending and len(problems) < CLUSTERS_MAX:
        with opened(interrupt) as site:
            peer = variant.make(site)
            try:
                site.copy(template)
                peer.start()
                site.write_to(peer.hosts)
                while pending:
                    results[pending[0]].append(_fault(site, peer, pending[0]))
                    del pending[0]
            except (LabError, TooLateError) as error:
                problems.append(str(error))
            finally:
                peer.stop()
    if pending:
        problems.append(f"{len(pending)} faults were not injected")
    return {
        "peer": variant.peer,
        "variant": variant.name,
        "settings": variant.says,
        "versions": {name: _version(name) for name in variant.packages},
        "faults": results,
        "problems": problems,
        "seconds": round(time.monotonic() - began, 1),
    }


def _fault(site: DatabaseTestbed, peer: Peer, fault: str) -> dict[str, Any]:
    """Wait until the cluster is healthy, inject one fault, and undo it."""
    waited = time.monotonic()
    site.wait("whole cluster", lambda: site.has_followers() and peer.is_ready(), READY_S)
    ready_s = round(time.monotonic() - waited, 1)
    old = site.primary()
    try:
        with site.busy(old):
            site.interrupt.pause(CALM_S)
            outage = _outage(site, fault, old, _break(site, peer, fault, old))
    finally:
        if fault == "silent machine":
            site.lab.heal(old)
    return {
        "from": old,
        "to": site.node_of(outage.by),
        "seconds": outage.seconds,
        "waited_before_s": ready_s,
    }


def _break(site: DatabaseTestbed, peer: Peer, fault: str, old: str) -> int:
    """Inject the fault. Return the time at which the primary was lost or asked to move."""
    if fault == "server killed":
        return site.kill_server(old)
    if fault == "silent machine":
        site.lab.cut(old)
        return now_ns()
    at_ns = now_ns()
    peer.switchover(old)
    return at_ns


def _outage(site: DatabaseTestbed, fault: str, old: str, at_ns: int) -> Outage:
    """Wait for the next committed INSERT. Raises TooLateError."""
    found: list[Outage] = []

    def is_over() -> bool:
        commits = site.commits(at_ns - int(CALM_S * 1e9))
        if fault == "switchover":
            outage = after_switchover(commits, at_ns, str(site.data(old)))
        else:
            outage = after_loss(commits, at_ns)
        found.extend([outage] if outage else [])
        return outage is not None

    site.wait(f"an INSERT after: {fault}", is_over, WITHIN_S)
    return found[-1]


def table(run: Mapping[str, Any]) -> str:
    """Format the results as a table."""
    lines = [
        "",
        f"PostgreSQL with two standbys: seconds without a committed INSERT, {run['reps']} times",
        f"({run['shared_buffers_mib']} MiB of shared_buffers; {run['load']})",
        f"{'':18}" + "".join(f"{fault:>20}" for fault in FAULTS),
        f"{'':18}" + f"{'median':>12}{'worst':>8}" * len(FAULTS),
        *(line for row in run["rows"] for line in _lines(row)),
    ]
    return "\n".join(lines)


def _lines(row: Mapping[str, Any]) -> Iterator[str]:
    cells = ""
    for fault in FAULTS:
        seconds = [one["seconds"] for one in row["faults"][fault]]
        middle = f"{statistics.median(seconds):.2f}" if seconds else "-"
        worst = f"{max(seconds):.2f}" if seconds else "-"
        cells += f"{middle:>12}{worst:>8}"
    yield f"{row['peer'] + ' ' + row['variant']:18}{cells}"
    yield f"    {row['settings']}"
    yield from (f"    {problem}" for problem in row["problems"])
