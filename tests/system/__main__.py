"""`python -m tests.system [pytest's options]`: all system tests, in two lanes at the same time.

They mostly wait, so two lanes need little more than half the time. Tests that use this machine's
own network or loopback are in the first lane, one after the other. The second lane is for tests
with all processes in a laboratory of their own. Tests that failed, but may fail on a busy machine
(never by two holders), run once more at the end, alone; the output says so. Exit code 0: all have
passed, some perhaps only then.
"""

import json
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Final

FOLDER: Final = Path(__file__).parent
NEMESIS: Final = FOLDER.parent / "nemesis"
"""The tests of its parts. Its short run is test_nemesis.py."""
FIRST: Final = (
    "guardian",
    "test_bad_input_config.py",
    "test_bad_input_start.py",
    "test_check_probes_hang.py",
    "test_check_probes_real.py",
    "test_cli.py",
    "test_demo.py",
    "test_install.py",
    "test_keeper.py",
    "test_lifecheck_process.py",
    "test_scripts.py",
    "test_service.py",
    "test_wd_cli_bytes.py",
    "test_bad_input_hooks.py",
    "test_bad_input_state.py",
    "test_conflict.py",
    "test_loss.py",
    "test_key_rotation.py",
    "test_members.py",
    "test_ping_targets.py",
    "test_reload.py",
    "test_rolling.py",
    "test_verdicts.py",
)
"""The first lane: tests in this machine's own network, and more, so that both lanes take equally
long."""
LOOKS_MAX: Final = 3
"""If more tests fail, this is no accident."""
FAILED: Final = 1
NONE_SELECTED: Final = 5
"""Exit code of a pytest whose options select no test of its lane."""


def lanes() -> tuple[list[str], list[str]]:
    """The test files of both lanes."""
    everything = [*sorted(FOLDER.glob("test_*.py")), FOLDER / "guardian", NEMESIS]
    first = [str(FOLDER / name) for name in FIRST]
    return first, [str(path) for path in everything if str(path) not in first]


def start(files: Sequence[str], options: Sequence[str], output: IO[str]) -> subprocess.Popen[str]:
    """Run one lane."""
    command = [sys.executable, "-m", "pytest", "-q", *options, *files]
    return subprocess.Popen(command, stdout=output, stderr=subprocess.STDOUT, text=True)


def side_by_side(options: Sequence[str], failed: Sequence[Path]) -> list[int]:
    """Run both lanes. Returns the exit codes."""
    with tempfile.TemporaryFile("w+", encoding="utf-8") as later:
        first, second = lanes()
        beside = start(second, [*options, f"--failed-to={failed[1]}"], later)
        try:
            ahead = start(first, [*options, f"--failed-to={failed[0]}"], sys.stdout)
            codes = [ahead.wait(), beside.wait()]
        finally:
            beside.terminate()
        later.seek(0)
        sys.stdout.write(later.read())
    return codes


def worth_a_look(failed: Sequence[Path]) -> list[str]:
    """The tests to run once more: few, and each may fail on a busy machine."""
    found: dict[str, bool] = {}
    for path in failed:
        found |= json.loads(path.read_text(encoding="utf-8")) if path.exists() else {}
    return list(found) if all(found.values()) and len(found) <= LOOKS_MAX else []


def look_again(tests: Sequence[str], options: Sequence[str]) -> int:
    """Run these tests again, alone. Returns the exit code."""
    print(f"a second look, alone, at what failed beside the other lane: {', '.join(tests)}")
    sys.stdout.flush()
    return start(tests, options, sys.stdout).wait()


def main() -> int:
    """Run the tests."""
    options = sys.argv[1:]
    with tempfile.TemporaryDirectory() as folder:
        failed = [Path(folder, "first"), Path(folder, "second")]
        codes = side_by_side(options, failed)
        tests = worth_a_look(failed)
    if all(code == NONE_SELECTED for code in codes):
        return NONE_SELECTED
    if tests and set(codes) <= {0, FAILED, NONE_SELECTED}:
        return look_again(tests, options)
    return 0 if set(codes) <= {0, NONE_SELECTED} else 1


if __name__ == "__main__":
    sys.exit(main())
