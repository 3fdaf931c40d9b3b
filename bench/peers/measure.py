"""Runs every fault against every variant, in batches of clusters with one thread each.

A failure in one cluster is reported in its row and does not stop the others. A cluster that does
not recover is replaced, so each fault starts from a healthy one.
"""

import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

from bench import machine
from bench.peers import cost
from bench.peers.analysis import judge
from bench.peers.faults import Fault
from bench.peers.testbed import PeerTestbed, open_testbed
from bench.peers.variants import WAVES, Cluster, Variant
from harness.hosts import NODES
from watchdog import __version__
from watchdog.cli.demo.lab import VIP, Interrupt, LabError, TooLateError

REPS: Final = 3
REPS_QUICK: Final = 1
IDLE_S: Final = 30.0
CALM_S: Final = 1.5
"""How long one holder must stay the only one before a fault, and after it."""
ASK_MS: Final = 5.0
"""How often the client of every product sends a request during a fault."""
WATCH_MS: Final = 100.0
"""How often the client asks while nothing is measured."""
WARM_S: Final = 0.3
POLL_S: Final = 0.05
LOOK_S: Final = 0.2
"""How often a cluster is looked at while it settles: there are many at once."""
FAILURES_MAX: Final = 3
"""Clusters of a copy that may fail."""
REP_MAX_S: Final = 720.0
"""The time that a wave has for each repetition, so that the command ends on a slow machine too."""
BUSY_PERCENT_MAX: Final = 50.0
"""Above this CPU utilization, the figures of a wave cannot be compared with those of another."""
Task = tuple[str, int]


class Selection(NamedTuple):
    """The parts of the comparison to run."""

    reps: int
    idle_s: float
    peers: frozenset[str]
    faults: Mapping[str, Fault]
    nodes: tuple[str, ...] = NODES
    outsiders: tuple[str, ...] = ()
    rep_max_s: float = REP_MAX_S


class Work:
    """The pending tasks and the results of one variant, shared by its clusters."""

    def __init__(self, variant: Variant, wanted: Selection, interrupt: Interrupt) -> None:
        self.variant = variant
        self.interrupt = interrupt
        self.idle_s = wanted.idle_s
        self.faults, self.nodes, self.outsiders = wanted.faults, wanted.nodes, wanted.outsiders
        self._until = time.monotonic() + wanted.reps * wanted.rep_max_s
        self.tasks = [(name, rep) for rep in range(wanted.reps) for name in wanted.faults]
        self.row: dict[str, Any] = {
            "peer": variant.peer,
            "variant": variant.name,
            "settings": variant.says,
            "client_asks_every_ms": ASK_MS,
            "copies": variant.copies,
            "idle": None,
            "faults": {name: [] for name in wanted.faults},
            "problems": [],
        }
        self._lock = threading.Lock()

    def next(self) -> Task | None:
        """Take the next pending task."""
        with self._lock:
            return self.tasks.pop(0) if self.is_on() else None

    def is_on(self) -> bool:
        """Return whether tasks remain and there is time to start one."""
        return bool(self.tasks) and time.monotonic() < self._until

    def is_last_on_cluster(self, fault: str) -> bool:
        return self.variant.is_fresh_each or self.faults[fault].leaves_alarm

    def found(self, name: str, result: dict[str, Any]) -> None:
        """Record a result."""
        with self._lock:
            self.row["faults"][name].append(result)

    def problem(self, text: str) -> None:
        """Record a failure."""
        with self._lock:
            self.row["problems"].append(text)


def measure(
    wanted: Selection,
    waves: Sequence[Sequence[Variant]] = WAVES,
    tolerated: tuple[str, str] | None = None,
) -> dict[str, Any]:
    """Run all batches of clusters, and return the table rows.

    `tolerated` is a variant of quorumdog and a fault for which two holders are documented.
    """
    interrupt = Interrupt()
    rows: list[dict[str, Any]] = []
    try:
        for wave in waves:
            chosen = [one for one in wave if not wanted.peers or one.peer in wanted.peers]
            rows += _wave([Work(one, wanted, interrupt) for one in chosen])
        interrupt.check()
    finally:
        interrupt.release()
    overlaps = [
        one["two_holders_s"]
        for row in rows
        if row["peer"] == "quorumdog"
        for name, done in row["faults"].items()
        if (row["variant"], name) != tolerated
        for one in done
    ]
    most = 2 if any(overlaps) else 1
    return {"reps": wanted.reps, "idle_s": wanted.idle_s, "holders_most": most, "rows": rows}


def _wave(works: Sequence[Work]) -> Iterator[dict[str, Any]]:
    jobs = [
        (work, number)
        for work in works
        for number in range(min(work.variant.copies, len(work.tasks)))
    ]
    if not jobs:
        return
    before = machine.cpu_times()
    with ThreadPoolExecutor(len(jobs)) as pool:
        list(pool.map(_copy, jobs))
    busy_percent = machine.busy_percent(before, machine.cpu_times())
    if busy_percent > BUSY_PERCENT_MAX:
        works[0].problem(f"the CPUs were {busy_percent:.0f} % busy; repeat on a quiet machine")
    for work in works:
        work.row["busy_percent"] = busy_percent
        if work.tasks:
            work.problem(f"{len(work.tasks)} faults were not done: they were too late")
        yield work.row


def _copy(job: tuple[Work, int]) -> None:
    work, number = job
    started = time.monotonic()
    if missing := [name for name in work.variant.packages if not _version(name)]:
        work.problem(f"not installed: {', '.join(missing)}")
        return
    work.row["version"] = _versions(work.variant)
    for _ in range(FAILURES_MAX):
        try:
            _clusters(work, measures_idle=number == 0 and work.idle_s > 0)
            break
        except (LabError, TooLateError, OSError, ValueError, AssertionError) as error:
            work.problem(str(error))
    work.row["seconds"] = round(time.monotonic() - started, 1)


def _clusters(work: Work, *, measures_idle: bool) -> None:
    """One cluster after the other, while there are tasks and time."""
    while work.is_on():
        measures_idle = measures_idle and work.row["idle"] is None
        more = work.variant.make_more or work.variant.make
        with _cluster(work, work.variant.make if measures_idle else more) as (where, cluster):
            if measures_idle:
                work.row["idle"] = _idle(work, where)
            _tasks(work, where, cluster)


@contextmanager
def _cluster(
    work: Work, make: Callable[[PeerTestbed], Cluster]
) -> Iterator[tuple[PeerTestbed, Cluster]]:
    """Run a healthy cluster on its own testbed."""
    with open_testbed(work.interrupt, work.nodes, work.outsiders) as where:
        cluster = make(where)
        try:
            where.ask(WATCH_MS)
            cluster.start_all()
            _settled(work, where, cluster, work.variant.ready_s)
            yield where, cluster
        finally:
            cluster.stop()


def _settled(
    work: Work, where: PeerTestbed, cluster: Cluster, within_s: float, *, asks: bool = True
) -> str:
    """Wait until one node steadily holds the VIP and answers, and return its name.

    With `asks`, the cluster manager must also report itself healthy.
    """
    since: dict[str, float] = {}

    def is_calm() -> bool:
        holders = where.holders()
        name = next(iter(holders), "")
        is_well = len(holders) == 1 and where.answered_by() == name
        if not is_well or (asks and not cluster.is_ready()):
            since.clear()
            return False
        for other in set(since) - {name}:
            del since[other]
        return time.monotonic() - since.setdefault(name, time.monotonic()) >= CALM_S

    who = f"{work.variant.peer} ({work.variant.name})"
    end = time.monotonic() + within_s
    while not is_calm():
        if time.monotonic() > end:
            raise TooLateError(f"{who}: not well within {within_s:g} s: {where.say()}")
        work.interrupt.pause(LOOK_S)
    return next(iter(since))


def _tasks(work: Work, where: PeerTestbed, cluster: Cluster) -> None:
    """Run tasks until none is left or the cluster must be replaced."""
    while work.is_on():
        holder = _settled(work, where, cluster, work.variant.recovers_s)
        task = work.next()
        if task is None:
            return
        name, rep = task
        result = _fault(work, where, cluster, (name, holder))
        work.found(name, {"rep": rep, "holder": holder, **result})
        if work.is_last_on_cluster(name) or not result["recovered"]:
            return


def _fault(
    work: Work, where: PeerTestbed, cluster: Cluster, what: tuple[str, str]
) -> dict[str, Any]:
    """Inject one fault into the holder, undo it, wait for recovery, and return its effect."""
    name, holder = what
    fault = work.faults[name]
    victim = _other_than(where, holder) if fault.hits_standby else holder
    where.ask(ASK_MS)
    work.interrupt.pause(WARM_S)
    begin = where.mark(name)
    fault.begin(where, cluster, victim)
    has_moved = _lasts(work, where, fault, holder)
    over = where.mark(f"{name}: over")
    fault.end(where, cluster, victim)
    try:
        is_last = work.is_last_on_cluster(name)
        _settled(work, where, cluster, work.variant.recovers_s, asks=not is_last)
        recovered = True
    except TooLateError as error:
        work.problem(f"{name}: {error}")
        recovered = False
    end = where.mark("end")
    where.ask(WATCH_MS)
    verdict = judge(where.observations(), VIP, begin, end)
    lasted_s = round((over - begin) / 1e9, 2)
    return {**verdict._asdict(), "moved": has_moved, "lasted_s": lasted_s, "recovered": recovered}


def _other_than(where: PeerTestbed, holder: str) -> str:
    return next(name for name in where.names if name != holder)


def _lasts(work: Work, where: PeerTestbed, fault: Fault, holder: str) -> bool:
    """Wait for the duration of the fault. Return whether another node held the VIP meanwhile."""
    started = time.monotonic()
    moved_at = 0.0
    while True:
        now = time.monotonic()
        if not moved_at and where.holders() - {holder}:
            moved_at = now
        if now - started >= fault.lasts_s:
            is_seen = moved_at and now - moved_at >= fault.linger_s
            if fault.is_fixed or is_seen or now - started >= work.variant.waits_s:
                return bool(moved_at)
        work.interrupt.pause(POLL_S)


def _idle(work: Work, where: PeerTestbed) -> dict[str, Any]:
    """Measure the idle cost of the VIP holder and of one other node."""
    holder = next(iter(where.holders()))
    nodes = {"holder": holder, "other": _other_than(where, holder)}
    where.ask(0)
    before = {role: cost.spent_s(where.daemons(name)) for role, name in nodes.items()}
    started = time.monotonic()
    work.interrupt.pause(work.idle_s)
    minutes = (time.monotonic() - started) / 60
    found: dict[str, Any] = {}
    for role, name in nodes.items():
        pids = where.daemons(name)
        spent = cost.grown_s(before[role], cost.spent_s(pids)) / minutes
        found[role] = {"cpu_s_per_minute": round(spent, 3), **cost.held(pids)}
    found["copies_on_machine"] = cost.copies(found["holder"]["programs"])
    where.ask(WATCH_MS)
    return found


def _versions(variant: Variant) -> str:
    """Return the package versions of the cluster manager."""
    if not variant.packages:
        return __version__
    return ", ".join(f"{name} {_version(name)}" for name in variant.packages)


def _version(package: str) -> str:
    command = ["dpkg-query", "-W", "-f=${Version}", package]
    if shutil.which(command[0]) is None:
        return ""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else ""
