"""Runs suites in their order and modes, and stores each result as soon as it is known."""

import fcntl
import json
import math
import shutil
import signal
import sys
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from tests.suites.suite import Mode, Result, Suite, SuiteProcess, Verdict

POLL_S: Final = 0.2
RESULTS: Final = "results.json"
SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
ANY_FAILURE: Final = frozenset(one for one in Verdict if one.is_failure)


class Policy(NamedTuple):
    stops_at: Collection[Verdict] = ANY_FAILURE
    prints_logs: bool = True
    run_limit_s: float = math.inf
    suite_limit_s: float = math.inf


def next_suite(waiting: Sequence[Suite], running: Collection[Suite]) -> Suite | None:
    """Return a suite that may start now. Those of the background run one at a time."""
    modes = {suite.mode for suite in running}
    for suite in waiting:
        if suite.mode is not Mode.BACKGROUND:
            rivals = {Mode.ALONE} if suite.mode is Mode.TOGETHER else {Mode.ALONE, Mode.TOGETHER}
            return None if modes & rivals else suite
        if Mode.BACKGROUND not in modes:
            return suite
    return None


@contextmanager
def results_directory(name: str, *, keeps_results: bool = False) -> Iterator[Path]:
    """Lock and prepare the directory of a run. Exit if that is not possible."""
    directory = Path("build", name)
    try:
        directory.mkdir(parents=True, exist_ok=True)
        lock = directory.with_suffix(".lock").open("a")
    except OSError as error:
        sys.exit(f"cannot write {error.filename}: {error.strerror}; if root owns it, remove it")
    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"another run is using {directory}; wait for it, or stop it")
        if not keeps_results:
            shutil.rmtree(directory)
            directory.mkdir()
        yield directory


def stored_results(directory: Path) -> dict[str, Result]:
    file = directory / RESULTS
    rows = json.loads(file.read_bytes()) if file.exists() else {}
    return {name: Result(Verdict(verdict), *rest) for name, (verdict, *rest) in rows.items()}


class Runner:
    def __init__(self, directory: Path, policy: Policy) -> None:
        self._directory, self._policy = directory, policy
        self._results = stored_results(directory)
        self._running: list[SuiteProcess] = []
        self._is_stopping = False

    def run(self, suites: Sequence[Suite]) -> dict[str, Result]:
        """Return the results of these suites, together with those that were stored before."""
        waiting, end_s = list(suites), time.monotonic() + self._policy.run_limit_s
        heeded = (one for one in SIGNALS if signal.getsignal(one) != signal.SIG_IGN)  # for nohup
        handlers = {one: signal.signal(one, self._interrupt) for one in heeded}
        try:
            while (waiting or self._running) and not self._is_stopping:
                while suite := next_suite(waiting, [one.suite for one in self._running]):
                    waiting.remove(suite)
                    self._store(suite, Result(Verdict.STOPPED, 0))  # in case this process dies
                    print(f"==> {suite.name}: {suite.command}"[:200], flush=True)
                    self._running.append(SuiteProcess(suite, self._directory))
                time.sleep(POLL_S)
                self._poll(is_late=time.monotonic() > end_s)
        finally:
            # Stop them all before printing, which fails if the terminal is gone.
            for process, result in [(one, one.stop(Verdict.STOPPED)) for one in self._running]:
                self._finish(process, result)
            for number, handler in handlers.items():
                signal.signal(number, handler)
        return self._results

    def _interrupt(self, *_: object) -> None:
        self._is_stopping = True

    def _poll(self, *, is_late: bool) -> None:
        self._is_stopping |= is_late
        for process in list(self._running):
            if result := process.poll():
                self._finish(process, result)
            elif is_late or process.seconds > self._policy.suite_limit_s:
                reason = f"the {'run' if is_late else 'suite'} reached its time limit"
                self._finish(process, process.stop(Verdict.TIMED_OUT, reason))
            elif process.suite.mode is Mode.ALONE:
                self._print_log(process)

    def _print_log(self, process: SuiteProcess) -> None:
        if self._policy.prints_logs:
            print(process.new_lines(), end="", flush=True)

    def _store(self, suite: Suite, result: Result) -> None:
        self._results[suite.name] = result
        new = self._directory / f"{RESULTS}.new"
        new.write_text(json.dumps(self._results), encoding="utf-8")
        new.replace(self._directory / RESULTS)

    def _finish(self, process: SuiteProcess, result: Result) -> None:
        self._running.remove(process)
        self._is_stopping |= result.verdict in self._policy.stops_at
        self._store(process.suite, result)
        self._print_log(process)
        print(f"<== {process.suite.name}: {result.verdict}, {result.seconds:.0f} s", flush=True)
