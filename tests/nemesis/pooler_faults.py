"""The faults of `--pgbouncer`: its own, and those of PostgreSQL with a rule for fencing."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final

from ipc.client import call
from tests.nemesis import verdict, victims
from tests.nemesis.faults import MUST, NEVER, SERVERS, Does, Fault, Injection, stopped
from tests.nemesis.server_faults import FREE, RECOVERY_S, SERVER_FAULTS, WITH_SERVERS
from watchdog.cli.demo.observer import now_ns

MOVE_S: Final = 40.0
FENCE_FAILURES: Final = 4
"""One more than a coordinator tries before another node takes over."""
SILENT: Final = {
    "kill-everything@leader",
    "frozen-everything@leader",
    "cgroup-freeze@leader",
    "link-down@leader",
    "silent-cut@leader",
    "cut-from-peers@leader",
    "one-way-out@leader",
}
"""No RELEASE of the coordinator can reach the others."""
PLANNED: Final = {"switchover@leader", "rolling-restart"}


def _has_moved(it: Injection) -> bool:
    return bool(verdict.holding(it.testbed.look()) - {it.victim})


def until_moved(does: Does) -> Does:
    """Keep a fault active until another node has the VIPs."""

    @contextmanager
    def longer(it: Injection) -> Iterator[None]:
        with does(it):
            it.testbed.wait("another node takes over", lambda: _has_moved(it), MOVE_S)
            yield

    return longer


def _reset_fail_counts(it: Injection) -> None:
    call(it.testbed.cluster.cluster.socket(it.victim), "service", {"action": "reset"})


@contextmanager
def pgbouncer_killed(it: Injection) -> Iterator[None]:
    """SIGKILL once: it must be restarted on the same node."""
    pooler = it.testbed.pooler
    pid = pooler.pid(it.victim)
    os.kill(pid, signal.SIGKILL)

    def is_restarted() -> bool:
        with suppress(OSError, ValueError):
            return pooler.pid(it.victim) != pid and pooler.is_serving(it.victim)
        return False

    it.testbed.wait("PgBouncer is restarted", is_restarted, MOVE_S)
    yield
    _reset_fail_counts(it)


@contextmanager
def pgbouncer_crashing(it: Injection) -> Iterator[None]:
    """SIGKILL after every start, until the primary is handed over to another node."""

    def kill_again() -> bool:
        with suppress(OSError, ValueError):
            os.kill(it.testbed.pooler.pid(it.victim), signal.SIGKILL)
        return _has_moved(it)

    it.testbed.wait("another node takes over", kill_again, MOVE_S)
    yield
    _reset_fail_counts(it)


@contextmanager
def runner_killed(it: Injection) -> Iterator[None]:
    victims.kill(it.testbed, it.victim, "runner")
    yield


@contextmanager
def fence_failing(it: Injection) -> Iterator[None]:
    """The coordinator freezes while the power switch is out of order."""
    testbed, since_ns = it.testbed, now_ns()

    def has_failed() -> bool:
        actions = [event.action for event in testbed.pooler.events(testbed.look(), since_ns)]
        return actions.count("fence_failed") >= FENCE_FAILURES

    testbed.pooler.fence_fails.touch()
    with victims.stopped(testbed, it.victim, "everything"):
        try:
            testbed.wait(f"{FENCE_FAILURES} failures of the fence agent", has_failed, MOVE_S)
        finally:
            testbed.pooler.fence_fails.unlink()
        yield


def _own(name: str, does: Does, moves: tuple[int, int], hold_s: float, **more) -> Fault:
    strikes = name.rpartition("@")[2]
    return Fault(name, does, strikes, moves, hold_s, RECOVERY_S, kind=SERVERS, **more)


def _with_fencing(fault: Fault) -> Fault:
    if fault.name in SILENT:
        # It is not combined with another fault, which could prevent the move that it waits for.
        return replace(fault, does=until_moved(fault.does), hold_s=0.0, fenced=True, pairs=False)
    if fault.name in PLANNED:
        return replace(fault, fenced=False, is_planned=True)
    return replace(fault, fenced=False) if fault.moves == NEVER or fault in SERVER_FAULTS else fault


WITH_POOLER: Final = (
    _own("kill-pgbouncer@leader", pgbouncer_killed, NEVER, 0.0, fenced=False),
    _own("crashing-pgbouncer@leader", pgbouncer_crashing, MUST, 0.0, fenced=False),
    _own("kill-runner@leader", runner_killed, FREE, 3.0, fenced=False, pairs=True),
    _own("kill-runner@follower", runner_killed, NEVER, 3.0, fenced=False, pairs=True),
    _own("stop-runner@leader", stopped("runner"), FREE, 12.0, pairs=True),
    _own("stop-runner@follower", stopped("runner"), NEVER, 12.0, fenced=False, pairs=True),
    _own(
        "stop-guardian-and-sentinel@leader",
        until_moved(stopped("backstops")),
        MUST,
        0.0,
        fenced=True,
    ),
    _own("failing-fence@leader", until_moved(fence_failing), MUST, 0.0, fenced=True),
    *map(_with_fencing, WITH_SERVERS),
)
