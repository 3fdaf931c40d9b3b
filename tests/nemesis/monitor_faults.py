"""Faults for five nodes whose service is tested only by external monitors.

A client counts as served only by a VIP holder whose service runs. Every outage must end within the
detection time plus the failover budget. A fault that leaves no quorum of working monitors, or no
healthy node, restarts that deadline when it restores them.
"""

import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from typing import Final

from tests.nemesis.faults import BY_NAME, MUST, NEVER, Does, Fault, Injection
from tests.nemesis.verdict import holding
from watchdog.cli.demo.observer import now_ns

NOTICE_S: Final = 15.0
MonitorFault = Callable[[Injection, Sequence[str]], AbstractContextManager[None]]


def _outlast_deadline(it: Injection) -> None:
    """Keep the fault for so long that its repair cannot pass for a failover."""
    it.testbed.pause(it.testbed.shape.outage_limit_s + 0.5)


def _wait_accused(it: Injection, subjects: Sequence[str], accusers: Sequence[str]) -> None:
    def is_so() -> bool:
        rows = it.testbed.cluster.status(it.leader)["nodes"]
        reports = {row["name"]: {row["name"], *row["called_dead_by"]} for row in rows}
        return all(reports[name] >= set(accusers) for name in subjects)

    it.testbed.wait(f"{accusers} report {subjects} dead", is_so, NOTICE_S)


def _successors(it: Injection) -> list[str]:
    return it.testbed.cluster.status(it.leader)["failover"]["successors"]


@contextmanager
def _services_down(it: Injection, names: Sequence[str]) -> Iterator[None]:
    for name in names:
        it.testbed.monitored.kill_service(name)
    yield
    for name in names:
        it.testbed.monitored.start_service(name)


# --- what happens to a monitor


@contextmanager
def dead(it: Injection, names: Sequence[str]) -> Iterator[None]:
    for name in names:
        it.testbed.monitored.kill_monitor(name)
    yield
    _restart(it, names)


@contextmanager
def frozen(it: Injection, names: Sequence[str]) -> Iterator[None]:
    for name in names:
        it.testbed.monitored.monitors[name].send_signal(signal.SIGSTOP)
    yield
    for name in names:
        it.testbed.monitored.monitors[name].send_signal(signal.SIGCONT)


@contextmanager
def blind(it: Injection, names: Sequence[str]) -> Iterator[None]:
    """The monitors report every node alive."""
    _restart(it, names, accused=())
    yield
    _restart(it, names)


@contextmanager
def lying(it: Injection, names: Sequence[str]) -> Iterator[None]:
    """The monitors report every node dead."""
    _restart(it, names, accused=it.testbed.names)
    _wait_accused(it, it.testbed.names, names)
    yield
    _restart(it, names)


@contextmanager
def restarted(it: Injection, names: Sequence[str]) -> Iterator[None]:
    _restart(it, names)
    yield


def _restart(it: Injection, names: Sequence[str], accused: Sequence[str] | None = None) -> None:
    for name in names:
        it.testbed.monitored.start_monitor(name, accused)


# --- the faults


def on_victims(fault: MonitorFault) -> Does:
    return lambda it: fault(it, it.victims)


def service_killed(successors: int = 0) -> Does:
    """The service dies on the victim, and on so many of the best standbys."""

    @contextmanager
    def does(it: Injection) -> Iterator[None]:
        with _services_down(it, [it.victim, *(_successors(it)[:successors] if successors else ())]):
            yield
            _outlast_deadline(it)

    return does


def despite(fault: MonitorFault) -> Does:
    """The coordinator's service dies while a bare quorum of monitors works."""

    @contextmanager
    def does(it: Injection) -> Iterator[None]:
        with fault(it, it.dice.sample(it.others, 1)), service_killed()(it):
            yield

    return does


def without_quorum(fault: MonitorFault) -> Does:
    """All nodes must report the missing monitors, and the VIP must move once they are back."""

    @contextmanager
    def does(it: Injection) -> Iterator[None]:
        testbed, problem = it.testbed, it.testbed.monitored.problem
        with fault(it, it.dice.sample(it.others, 2)):
            testbed.wait("monitors_missing", lambda: all(map(problem, testbed.names)), NOTICE_S)
            testbed.monitored.kill_service(it.victim)
            _outlast_deadline(it)
            assert holding(testbed.look()) == {it.leader}, "a minority moved the VIP"
        testbed.service_due_ns = now_ns()
        _outlast_deadline(it)
        yield
        testbed.monitored.start_service(it.victim)

    return does


def beside_dead_successors(name: str) -> Fault:
    """The coordinator is lost while the two best standbys are reported dead."""

    @contextmanager
    def does(it: Injection) -> Iterator[None]:
        names = _successors(it)[:2]
        with _services_down(it, names):
            _wait_accused(it, names, it.testbed.names)
            with BY_NAME[name].does(it):
                _outlast_deadline(it)
                yield

    return Fault(f"dead-successors-{name}", does, "leader", MUST, 0.0)


def lying_minority(it: Injection) -> AbstractContextManager[None]:
    return lying(it, it.dice.sample(it.others, 2))


@contextmanager
def one_service_returns(it: Injection) -> Iterator[None]:
    """The service dies everywhere, and returns on one standby."""
    survivor = it.dice.choice(it.others)
    with _services_down(it, [name for name in it.victims if name != survivor]):
        with _services_down(it, [survivor]):
            _wait_accused(it, it.victims, it.victims)
            it.testbed.wait("a last resort", lambda: holding(it.testbed.look()), 1.0)
        it.testbed.service_due_ns = now_ns()
        _outlast_deadline(it)
        yield


def _outlasting(name: str) -> Fault:
    @contextmanager
    def does(it: Injection) -> Iterator[None]:
        with BY_NAME[name].does(it):
            yield
            _outlast_deadline(it)

    return replace(BY_NAME[name], does=does, hold_s=0.0)


_BROKEN: Final = (dead, frozen, blind, lying, restarted)
# Verdicts on several nodes arrive up to a second apart, so the VIP may visit each of those.
WITH_MONITORS: Final = (
    Fault("kill-service@leader", service_killed(), "leader", MUST, 0.0, floor=4, pairs=True),
    Fault("kill-service@follower", service_killed(), "follower", NEVER, 0.0),
    Fault("kill-two-services", service_killed(1), "leader", (1, 2), 0.0, floor=2),
    Fault("kill-four-services", service_killed(3), "leader", (1, 4), 0.0, floor=2),
    Fault("one-service-returns", one_service_returns, "all", (1, 5), 0.0),
    *(
        Fault(f"{x.__name__}-monitor-kill-service", despite(x), "leader", MUST, 0.0, floor=2)
        for x in _BROKEN
    ),
    *(
        Fault(f"{x.__name__}-monitor@follower", on_victims(x), "follower", NEVER, pairs=True)
        for x in (dead, frozen, blind)
    ),
    *(
        Fault(f"two-{x.__name__}-monitors", without_quorum(x), "leader", MUST, 0.0, floor=2)
        for x in (dead, frozen)
    ),
    Fault("two-lying-monitors", lying_minority, "leader", NEVER, floor=2),
    Fault("all-monitors-lie", on_victims(lying), "all", (0, 5), 6.0),
    Fault("all-monitors-die", on_victims(dead), "all", NEVER),
    Fault("all-monitors-restart", on_victims(restarted), "all", NEVER),
    *map(beside_dead_successors, ("kill-guardian@leader", "silent-cut@leader")),
    *map(_outlasting, ("kill-node@leader", "stop-node@leader", "link-down@leader")),
    *(BY_NAME[x] for x in ("kill-node@follower", "silent-cut@follower", "rolling-restart")),
)
SHORT: Final = ("lying-monitor-kill-service", "two-dead-monitors", "kill-four-services")
