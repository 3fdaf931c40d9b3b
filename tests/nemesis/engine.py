"""Injects faults into a cluster one at a time, and evaluates each from external observations.

After a failed injection the next one gets a new cluster. Node status is used only to detect
recovery and to read the gate's state. A safety violation stops the run. Nothing is retried.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from typing import Final

from harness.deadlines import TIMEOUTS, is_timeout
from harness.safety import expect_safe, is_broken
from tests.nemesis import order, verdict
from tests.nemesis.faults import Fault, Injection
from tests.nemesis.plan import Step
from tests.nemesis.testbed import SETTLE_S, START_S, NemesisTestbed, Topology, opened
from tests.nemesis.victims import NotInjectedError
from tests.system.stall_sampler import Sampler
from watchdog.cli.demo.lab import LabError
from watchdog.cli.demo.observer import now_ns

BEFORE_S: Final = 0.5
"""How long a healthy cluster is watched before each fault."""
BLIND_S: Final = 1.0
"""If the observer was delayed for longer, it has seen too little."""
GATED: Final = "nft"
PICKS_MAX: Final = 100


@dataclass
class Result:
    """One injection: the fault, and the observations."""

    name: str
    nodes: str
    seed: int
    leader: str = ""
    victims: tuple[str, ...] = ()
    begin_ns: int = 0
    healed_ns: int = 0
    end_ns: int = 0
    injected: bool = False
    two_answered_s: float = 0.0
    two_present_s: float = 0.0
    outage_s: float | None = None
    moves: int = 0
    moves_allowed: tuple[int, int] = (0, 0)
    disturbances: int = 0
    recovery_s: float | None = None
    blind_s: float = 0.0
    stolen_ms: int = 0
    """The largest time that one CPU lost to other machines within one second."""
    alarms: list[str] = field(default_factory=list)
    """Alarms that the nodes still show at the end."""
    fenced: list[str] = field(default_factory=list)
    gates: dict[str, str] = field(default_factory=dict)
    failures: list[str] = field(default_factory=list)
    late: list[str] = field(default_factory=list)
    """Failures that can be caused by a machine that stalls: delays and moves."""
    violations: list[str] = field(default_factory=list)
    """Failures that nothing excuses: two holders, two primaries, lost rows."""
    log: str = ""

    @property
    def is_only_late(self) -> bool:
        """Return whether the injection failed only by missing deadlines."""
        return bool(self.failures) and set(self.failures) <= set(self.late)


@dataclass
class Run:
    """All results of a run."""

    shape: Topology
    results: list[Result] = field(default_factory=list)

    def play(self, steps: Sequence[Step], say: Callable[[Result], None]) -> None:
        """Inject all faults. `say` is called with each result. Raises SafetyViolation."""
        waiting = list(steps)
        for _ in steps:  # each cluster gets at least one fault
            if not waiting:
                return
            shape = replace(self.shape, kind=waiting[0].kind)
            try:
                with opened(shape) as testbed:
                    self._on(testbed, waiting, say)
            except (*TIMEOUTS, LabError, OSError) as error:
                if is_broken(error) or not waiting:
                    raise
                step = waiting.pop(0)
                result = Result(step.name, shape.nodes, step.seed)
                _fail(result, "no healthy cluster to begin with", error)
                self.results.append(result)
                say(result)

    def _on(
        self, testbed: NemesisTestbed, waiting: list[Step], say: Callable[[Result], None]
    ) -> None:
        """Inject as many of the remaining faults as possible into this cluster."""
        while waiting and waiting[0].kind == testbed.shape.kind:
            result = inject(testbed, waiting[0])
            del waiting[0]
            self.results.append(result)
            say(result)
            expect_safe(not result.violations, f"{result.name}: {'; '.join(result.violations)}")
            if result.failures:
                return


def inject(testbed: NemesisTestbed, step: Step) -> Result:
    """Inject one fault into a healthy cluster, and wait until it is healthy again."""
    result = Result(step.name, testbed.shape.nodes, step.seed, moves_allowed=step.moves)
    leader = testbed.wait_healthy(START_S)
    result.leader, result.gates = leader, testbed.gates()
    testbed.look().forget(now_ns() - int(BEFORE_S * 1e9))
    sizes = {name: testbed.cluster.cluster.log(name).stat().st_size for name in testbed.names}
    with Sampler() as sampler:
        testbed.pause(BEFORE_S)
        result.begin_ns = now_ns()
        _strike(testbed, step, result)
        result.end_ns = now_ns()
        result.stolen_ms = sampler.worst_ms()
    result.alarms = testbed.alarms()
    testbed.pause(SETTLE_S)
    judge(testbed, step, result)
    if result.failures:
        result.log = "\n".join(testbed.logs(sizes))
    return result


def _strike(testbed: NemesisTestbed, step: Step, result: Result) -> None:
    """Inject a fault, undo it, and wait until the cluster is healthy."""
    try:
        with _struck(testbed, step, result.leader, result):
            testbed.pause(step.hold_s)
        result.injected = True
        result.healed_ns = now_ns()
        testbed.wait_healthy(step.recovery_s)
        if testbed.site is not None:
            testbed.site.wait_following()
        if testbed.pooler is not None:
            testbed.site.wait_commit(step.recovery_s)
        result.recovery_s = (now_ns() - result.healed_ns) / 1e9
    except NotInjectedError as error:
        result.failures.append(f"not injected: {error}")
    except (*TIMEOUTS, LabError, AssertionError, OSError) as error:
        _fail(result, "not recovered", error)


def _fail(result: Result, what: str, error: Exception) -> None:
    text = f"{what}: {error}"
    result.failures.append(text)
    if is_broken(error):
        result.violations.append(text)
    elif is_timeout(error):
        result.late.append(text)


def _is_late(result: Result, *texts: str) -> None:
    result.failures += texts
    result.late += texts


@contextmanager
def _struck(testbed: NemesisTestbed, step: Step, leader: str, result: Result) -> Iterator[None]:
    """Inject all faults of a step at the same time, on different nodes."""
    dice = random.Random(step.seed)
    taken: list[str] = []
    with ExitStack() as stack:
        if step.faults[0].has_backlog:
            stack.enter_context(testbed.site.backlog(leader, dice))
        for fault in step.faults:
            picked = _untaken(fault, testbed, leader, dice, taken)
            taken += picked[:1]
            result.victims += picked
            stack.enter_context(fault.does(Injection(testbed, leader, picked, fault.hold_s, dice)))
        yield


def _untaken(
    fault: Fault, testbed: NemesisTestbed, leader: str, dice: random.Random, taken: Sequence[str]
) -> tuple[str, ...]:
    """Choose victims whose first node has no other fault yet."""
    for _ in range(PICKS_MAX):
        picked = fault.pick(testbed, leader, dice)
        if picked[0] not in taken:
            return picked
    raise NotInjectedError("there is no node left to strike")


def judge(testbed: NemesisTestbed, step: Step, result: Result) -> None:
    """Compute the measurements of an injection, and list its problems."""
    record = testbed.look()
    window = testbed.window(result.begin_ns, result.end_ns)
    overlaps = verdict.overlaps(record, window)
    testbed.judged_ns = result.end_ns
    result.two_answered_s = verdict.seconds(overlaps)
    result.two_present_s = verdict.seconds(verdict.overlaps(record, window, gates=False))
    result.outage_s = verdict.outage_s(record, window)
    if testbed.monitored is not None:
        due = testbed.window(max(result.begin_ns, testbed.service_due_ns), result.end_ns)
        result.outage_s = verdict.unserved_s(record, due, testbed.monitored.was_serving)
        if result.outage_s > (limit_s := testbed.shape.outage_limit_s):
            _is_late(result, f"no service for {result.outage_s:.2f} s, allowed are {limit_s:.2f} s")
    result.moves = verdict.moves(record, window, result.leader)
    result.disturbances = verdict.disturbances(record, window)
    result.blind_s = verdict.unwatched_s(record, window)
    violations = verdict.strays(record, window) + record.problems
    if testbed.site is not None:
        if testbed.pooler is not None:
            violations += testbed.misordered() + _judge_fencing(testbed, step, result)
        elif any(fault.two_without_gate for fault in step.faults):
            testbed.site.frozen.append(range(result.begin_ns, result.end_ns))
        violations += testbed.site.faults()
        if not testbed.site.is_compared:
            _is_late(result, "no primary answered, so the rows could not be compared")
    if testbed.power_switch is not None:
        calls = testbed.power_switch.calls()[testbed.judged_fences :]
        testbed.judged_fences += len(calls)
        result.fenced = [call.split()[1] for call in calls]
        if len(set(result.fenced)) > 1 or len(result.fenced) > len(step.faults):
            violations.append(f"mutual or repeated fencing: {', '.join(result.fenced)}")
        elif result.fenced and all(fault.fenced is False for fault in step.faults):
            _is_late(result, f"{result.fenced[0]} must not be fenced")
    result.failures += proofs_missing(result, testbed.shape, step)
    _is_late(result, *lateness(result, step))
    violations += [
        f"TWO ANSWERED for {one.vip}: {' and '.join(one.nodes)} for {one.seconds * 1000:.3f} ms, "
        f"{(one.begin.t - result.begin_ns) / 1e9:.3f} s after the fault"
        for one in overlaps[:4]
        if not _must_be_two(testbed.shape, step)
    ]
    result.violations += violations
    result.failures += violations


def _judge_fencing(testbed: NemesisTestbed, step: Step, result: Result) -> list[str]:
    """Check fencing and the handover for a single fault. Return safety violations."""
    fault, *others = step.faults
    events = testbed.pooler.events(testbed.look(), result.begin_ns)
    result.fenced = [event.subject for event in events if event.action == "fenced"]
    if others:
        return []
    if fault.is_planned and result.injected:
        result.failures += order.unclean_handover(events, result.leader)
    if fault.fenced is False and result.fenced:
        text = f"{', '.join(result.fenced)} must not be fenced"
        result.failures.append(text)
        result.late += [] if fault.is_planned else [text]  # a stall can cost the lease
    return list(order.unfenced_promotions(events, result.leader)) if fault.fenced else []


def _must_be_two(shape: Topology, step: Step) -> bool:
    is_ungated = shape.gate == "none" and any(fault.two_without_gate for fault in step.faults)
    return is_ungated or step.faults[0].splits_brain


def proofs_missing(result: Result, shape: Topology, step: Step) -> Iterator[str]:
    """Report missing evidence that invalidates a result even without a stall."""
    if _must_be_two(shape, step) and not result.two_answered_s:
        yield "two nodes must answer here, and none were seen: is the judge blind?"
    if shape.gate != "none" and (open_ := {n: g for n, g in result.gates.items() if g != GATED}):
        yield f"status must say gate={GATED} on every node, but: {open_}"


def lateness(result: Result, step: Step) -> Iterator[str]:
    """Report unexpected move counts and times, which a stalled machine may have caused."""
    least, most = step.moves
    if result.injected and result.recovery_s is not None and not least <= result.moves <= most:
        yield f"{result.moves} moves, allowed are {least} to {most}"
    if most == 0 and result.disturbances and result.moves == 0:
        yield f"the VIPs were touched {result.disturbances} times, and nothing may happen"
    if result.blind_s > BLIND_S:
        yield f"the judge was held up for {result.blind_s:.1f} s: nothing is proven"
