"""`make bench ARGS='--only "postgres ha"'`: measure the time without a committed INSERT.

Three kinds of fault are injected repeatedly. After each, the cluster recovers until both standbys
stream and it reports itself healthy. One cluster runs at a time.

The idle cost is measured first, on all variants at once, because the machine's speed varies.
"""

import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from bench.ha import patroni, phases, quorumdog
from bench.ha.outage import Outage, after_loss, after_switchover
from bench.ha.testbed import EVERY_MS, FOLDER, LOAD_SAYS, DatabaseTestbed, make_template, opened
from watchdog.cli.demo.lab import Interrupt, LabError, TooLateError
from watchdog.cli.demo.observer import now_ns

REPS: Final = 7
IDLE_S: Final = 120.0
"""The interval of quorumdog's rarest costly probes."""
SETTLE_S: Final = 75.0
"""How long new clusters run first. quorumdog probes more often for a minute after any change."""
BUFFERS_MIB: Final = 2048
FAULTS: Final = ("server killed", "silent machine", "switchover")
READY_S: Final = 60.0
WITHIN_S: Final = 60.0
CALM_S: Final = 1.0
"""How long the load runs on a whole cluster before each fault."""
CLUSTERS_MAX: Final = 5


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

    @property
    def label(self) -> str:
        return f"{self.peer}-{self.name}"


def _patroni(name: str, settings: patroni.Settings) -> Variant:
    says = f"Patroni {patroni.VERSION}: " + ", ".join(
        f"{key} {value}" for key, value in settings._asdict().items()
    )
    make = partial(patroni.Patroni, settings=settings)
    return Variant("patroni", name, make, patroni.Patroni.packages, says)


def _ours(timing: str, release: str = "") -> Variant:
    make = partial(quorumdog.PreparedQuorumdog, timing=timing, release=release)
    return Variant(OURS, release or timing, make, (), f"init --postgresql --timing {timing}")


OURS: Final = "quorumdog"
VARIANTS: Final = (
    _ours("default"),
    _ours("relaxed"),
    _patroni("default", patroni.DEFAULT),
    _patroni("tuned", patroni.TUNED),
)


def measure(
    reps: int,
    buffers_mib: int,
    wanted: frozenset[str] = frozenset(),
    release: str = "",
    idle_s: float = IDLE_S,
    *,
    rounds: int = 1,
) -> dict[str, Any]:
    """Measure all variants, or those wanted as PEER or PEER-NAME. `release` adds a commit."""
    variants = [one for one in VARIANTS if not wanted or wanted & {one.peer, one.label}]
    if release:
        variants.insert(1, _ours("default", release))
    require(variants)
    if any(one.peer == "patroni" for one in variants):
        patroni.install()
    interrupt = Interrupt(has_backoff=True)
    folder = Path(tempfile.mkdtemp(prefix="quorumdog-ha-template-", dir=FOLDER))
    folder.chmod(0o755)
    try:
        template = folder / "pg"
        make_template(template, buffers_mib)
        idle = _idle_costs(variants, idle_s, template, interrupt) if idle_s else {}
        turns: dict[str, list[dict[str, Any]]] = {one.label: [] for one in variants}
        for number in range(rounds):
            # The order alternates, so that a drift in the machine's speed favours no variant.
            for one in reversed(variants) if number % 2 else variants:
                turn = _measure_variant(one, reps, template, interrupt)
                turns[one.label].append(turn)
        interrupt.check()
    finally:
        interrupt.release()
        shutil.rmtree(folder, ignore_errors=True)
    return {
        "reps": reps * rounds,
        "idle_s": idle_s,
        "shared_buffers_mib": buffers_mib,
        "load": LOAD_SAYS,
        "client_inserts_every_ms": EVERY_MS,
        "holders_most": 1,
        "rows": [_merged(rows) | {"idle": idle.get(x, {})} for x, rows in turns.items()],
    }


def _idle_costs(
    variants: Sequence[Variant], seconds: float, template: Path, interrupt: Interrupt
) -> dict[str, dict[str, dict[str, Any]]]:
    with ExitStack() as stack:
        sites = {}
        for variant in variants:
            site = sites[variant.label] = stack.enter_context(opened(interrupt))
            peer = variant.make(site)
            stack.callback(peer.stop)
            site.copy(template)
            peer.start()
            site.wait(f"a healthy {variant.label}", peer.is_ready, READY_S)
        interrupt.pause(min(SETTLE_S, 2 * seconds))
        before = {label: site.spent_s() for label, site in sites.items()}
        interrupt.pause(seconds)
        return {label: site.cost_since(before[label], seconds) for label, site in sites.items()}


def _merged(rows: Sequence[dict[str, Any]]) -> dict[str, Any]:
    return rows[0] | {
        "faults": {name: [one for row in rows for one in row["faults"][name]] for name in FAULTS},
        "problems": [problem for row in rows for problem in row["problems"]],
        "seconds": round(sum(row["seconds"] for row in rows), 1),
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
                    result = _fault(site, peer, pending[0])
                    print(f"{variant.label}, {pending[0]}: {result['seconds']} s", file=sys.stderr)
                    results[pending.pop(0)].append(result)
            except (LabError, TooLateError, OSError) as error:
                problems.append(f"cluster replaced at '{pending[0]}': {error}")
                print(f"{variant.label}: {problems[-1]}", file=sys.stderr)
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
    old, filled = "", site.primary()
    if filled:  # to save time, while the last primary rejoins
        site.fill_memory(filled)

    def is_whole() -> bool:
        nonlocal old
        old = site.primary() if site.has_followers() and peer.is_ready() else ""
        return bool(old)

    site.wait("whole cluster", is_whole, READY_S)
    ready_s = round(time.monotonic() - waited, 1)
    if old != filled:
        site.fill_memory(old)
    try:
        with site.busy(old):
            site.interrupt.pause(CALM_S)
            at_ns = _break(site, peer, fault, old)
            outage = _outage(site, fault, old, at_ns)
    finally:
        if fault == "silent machine":
            site.lab.heal(old)
    return {
        "from": old,
        "to": site.node_of(outage.by),
        "seconds": outage.seconds,
        "waited_before_s": ready_s,
        "phases_ms": _phases(site, peer, outage, at_ns),
    }


def _phases(site: DatabaseTestbed, peer: Peer, outage: Outage, at_ns: int) -> dict[str, int]:
    if not isinstance(peer, quorumdog.Quorumdog):
        return {}
    later = (one for one in site.commits(at_ns) if one.begun_ns >= at_ns)
    end_ns = min(one.done_ns for one in later if one.folder == outage.by)
    end_s = time.time() - (now_ns() - end_ns) / 1e9
    return phases.split(peer.log_lines(), site.node_of(outage.by), end_s - outage.seconds, end_s)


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
        *_idle_lines(run["rows"]),
        *(line for row in run["rows"] if row["peer"] == OURS for line in _phase_lines(row)),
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


def _idle_lines(rows: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    yield ""
    yield f"{'idle, sum of three nodes':32}{'PSS MiB':>10}{'USS MiB':>10}{'CPU s/min':>11}"
    for row in rows:
        for part, cost in row["idle"].items():
            name = f"{row['peer']} {row['variant']}: {part}"
            memory = f"{cost['pss_mib']:>10.0f}{cost['uss_mib']:>10.0f}"
            yield f"{name:32}{memory}{cost['cpu_s_per_minute']:>11.2f}"


def _phase_lines(row: Mapping[str, Any]) -> Iterator[str]:
    yield ""
    yield f"Phases of {row['peer']} {row['variant']}: median ms"
    yield f"{'':18}" + "".join(f"{fault:>20}" for fault in FAULTS)
    for name in phases.NAMES:
        runs = ([one["phases_ms"].get(name, 0) for one in row["faults"][x]] for x in FAULTS)
        cells = (f"{statistics.median(ms):.0f}" if any(ms) else "-" for ms in runs)
        yield f"{name:18}" + "".join(f"{cell:>20}" for cell in cells)
