"""Repeats system and integration tests beside a CPU load, to find those that fail only sometimes.

Nothing is retried, and a safety violation stops the run. `make repeat` calls this.
"""

import argparse
import os
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from tests.suites import changed, report
from tests.suites.runner import Policy, Runner, results_directory
from tests.suites.suite import Suite, Verdict

ROUND_LIMIT_S: Final = 7200
SPIN: Final = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): sum(range(100_000))"
"""It exits when its parent dies."""


@contextmanager
def cpu_load() -> Iterator[None]:
    """Run one busy process for each CPU."""
    with ExitStack() as stack:
        for _ in os.sched_getaffinity(0):
            command = [sys.executable, "-c", SPIN, str(os.getpid())]
            stack.callback(stack.enter_context(subprocess.Popen(command, process_group=0)).kill)
        yield


def rounds(tests: Sequence[str], times: int) -> Iterator[Suite]:
    python = os.path.relpath(sys.executable)
    system = [f"--only={test}" for test in tests if test.startswith(changed.SYSTEM)]
    others = [test for test in tests if not test.startswith(changed.SYSTEM)]
    for kind, module, arguments in (
        ("integration", "pytest -q -o faulthandler_exit_on_timeout=true", others),
        ("system", "tests.system --fast-start --no-retry", system),
    ):
        command = shlex.join([python, "-m", *module.split(), *arguments])
        for number in range(1, times + 1) if arguments else ():
            yield Suite(f"{kind}-{number}", command, pytest_runs=1)


def _select(parser: argparse.ArgumentParser, commit: str, named: Sequence[str]) -> list[str]:
    tests, support = [], []
    try:
        if commit:
            tests, support = changed.since(commit)
    except subprocess.CalledProcessError as error:
        parser.error(f"SINCE={commit} must be a commit from `git log`: {error.stderr.strip()}")
    except SyntaxError as error:
        parser.error(f"{error.filename}:{error.lineno}: {error.msg}")
    for test in named:
        file, separator, name = test.partition("::")
        if not Path(file).exists():
            parser.error(f"{file} does not exist; TESTS takes FILE or FILE::TEST")
        tests.append(os.path.relpath(file) + separator + name)
    if support:
        print("These support files changed too; name their tests in TESTS:", *support, sep="\n  ")
    return tests


def main() -> int:
    parser = argparse.ArgumentParser(
        "make repeat", "make repeat [SINCE=COMMIT] [TESTS='FILE::TEST ...'] [TIMES=10]", __doc__
    )
    parser.add_argument("--since", default="")
    parser.add_argument("--times", default="10")
    parser.add_argument("tests", nargs="*")
    options = parser.parse_args()
    if not options.since and not options.tests:
        parser.error("set SINCE or TESTS, as in `make repeat SINCE=origin/main`")
    if not options.times.isdecimal() or int(options.times) < 1:
        parser.error(f"TIMES={options.times} must be a whole number, at least 1")
    if not (tests := _select(parser, options.since, options.tests)):
        print(f"No system or integration test has changed since {options.since}.")
        return 0
    print(f"Repeating {options.times} times, beside a CPU load:", *tests, sep="\n  ", flush=True)
    needs_programs = any(test.startswith(changed.SYSTEM) for test in tests)
    if needs_programs and (status := subprocess.call(["make", "-s", "fetch-system"])):
        return status
    suites = list(rounds(tests, int(options.times)))
    policy = Policy({Verdict.UNSAFE}, prints_logs=False, suite_limit_s=ROUND_LIMIT_S)
    with results_directory("repeat") as directory, cpu_load():
        return report.conclude(suites, Runner(directory, policy).run(suites), directory)


if __name__ == "__main__":
    sys.exit(main())
