"""`python -m tests.system [--serial] [pytest's options]`: run the system tests in two lanes.

They mostly wait, so two lanes need little more than half the time. Tests that use this machine's
own network or loopback are in the first lane. `--serial` runs everything in one lane.

A safety violation in one lane interrupts the other. If the only failures are missed deadlines,
those tests run once more at the end, alone, and each is printed. Nothing else retries a test.
"""

import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO, Final

from harness.safety import UNSAFE
from tests.system.stall_sampler import STALL_MS, Sampler

FOLDER: Final = Path(__file__).parent
NEMESIS: Final = FOLDER.parent / "nemesis"
"""The tests of its parts. Its short run is test_nemesis.py."""
FIRST: Final = (
    "checks/test_lifecheck_process.py",
    "checks/test_ping_targets.py",
    "checks/test_probes_hang.py",
    "checks/test_probes_real.py",
    "checks/test_verdicts.py",
    "guardian",
    "install/test_install.py",
    "install/test_notify.py",
    "interfaces/test_wd_cli_bytes.py",
    "network/test_conflict.py",
    "network/test_gate_cluster.py",
    "network/test_loss.py",
    "operations/test_cli.py",
    "operations/test_demo.py",
    "operations/test_key_rotation.py",
    "operations/test_members.py",
    "operations/test_reload.py",
    "operations/test_rolling.py",
    "operations/test_scripts.py",
    "postgresql/test_cluster.py",
    "postgresql/test_readiness.py",
    "postgresql/test_replay.py",
    "postgresql/test_replication.py",
    "security/test_bad_input_config.py",
    "security/test_bad_input_hooks.py",
    "security/test_bad_input_start.py",
    "security/test_bad_input_state.py",
    "two_node",
)
"""The first lane: tests in this machine's own network, and more, so that both lanes take equally
long."""
RETRIES_MAX: Final = 12
"""If more tests miss a deadline, load is not the explanation."""
STEADY_S: Final = 5
STEADY_WAITS: Final = 24
FAILED: Final = 1
NONE_SELECTED: Final = 5
"""Exit code of a pytest whose options select no test of its lane."""


def lanes() -> tuple[list[str], list[str]]:
    """The test files of both lanes."""
    first = [FOLDER / name for name in FIRST]
    files = sorted(FOLDER.rglob("test_*.py"))
    second = [file for file in files if not any(map(file.is_relative_to, first))]
    return list(map(str, first)), list(map(str, [*second, NEMESIS]))


def start(arguments: Sequence[str], output: IO[str] | None) -> subprocess.Popen[bytes]:
    """Start pytest. It must react to SIGINT even if this process is a background job."""
    command = ["env", "--default-signal=INT", sys.executable, "-m", "pytest", "-q", *arguments]
    return subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT)


def run_lanes(arguments: Sequence[Sequence[str]]) -> list[int]:
    """Run one pytest for each lane, until all have exited or one finds a safety violation."""
    with tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace") as later:
        running = [start(one, later if n else None) for n, one in enumerate(arguments)]
        try:
            while None in (codes := [lane.poll() for lane in running]) and UNSAFE not in codes:
                time.sleep(0.1)
            for lane in running:
                lane.send_signal(signal.SIGINT)  # pytest then tears its clusters down
        finally:
            statuses = [lane.wait() for lane in running]
            later.seek(0)
            print(later.read(), end="", flush=True)
    return statuses


def wait_until_steady() -> None:
    """Stalls come in bursts: do not spend the only retry inside of one."""
    for _ in range(STEADY_WAITS):
        with Sampler() as sampler:
            time.sleep(STEADY_S)
            if sampler.stalled_ms() < STALL_MS:
                return


def run(
    files: Sequence[Sequence[str]],
    options: Sequence[str],
    before_retry: Callable[[], None] = wait_until_steady,
) -> int:
    """Run the files of each lane, then retry missed deadlines. Returns the exit status."""
    with tempfile.TemporaryDirectory() as folder:
        reports = {Path(folder, str(number)): lane for number, lane in enumerate(files)}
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
    missed = {test: deadline for tests in failed for test, deadline in tests.items()}
    if not is_explained or not all(missed.values()) or len(missed) > RETRIES_MAX:
        return FAILED
    for test, deadline in missed.items():
        print(f"RETRY after a missed deadline: {test}: {deadline}", flush=True)
    before_retry()
    return start([*options, *missed], None).wait()


def main() -> int:
    options = [word for word in sys.argv[1:] if word != "--serial"]
    return run([[str(FOLDER)]] if "--serial" in sys.argv else lanes(), options)


if __name__ == "__main__":
    sys.exit(main())
