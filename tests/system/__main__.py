"""`python -m tests.system [--lanes N] [pytest's options]`: run the system tests in parallel.

Each lane is a pytest process that takes files from a shared queue (file_queue.py). The tests mostly
wait, so there is one lane more than there are CPUs. With more, they begin to miss deadlines.

A safety violation in one lane interrupts the others. If a measured stall of the machine explains
every failure (failures.py), those tests run once more at the end, alone. Nothing else is retried.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, nullcontext
from pathlib import Path
from typing import IO, Final

from harness import compile_cache, fork_server
from harness.deadlines import SHORT_STALL_MS
from harness.processes import REPOSITORY
from harness.release import compile_packages
from harness.safety import UNSAFE
from tests.suites.suite import FAIL_FAST
from tests.suites.summaries import RETRY
from tests.system.stall_sampler import Sampler

FOLDER: Final = Path(__file__).parent
NEMESIS: Final = FOLDER.parent / "nemesis"
"""The tests of its parts. Its short run is test_nemesis.py."""
LANES_MAX: Final = 6
"""More lanes would only wait for the longest files."""
RETRIES_MAX: Final = 12
"""If more tests miss a deadline, load is not the explanation."""
STEADY_S: Final = 5
STEADY_WAITS: Final = 24
FAILED: Final = 1
NONE_SELECTED: Final = 5
"""Exit code of a pytest whose options select no test."""
ORDINARY: Final = {None, 0, FAILED, NONE_SELECTED}
"""The states of a lane that let the others continue."""


def start(arguments: Sequence[str], output: IO[str] | None) -> subprocess.Popen[bytes]:
    """Start pytest. It must react to SIGINT even if this process is a background job."""
    command = ["env", "--default-signal=INT", sys.executable, "-m", "pytest", "-q", *arguments]
    return subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT)


def run_lanes(arguments: Sequence[Sequence[str]]) -> list[int]:
    """Run one pytest for each lane, until all have exited or one has stopped early."""
    with ExitStack() as stack:
        buffers = [
            stack.enter_context(tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace"))
            for _ in arguments[1:]
        ]
        running = list(map(start, arguments, [None, *buffers]))
        try:
            while None in (codes := [lane.poll() for lane in running]) and {*codes} <= ORDINARY:
                time.sleep(0.1)
            for lane in running:
                lane.send_signal(signal.SIGINT)  # pytest then tears its clusters down
        finally:
            statuses = [lane.wait() for lane in running]
            for buffer in buffers:
                buffer.seek(0)
                print(buffer.read(), end="", flush=True)
    return statuses


def wait_until_steady() -> None:
    """Stalls come in bursts: do not spend the only retry inside of one."""
    for _ in range(STEADY_WAITS):
        with Sampler() as sampler:
            time.sleep(STEADY_S)
            if sampler.longest().ms < SHORT_STALL_MS:
                return


def run(
    lanes: Sequence[Sequence[str]],
    options: Sequence[str],
    before_retry: Callable[[], None] = wait_until_steady,
    retries_max: int = RETRIES_MAX,
) -> int:
    """Run each lane with its arguments, then retry after stalls. Returns the exit status."""
    with tempfile.TemporaryDirectory() as folder:
        reports = {Path(folder, str(number)): lane for number, lane in enumerate(lanes)}
        codes = run_lanes([[*options, f"--failed-to={to}", *lane] for to, lane in reports.items()])
        failed = [json.loads(path.read_bytes()) if path.exists() else {} for path in reports]
    if UNSAFE in codes:
        print("SAFETY VIOLATION: the run was stopped")
        return UNSAFE
    if set(codes) <= {0, NONE_SELECTED}:
        return min(codes)
    is_explained = all(
        code in {0, NONE_SELECTED} or (code == FAILED and tests)
        for code, tests in zip(codes, failed, strict=True)
    )
    missed = {test: reason for tests in failed for test, reason in tests.items()}
    if not is_explained or not all(missed.values()) or len(missed) > retries_max:
        return FAILED
    for test, reason in missed.items():
        print(f"{RETRY}: {test}: {reason}", flush=True)
    before_retry()
    return start([*options, *missed], None).wait()


def main() -> int:
    default = min(len(os.sched_getaffinity(0)) + 1, LANES_MAX)
    parser = argparse.ArgumentParser(
        prog="python -m tests.system", epilog="Other options go to pytest.", allow_abbrev=False
    )
    parser.add_argument("--lanes", type=int, default=default, help="pytest processes (%(default)s)")
    parser.add_argument("--only", action="append", metavar="TEST", help="a file, or FILE::TEST")
    parser.add_argument("--no-retry", action="store_true", help="not even after a stall")
    parser.add_argument(
        "--shard", type=int, nargs=2, default=(1, 1), metavar="N", help="`2 3`: the second third"
    )
    parser.add_argument("--fast-start", action="store_true", help="compile cache and fork server")
    own, options = parser.parse_known_args()
    if own.lanes < 1:
        parser.error("--lanes must be at least 1")
    if not 1 <= own.shard[0] <= own.shard[1]:
        parser.error("--shard takes a number from 1 to COUNT, and then COUNT")
    compile_packages(REPOSITORY)
    if own.fast_start:
        os.environ[fork_server.VARIABLE] = "1"
    cache = compile_cache.installed() if own.fast_start else nullcontext()
    with cache, tempfile.TemporaryDirectory() as claims:
        shared = [*(own.only or (str(FOLDER), str(NEMESIS))), f"--claims={claims}"]
        shared += ["--shard", *map(str, own.shard)]
        shared += ["--fail-fast"] if os.environ.get(FAIL_FAST) else []
        lanes = [[*shared, f"--lane={lane}"] for lane in range(own.lanes)]
        return run(lanes, options, retries_max=0 if own.no_retry else RETRIES_MAX)


if __name__ == "__main__":
    sys.exit(main())
