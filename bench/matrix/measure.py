"""Runs the selected cells that this commit lacks, and reuses a cluster for as long as it heals."""

import argparse
import hashlib
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Final

from bench import machine
from bench.matrix import cell, results
from bench.matrix.faults import FAULTS, applies
from bench.matrix.fencing import has_fenced
from bench.matrix.rows import ROWS
from harness import staging
from harness.processes import REPOSITORY
from harness.site import create_site
from watchdog.cli.demo import lab

NAME: Final = "outage matrix"
FILE: Final = "outage-matrix.json"
WORK: Final = REPOSITORY / "build/outage-matrix"
PRODUCT: Final = ("watchdog", "lifecheck", "ipc", "packaging", "scripts", "examples", "*.lock")
ERRORS: Final = (
    lab.LabError,
    lab.TooLateError,
    subprocess.SubprocessError,
    AssertionError,
    OSError,
    ValueError,
)


def add_options(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group(NAME, "runs only if --only names it")
    for name, choices in (("rows", ROWS), ("faults", FAULTS), ("targets", results.TARGETS)):
        group.add_argument(
            f"--{name}",
            nargs="+",
            choices=choices,
            default=list(choices),
            metavar="NAME",
            help="%(choices)s",
        )
    group.add_argument("--jobs", type=int, default=1, help="rows at once (%(default)s)")
    group.add_argument(
        "--again", action="store_true", help="add --reps runs even to complete cells"
    )


def pending(
    chosen: argparse.Namespace, row: str, cells: results.Cells, commit: str
) -> list[tuple[str, str]]:
    """Return the fault and the target of each remaining run, in passes over the whole row."""
    return [
        (fault, target)
        for done in range(chosen.reps or 1)
        for fault in chosen.faults
        for target in chosen.targets
        if applies(ROWS[row], fault, target)
        if chosen.again
        or len(results.runs_at(cells, results.key(row, fault, target), commit)) <= done
    ]


def run(chosen: argparse.Namespace) -> int:
    """Return 2 if a selected cell was not measured, and 1 if one of ours misses a goal."""
    commit = product_commit()
    work = partial(_measure_row, chosen, commit, staged(commit))
    interrupt = lab.Interrupt()  # Ctrl-C also reaches the workers, which must undo their faults
    try:
        if chosen.jobs > 1:
            with ProcessPoolExecutor(chosen.jobs, get_context("fork"), _catch_signals) as pool:
                failures = sum(pool.map(partial(_in_worker, work), chosen.rows))
        else:
            failures = sum(work(row, interrupt) for row in chosen.rows)
    finally:
        interrupt.release()
    cells = results.read(chosen.out / FILE)
    print(results.table(cells))
    has_missed = any(
        cells.get(results.key(row, fault, target), {}).get("misses")
        for row in chosen.rows
        for fault in chosen.faults
        for target in chosen.targets
        if not ROWS[row].peer
    )
    has_missed |= "coordinator" in chosen.targets and any(
        goal.is_missed(cells)
        for goal in results.RATIO_GOALS
        if goal.own[0] in chosen.rows and goal.own[1] in chosen.faults
    )
    return 2 if failures else int(has_missed)


_worker_interrupt: list[lab.Interrupt] = []
"""It outlasts a row, so that an interrupted worker begins no other."""


def _catch_signals() -> None:
    _worker_interrupt.append(lab.Interrupt())


def _in_worker(work: partial[int], row: str) -> int:
    return work(row, *_worker_interrupt)


def product_commit() -> str:
    """Return the last commit that changed the product, with a digest of uncommitted changes."""
    git = ["git", "-C", str(REPOSITORY)]
    commit = lab.run([*git, "log", "-1", "--format=%H", "--", *PRODUCT])[:8]
    changes = lab.run([*git, "diff", "HEAD", "--", *PRODUCT])
    return f"{commit}+{hashlib.sha256(changes.encode()).hexdigest()[:6]}" if changes else commit


def staged(commit: str) -> Path:
    stage = WORK / commit / "stage"
    if not stage.exists():
        stage.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=stage.parent) as draft:
            staging.install(Path(draft))
            with suppress(OSError):  # another run has created it meanwhile
                Path(draft).rename(stage)
    return stage


def _measure_row(
    chosen: argparse.Namespace, commit: str, stage: Path, name: str, interrupt: lab.Interrupt
) -> int:
    """Return the number of runs that could not be measured."""
    row, file, site = ROWS[name], chosen.out / FILE, None
    cells = pending(chosen, name, results.read(file), commit)
    left = len(cells)
    with ExitStack() as cluster:
        for number, (fault, target) in enumerate(cells, 1):
            interrupt.check()
            key, began_s = results.key(name, fault, target), time.monotonic()
            logs = WORK / commit / key / time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
            logs.mkdir(parents=True, exist_ok=True)
            step = "setup"
            try:
                if is_new := site is None:
                    cluster.close()
                    site = cluster.enter_context(create_site(row.machines, stage, interrupt))
                    row.set_up(site)
                    cell.heal(row, site)
                step = "measurement"
                found = cell.measure(row, site, FAULTS[fault], target, logs=logs)
                found |= {"commit": commit, "is_new_cluster": is_new}
                results.add(file, key, found, machine.facts())
                left, step = left - 1, "recovery"
                took_s = time.monotonic() - began_s
                print(f"{key}: {results.describe(found)} (took {took_s:.0f} s)", flush=True)
                if number == len(cells):
                    break
                if FAULTS[fault].is_reversible and not has_fenced(site):
                    cell.heal(row, site)
                else:
                    site = None
            except ERRORS as error:
                interrupt.check()
                print(f"{key}: the {step} failed: {error}; see {logs}", file=sys.stderr)
                if site:
                    site.save_logs(logs)
                if step == "setup":
                    break
                site = None
    return left
