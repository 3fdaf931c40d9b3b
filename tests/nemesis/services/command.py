"""`python -m tests.nemesis --service NAME`: runs the faults, and prints the results."""

import argparse
import json
import shutil
import statistics
import subprocess
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import asdict
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from harness import release
from harness.processes import REPOSITORY
from harness.safety import UNSAFE
from tests.nemesis.services import faults, verdict
from tests.nemesis.services.cluster import ServiceCluster
from tests.nemesis.services.faults import FaultStep
from tests.nemesis.services.mariadb import MariadbDatabase
from tests.nemesis.services.redis import RedisDatabase
from tests.nemesis.services.trial import FaultResult, FaultTrials
from tests.nemesis.services.verdict import Finding

DATABASES: Final = {
    "redis": RedisDatabase(),
    "redis-plain": RedisDatabase(is_plain=True),
    "mariadb": MariadbDatabase(),
    "mariadb-fallback": MariadbDatabase(has_fallback=True),
    "redis-ocf": RedisDatabase(is_ocf=True),
    "redis-plain-ocf": RedisDatabase(is_plain=True, is_ocf=True),
    "mariadb-ocf": MariadbDatabase(is_ocf=True),
}
ROW: Final = "{:>3} {:<52} {:<8} {:>8} {:>10}  {}"
INTERRUPTION_S: Final = 0.6
"""A shorter gap between two writes may be the client's own wait for a replica."""


def main(options: argparse.Namespace) -> int:
    """Return the exit code. Raises PlanError."""
    database = DATABASES[options.service]
    steps = faults.steps(
        options.seed,
        options.faults,
        options.only,
        database.name,
        has_fallback=database.has_fallback,
    )
    print(f"{options.service}, seed {options.seed}, {len(steps)} faults", flush=True)
    results: list[FaultResult] = []
    with TemporaryDirectory(prefix="quorumdog-stage-") as folder:
        stage = _install(Path(folder), options.stage, options.release)
        began = time.monotonic()
        print(ROW.format("", "fault", "promoted", "outage s", "recovery s", "verdict"), flush=True)
        try:
            with closing(_results(options, stage, steps)) as running:
                for result in running:
                    results.append(result)
                    print(_report(len(_faults(results)), result), flush=True)
                    if exit_code([result]) == UNSAFE:
                        print(f"SAFETY VIOLATION: {result.name}", flush=True)
        finally:
            print(summary(results, time.monotonic() - began))
            if options.json is not None:
                document = {"seed": options.seed, "results": [asdict(one) for one in results]}
                options.json.write_text(json.dumps(document, indent=1) + "\n", encoding="utf-8")
    for result in results:
        for finding in result.failures:
            print(f"PROBLEM: {result.name}: {finding}: {result.findings[finding]}")
    return exit_code(results)


def _install(folder: Path, stage: Path | None, commit: str) -> Path:
    """Install the product below `folder`, so that later edits do not affect the run."""
    from harness.staging import installing

    if stage:
        shutil.copytree(stage, folder, symlinks=True, dirs_exist_ok=True)
    else:
        command = ["make", "-s", "install", f"DESTDIR={folder}"]
        subprocess.run(command, cwd=REPOSITORY, env=installing(), check=True, capture_output=True)
    if commit:
        (libraries,) = folder.glob("opt/quorumdog/lib/*/site-packages")
        for package in release.PACKAGES:
            shutil.rmtree(libraries / package)
        release.export(commit, libraries)
        python = folder / "opt/quorumdog/bin/python"
        subprocess.run(
            [python, "-m", "compileall", "-q", *release.PACKAGES], cwd=libraries, check=True
        )
    return folder


def _results(
    options: argparse.Namespace, stage: Path, steps: Sequence[FaultStep]
) -> Iterator[FaultResult]:
    """Run all steps, also after a violation. A damaged cluster is replaced."""
    left = list(steps)
    while left:
        with ExitStack() as cleanup:
            database = DATABASES[options.service]
            trials = FaultTrials(
                ServiceCluster(database, stage, options.timing, options.gate, cleanup)
            )
            yield trials.start()
            if not trials.leader:
                return
            while left and trials.leader:
                yield trials.run(left.pop(0))


def _faults(results: Sequence[FaultResult]) -> list[FaultResult]:
    return [result for result in results if result.before]


def _report(number: int, result: FaultResult) -> str:
    words = [x.upper() if x in result.failures else str(x) for x in result.findings]
    words += ["refused"] if result.refusal else []
    words += ["waited"] if result.has_waited else []
    row = ROW.format(
        number if result.before else "",
        result.name,
        f"{result.before or '-'} > {result.after or '-'}",
        f"{result.outage_s:.1f}",
        f"{result.recovery_s:.1f}",
        ", ".join(words if result.failures else ["ok", *words]),
    )
    details = [f"    {finding}: {result.findings[finding]}" for finding in result.failures]
    return "\n".join([row, *details, result.log] if details else [row])


def summary(results: Sequence[FaultResult], took_s: float) -> str:
    counts = Counter(finding for result in results for finding in result.findings)
    injected = _faults(results)
    lines = [
        (
            f"{len(injected)} faults in {took_s:.0f} s; "
            f"{sum(one.confirmed for one in results)} writes that all replicas had confirmed; "
            f"{sum(one.unconfirmed_lost for one in results)} other acknowledged writes were lost"
        ),
        ", ".join(f"{finding}: {counts[finding]}" for finding in Finding),
    ]
    if outages := [one.outage_s for one in injected if one.after and one.outage_s > INTERRUPTION_S]:
        lines.append(
            f"{len(outages)} faults interrupted the client: "
            f"median {statistics.median(outages):.1f} s, longest {max(outages):.1f} s"
        )
    return "\n".join(lines)


def exit_code(results: Sequence[FaultResult]) -> int:
    failures = {finding for result in results for finding in result.failures}
    return UNSAFE if failures.intersection(verdict.UNSAFE) else int(bool(failures))
