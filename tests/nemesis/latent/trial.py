"""Runs one trial: inject latent faults, read `status`, kill the coordinator, and observe.

Whether the failover worked is decided from outside: one node has all VIPs, serves the client
steadily, runs the service, and commits rows, as far as the cluster has those. After a change to a
file that only a starting daemon reads, `status` must first predict the result of a restart.
"""

import json
import random
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from typing import Any, Final

from harness.deadlines import TIMEOUTS
from harness.safety import is_broken
from tests.nemesis.faults import Injection
from tests.nemesis.latent import verdict
from tests.nemesis.latent.cluster import opened_with, power_off, quorumdog
from tests.nemesis.latent.fault import Feature
from tests.nemesis.latent.plan import Trial
from tests.nemesis.latent.verdict import NO_FAILOVER, READY, Prediction, Verdict
from tests.nemesis.testbed import START_S, NemesisTestbed
from tests.nemesis.verdict import holding, holds_all
from tests.nemesis.victims import NotInjectedError
from watchdog.cli.demo.lab import LabError, TooLateError
from watchdog.cli.demo.observer import now_ns

NOTICE_S: Final = 40.0
"""The time within which `status` must notice a fault."""
ALARM_S: Final = 4.0
"""The wait ends early when all nodes have reported the problem for this long."""
FAILOVER_S: Final = 12.0
"""The time for a failover, including verdict.STEADY_NS."""
RESTART_S: Final = 15.0
POLL_S: Final = 0.5
READS_MAX: Final = 3


@dataclass
class TrialResult:
    name: str
    verdict: Verdict = Verdict.NOT_RUN
    reasons: list[str] = field(default_factory=list)
    leader: str = ""
    predictions: list[Prediction] = field(default_factory=list)
    noticed_s: float | None = None
    """From the injection until all nodes reported the problem."""
    successor: str = ""
    log: str = ""


def run(trial: Trial, timing: str, notice_s: float) -> TrialResult:
    """Run the trial in a new cluster. Raises SafetyViolation."""
    result = TrialResult(trial.name)
    try:
        with opened_with(trial.nodes, trial.features, timing) as testbed:
            _run_on(testbed, trial, notice_s, result)
    except (*TIMEOUTS, NotInjectedError, LabError, OSError) as error:
        if is_broken(error):
            raise
        result.verdict, result.reasons = Verdict.NOT_RUN, [str(error)]
    return result


def _run_on(testbed: NemesisTestbed, trial: Trial, notice_s: float, result: TrialResult) -> None:
    testbed.wait("every node says ready", lambda: _states(testbed) == {READY}, START_S)
    leader = result.leader = testbed.wait_healthy(START_S)
    sizes = {name: testbed.cluster.cluster.log(name).stat().st_size for name in testbed.names}
    with ExitStack() as injected:
        to_restart = []
        for fault, target in trial.faults:
            for name in _victims(testbed, leader, target):
                it = Injection(testbed, leader, (name,), 0.0, random.Random(0))
                injected.enter_context(fault.does(it))
                to_restart += [name] if fault.needs_restart else []
        down = _judge_restarts(testbed, to_restart, notice_s, result) if to_restart else []
        has_quorum = 2 * len(down) < len(testbed.names)  # else there is no coordinator to kill
        if has_quorum and not result.reasons:
            _judge_failover(testbed, trial, notice_s, result)
        if result.reasons:
            result.log = "\n".join(testbed.logs(sizes))
    testbed.expect_safe()


def _victims(testbed: NemesisTestbed, leader: str, target: str) -> list[str]:
    standbys = [name for name in testbed.names if name not in {leader, testbed.shape.witness}]
    if target == "witness":
        return [testbed.shape.witness]
    return {"one": standbys[:1], "other": standbys[1:]}.get(target, standbys)


def _judge_restarts(
    testbed: NemesisTestbed, names: list[str], notice_s: float, result: TrialResult
) -> list[str]:
    """Restart these nodes, and return those that have not rejoined."""

    def is_reported() -> bool:
        return all(set(names) <= set(_suspects(one)) for one in _reports(testbed))

    result.noticed_s = _wait_for_alarm(testbed, is_reported, notice_s)
    result.predictions = _read_all(testbed)
    rejoined = {name: _restart(testbed, name, result.leader) for name in names}
    result.verdict, result.reasons = verdict.judge_restarts(result.predictions, rejoined)
    return [name for name in names if not rejoined[name]]


def _judge_failover(
    testbed: NemesisTestbed, trial: Trial, notice_s: float, result: TrialResult
) -> None:
    def is_reported() -> bool:
        states = _states(testbed)
        return READY not in states and bool(states & NO_FAILOVER)

    alarm_s = notice_s if trial.is_transient else ALARM_S
    noticed_s = _wait_for_alarm(testbed, is_reported, notice_s, alarm_s)
    result.noticed_s = noticed_s if result.noticed_s is None else result.noticed_s
    result.predictions = _read_all(testbed)
    if holding(testbed.look()) - {result.leader}:
        raise NotInjectedError("the VIPs moved before the coordinator was killed")
    power_off(testbed, result.leader)
    result.successor = _successor(testbed, trial)
    result.verdict, result.reasons = verdict.judge(
        result.predictions, result.leader, result.successor, is_harmless=trial.is_harmless
    )


def _reports(testbed: NemesisTestbed) -> list[dict[str, Any]]:
    """Return the `failover` field of each node that answers."""
    bodies = map(testbed.cluster.cluster.status, testbed.names)
    return [body["failover"] for body in bodies if body]


def _states(testbed: NemesisTestbed) -> set[str]:
    return {one["state"] for one in _reports(testbed)}


def _suspects(failover: dict[str, Any]) -> tuple[str, ...]:
    listed = failover.get("problems", ())
    faults = (one for one in listed if one.get("severity") not in ("warning", "note"))
    return tuple(one["node"] for one in faults if one["node"])


def _wait_for_alarm(
    testbed: NemesisTestbed,
    is_reported: Callable[[], bool],
    notice_s: float,
    alarm_s: float = ALARM_S,
) -> float | None:
    """Wait until a problem is reported for `alarm_s`. Return when it appeared, or None."""
    began, since = time.monotonic(), None
    while (elapsed := time.monotonic() - began) < notice_s:
        if not is_reported():
            since = None
        elif since is None:
            since = elapsed
        elif elapsed - since >= alarm_s:
            break
        testbed.pause(POLL_S)
    return since


def _read_all(testbed: NemesisTestbed) -> list[Prediction]:
    return [one for name in testbed.names if (one := _read(testbed, name))]


def _read(testbed: NemesisTestbed, name: str) -> Prediction | None:
    """Run `status` with and without `--json`. Return None if the daemon does not answer."""
    for _ in range(READS_MAX):  # the state may change between the two commands
        if not (before := testbed.cluster.cluster.status(name)):
            return None
        text, as_json = (quorumdog(testbed, name, "status", *flag) for flag in ((), ("--json",)))
        failover = json.loads(as_json.stdout or "{}").get("failover", {})
        if failover == before["failover"]:
            break
    return Prediction(
        name,
        failover.get("state", ""),
        tuple(failover.get("candidates", ())),
        tuple(one["remedy"] for one in failover.get("problems", ()) if one["blocking"]),
        text.stdout + text.stderr,
        (text.returncode, as_json.returncode),
        _suspects(failover),
    )


def _restart(testbed: NemesisTestbed, name: str, leader: str) -> bool:
    """Restart a daemon, and return whether it follows `leader` again.

    Two nodes with the same wrong key elect a coordinator of their own.
    """
    daemons = testbed.cluster.cluster
    daemons.stop(name)
    testbed.start(name)

    def has_rejoined() -> bool:
        body = daemons.status(name)
        return bool(body and body["state"] == "STANDBY" and body["coordinator"] == leader)

    def has_settled() -> bool:
        return daemons.running[name].exit_code is not None or has_rejoined()

    with suppress(TooLateError):
        testbed.wait(f"{name} has rejoined", has_settled, RESTART_S)
    return has_rejoined()


def _successor(testbed: NemesisTestbed, trial: Trial) -> str:
    """Return the node that takes over in time, or ""."""
    killed_ns, seconds = now_ns(), FAILOVER_S + trial.delay_s

    def working() -> str:
        record = testbed.look()
        name = verdict.steady_server(record, killed_ns)
        if not holds_all(record, name):  # as a last resort, a node without IPv6 serves the others
            return ""
        is_started = (testbed.home(name) / "agent.started").exists()
        return name if is_started or Feature.SERVICE not in trial.features else ""

    try:
        if testbed.site is not None:
            testbed.site.wait_commit(seconds)
        testbed.wait("a successor", working, seconds)
    except TooLateError:
        return ""
    return working()
