"""Runs a plan of suites (plans.py), and prints a table of the results.

`ci` and `long` stop at the first failure. `extended` does not, and continues an earlier run of the
same source: it skips the suites that have passed or failed, unless they are named.
"""

import argparse
import fnmatch
import json
import math
import os
import subprocess
import sys
import time
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.suites import plans, report
from tests.suites.changed import git
from tests.suites.runner import ANY_FAILURE, Policy, Runner, results_directory, stored_results
from tests.suites.suite import FAIL_FAST, VIOLATION, Mode, Result, Suite, Verdict, output_of

CI_MINUTES: Final = 89
SUITE_LIMIT_S: Final = 170 * 60
"""Both are below the limits of the CI services, so that a run can still report where it was."""
NARROWING: Final = ("SEED", "SEEDS", "INPUTS", "MUTANTS", "FILES", "NEWCOMERS")
PLANS: Final = {"ci": plans.CI, "long": plans.LONG, "extended": plans.EXTENDED}
JOBS: Final = PLANS | {"ci": plans.CI_JOBS}
"""The suites that the workflows run as separate jobs."""


def revision() -> str:
    """Identify the source: its commit, any changes to tracked files, and new Python files."""
    commit = git("rev-parse", "--short=10", "HEAD").strip()
    new = git("ls-files", "--others", "--exclude-standard", "*.py").splitlines()
    changes = git("diff", "HEAD").encode() + b"".join(Path(file).read_bytes() for file in new)
    return f"{commit}-{zlib.crc32(changes):08x}" if changes else commit


def run_afresh(
    name: str, suites: Sequence[Suite], *, keeps_going: bool, minutes: float = math.inf
) -> int:
    stops_at = {Verdict.UNSAFE} if keeps_going else ANY_FAILURE
    policy = Policy(stops_at, run_limit_s=minutes * 60)
    os.environ[FAIL_FAST] = "" if keeps_going else "1"
    began_s = time.monotonic()
    with results_directory(name) as directory:
        results = Runner(directory, policy).run(suites)
        print(f"\nThe run took {(time.monotonic() - began_s) / 60:.1f} minutes.")
        return report.conclude(suites, results, directory)


def resume(name: str, suites: Sequence[Suite], *, repeats: bool) -> int:
    """Run the suites without a result, or with `repeats` all. A safety violation always stays."""
    final = {Verdict.UNSAFE} if repeats else {Verdict.PASSED, *ANY_FAILURE}
    policy = Policy((), prints_logs=False, suite_limit_s=SUITE_LIMIT_S)
    with results_directory(name, keeps_results=True) as directory:
        unsafe = {  # a runner that was killed has stored no result
            suite.name: Result(Verdict.UNSAFE, 0, "in an interrupted run")
            for suite in suites
            if VIOLATION.search(output_of(suite, directory))
        }
        known = {x: one for x, one in stored_results(directory).items() if one.verdict in final}
        known = unsafe | known
        due = [suite for suite in suites if suite.name not in known]
        print(f"{len(due)} of {len(suites)} suites are left to run. Their logs go to {directory}")
        return report.conclude(suites, Runner(directory, policy).run(due) | known, directory)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.suites", description=__doc__)
    parser.add_argument("plan", choices=PLANS)
    parser.add_argument("suites", nargs="*", default=[], help="names, or patterns like 'sim-*'")
    parser.add_argument("--list", action="store_true", help="print the names as JSON")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failure")
    parser.add_argument("--minutes", type=int, default=CI_MINUTES, help="the time limit of `ci`")
    options = parser.parse_intermixed_args()
    jobs = {suite.name: suite for suite in JOBS[options.plan]}
    if options.list:
        print(json.dumps(list(jobs)))
        return 0
    if options.minutes < 1:
        parser.error("--minutes must be at least 1")
    jobs = {suite.name: suite for suite in PLANS[options.plan]} | jobs
    named: dict[str, Suite] = {}
    for pattern in options.suites:
        if not (names := fnmatch.filter(jobs, pattern)):
            parser.error(f"there is no suite {pattern}; choose from {', '.join(jobs)}")
        named |= {name: jobs[name]._replace(mode=Mode.ALONE) for name in names}
    suites = list(named.values() or PLANS[options.plan])
    if not named and os.geteuid() != 0:
        parser.error("run it as root: the system tests create network namespaces")
    narrowed = [name for name in NARROWING if os.getenv(name)]
    if narrowed and options.plan != "long":
        parser.error(f"unset {', '.join(narrowed)}: a partial suite would count as passed")
    if options.plan != "extended":
        minutes = options.minutes if options.plan == "ci" else math.inf
        return run_afresh(options.plan, suites, keeps_going=options.keep_going, minutes=minutes)
    try:
        source = revision()
    except (OSError, subprocess.CalledProcessError):
        parser.error("cannot read the git history, which the tests need; use a clone made with git")
    return resume(f"extended/{source}", suites, repeats=bool(named))


if __name__ == "__main__":
    sys.exit(main())
