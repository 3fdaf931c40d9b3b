"""Measures the memory that one idle node needs, in the same way for every product.

All nodes of a test cluster run on one machine and share their code, so PSS understates what a node
needs on a machine of its own. RSS overstates it, because the node's processes share pages too. So
this module counts the distinct page frames that the processes of one node have mapped.
"""

import mmap
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from bench import idle
from bench.ha import measure as ha
from bench.ha import patroni, quorumdog
from bench.ha.testbed import FOLDER, DatabaseTestbed, make_template, opened
from bench.peers import cost, variants
from bench.peers.testbed import open_testbed
from harness.cluster import run_cluster
from harness.hosts import NODES
from harness.processes import REPOSITORY
from harness.release import V0_3_0, compile_packages
from watchdog.cli.demo.lab import Interrupt, pids

SETTLE_S: Final = 10.0
IS_PRESENT: Final = 1 << 63
FRAME_MASK: Final = (1 << 55) - 1
"""With `IS_PRESENT`, the layout of an entry of /proc/PID/pagemap; see proc(5)."""
FEATURES: Final = """
[http]
listen = "0.0.0.0:8780"
[check.postgresql]
process = "/usr/lib/postgresql"
on_fail = "report"
[service.app]
agent = "ocf:heartbeat:Dummy"
params = { state = "{home}/app.state" }
"""


def measure(release: str) -> dict[str, Any]:
    """Return the MiB of the largest node of each cluster. The clusters run one at a time."""
    versions = {"quorumdog": "", (release or V0_3_0)[:8]: release or V0_3_0}
    compile_packages(REPOSITORY)  # as for the release: compiling at start-up leaves memory behind
    patroni.install()
    interrupt, found = Interrupt(), {}
    try:
        with TemporaryDirectory(dir=FOLDER) as folder:
            template = Path(folder) / "pg"
            template.parent.chmod(0o755)
            make_template(template, 16)
            for name, commit in versions.items():
                found[name] = _with_one_check(commit, interrupt)
                full = partial(quorumdog.Quorumdog, timing="relaxed", release=commit, more=FEATURES)
                title = f"{name} with HTTP, PostgreSQL and a service"
                found[title] = _with_database(full, template, interrupt)
            make = partial(patroni.Patroni, settings=patroni.DEFAULT)
            found["patroni and etcd"] = _with_database(make, template, interrupt)
        for default, *_ in (variants.KEEPALIVED, variants.PACEMAKER, variants.PGPOOL):
            found[default.peer] = _of_peer(default, interrupt)
    finally:
        interrupt.release()
    return {"mib": found}


def table(run: Mapping[str, Any]) -> str:
    rows = (f"{name:50}{mib:>8.1f}" for name, mib in run["mib"].items())
    return "\n".join(["", f"{'memory of one node':50}{'MiB':>8}", *rows])


def resident_mib(processes: Iterable[int]) -> float:
    """Return the memory of these processes, counting each page once. Needs root."""
    frames: set[int] = set()
    for pid in processes:
        with suppress(FileNotFoundError, ProcessLookupError):  # a check script has exited
            frames |= _frames(pid)
    return round(len(frames) * mmap.PAGESIZE / 2**20, 1)


def _frames(pid: int) -> set[int]:
    found: set[int] = set()
    with Path(f"/proc/{pid}/pagemap").open("rb") as pagemap:
        for line in Path(f"/proc/{pid}/maps").read_bytes().splitlines():
            start, end = (int(word, 16) // mmap.PAGESIZE for word in line.split()[0].split(b"-"))
            pagemap.seek(8 * start)
            entries = memoryview(pagemap.read(8 * (end - start))).cast("Q")
            found.update(entry & FRAME_MASK for entry in entries if entry & IS_PRESENT)
    return found


def _with_one_check(release: str, interrupt: Interrupt) -> float:
    with run_cluster(has_service=True, release=release, cgroups=True, interrupt=interrupt) as one:
        one.wait_healthy(ha.READY_S)
        interrupt.pause(SETTLE_S)
        return max(resident_mib(idle.processes(one, name).values()) for name in one.names)


def _with_database(
    make: Callable[[DatabaseTestbed], ha.Peer], template: Path, interrupt: Interrupt
) -> float:
    with opened(interrupt) as site:
        peer = make(site)
        try:
            site.copy(template)
            peer.start()
            site.wait("a healthy cluster", peer.is_ready, 2 * ha.READY_S)
            interrupt.pause(SETTLE_S)
            nodes = (pids(site.lab.places[node].namespace) for node in NODES)
            return max(
                resident_mib(pid for pid in node if cost.program(pid) != "postgres")
                for node in nodes
            )
        finally:
            peer.stop()


def _of_peer(variant: variants.Variant, interrupt: Interrupt) -> float:
    with open_testbed(interrupt) as testbed:
        cluster = variant.make(testbed)
        try:
            testbed.ask(0)
            cluster.start_all()
            testbed.wait("a healthy cluster", cluster.is_ready, variant.ready_s)
            interrupt.pause(SETTLE_S)
            return max(resident_mib(testbed.daemons(node)) for node in NODES)
        finally:
            cluster.stop()
