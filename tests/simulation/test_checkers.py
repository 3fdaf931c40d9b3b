"""Direct tests of the checkers that no planted bug triggers, and of their exceptions."""

from random import Random
from types import SimpleNamespace as Fake

import pytest

from tests.simulation import checkers
from tests.simulation.context import CheckerHooks, SimulationContext, Violation
from tests.simulation.heap import Heap
from tests.simulation.network import Network
from watchdog.child import packets
from watchdog.core.effects import HardState
from watchdog.core.messages import Beacon, Tenure
from watchdog.timing.instant import Instant

NOW = Instant(0, 0)


def _stage(*offsets_ms: int) -> SimulationContext:
    heap = Heap()
    network = Network(heap, Random(0), 3)
    return SimulationContext(0, heap, network, CheckerHooks(), {}, list(offsets_ms) or [0, 0, 0])


def _machine(name: str, *, on: bool = False, serving: bool = False, exempt: bool = False) -> Fake:
    kernel = Fake(exempt=exempt, was_late=lambda now: on)
    return Fake(name=name, is_on=on, is_serving=serving, is_stale=False, kernel=kernel, index=0)


def _escalate(epoch: int) -> packets.Escalate:
    return packets.Escalate(1, 1, epoch, 1, NOW)


def _record(term: int) -> HardState:
    return HardState(1, term, None, 1250, b"", ())


def test_two_escalated_nodes_are_detected() -> None:
    """By what the guardians report, even if no client could notice it."""
    context = _stage()
    checkers.NeverTwoOn(context)
    context.machines += [_machine("a", on=True), _machine("b", on=True)]
    with pytest.raises(Violation, match="never two on"):
        context.watch.tell(context.watch.held, context.machines[0])


def test_a_frozen_guardian_counts_by_its_gate_only() -> None:
    """The exemption is for `on`, never for what clients see."""
    context = _stage()
    checkers.NeverTwoOn(context)
    context.machines += [_machine("a", on=True), _machine("b", on=True, exempt=True)]
    context.watch.tell(context.watch.held, context.machines[0])
    context.machines[:] = [
        _machine("a", serving=True),
        _machine("b", serving=True, exempt=True),
    ]
    with pytest.raises(Violation, match="never two on"):
        context.watch.tell(context.watch.held, context.machines[0])


def _beacon(term: int) -> Beacon:
    return Beacon(term, Tenure("x", b"", 1), 1, NOW, 1200, b"", term)


def test_two_leaders_in_one_term_are_detected() -> None:
    """The second leader is the violation. The first may go on."""
    context = _stage()
    checkers.OneWinnerPerTerm(context, checkers.DocumentedExceptions(context))
    look = context.watch.sent[Beacon][0]
    look(Fake(name="a"), "c", _beacon(5))
    look(Fake(name="a"), "c", _beacon(5))
    look(Fake(name="b"), "c", _beacon(6))
    with pytest.raises(Violation, match="one winner per term"):
        look(Fake(name="b"), "c", _beacon(5))


def test_a_decreasing_epoch_is_detected() -> None:
    """A fencing token must never be below an earlier one."""
    context = _stage()
    checkers.EpochsRise(context, checkers.DocumentedExceptions(context))
    context.watch.tell(context.watch.accepted, _machine("a"), _escalate(5))
    context.watch.tell(context.watch.accepted, _machine("b"), _escalate(6))
    with pytest.raises(Violation, match="epochs only rise"):
        context.watch.tell(context.watch.accepted, _machine("a"), _escalate(5))


def _falls(context: SimulationContext) -> None:
    checkers.EpochsRise(context, checkers.DocumentedExceptions(context))
    context.watch.tell(context.watch.accepted, _machine("a"), _escalate(6))


@pytest.mark.parametrize(
    ("offsets_ms", "lost", "how", "excused"),
    [
        ((0, 0, 5000), ["a", "b"], "lost", True),
        ((0, 0, 0), ["a", "b"], "lost", False),
        ((0, 0, 5000), ["a"], "lost", False),
        ((0, 0, 0), ["a"], "old copy", True),
        ((0, 0, 5000), [], "", False),
    ],
)
def test_an_epoch_is_excused_only_for_the_documented_residuals(
    offsets_ms: tuple[int, ...], lost: list[str], how: str, excused: bool
) -> None:
    """Most nodes lost their state while clocks are wrong, or an old copy is back. It is counted."""
    context = _stage(*offsets_ms)
    _falls(context)
    for name in lost:
        context.watch.tell(context.watch.state_gone, _machine(name), how)
    if excused:
        context.watch.tell(context.watch.accepted, _machine("b"), _escalate(5))
        assert context.excused["epochs only rise"] == 1
    else:
        with pytest.raises(Violation, match="epochs only rise"):
            context.watch.tell(context.watch.accepted, _machine("b"), _escalate(5))


@pytest.mark.parametrize(
    ("offsets_ms", "lost", "term", "excused"),
    [
        ((0, 0, 5000), ["a"], 4, True),
        ((0, 0, 5000), ["a"], 5, False),
        ((0, 0, 0), ["a"], 4, False),
        ((0, 0, 5000), [], 4, False),
    ],
)
def test_a_term_won_twice_is_excused_if_a_wiped_node_came_back_below_it(
    offsets_ms: tuple[int, ...], lost: list[str], term: int, excused: bool
) -> None:
    """Only this voter was in both quorums. If the clocks agree, there is no excuse."""
    context = _stage(*offsets_ms)
    checkers.OneWinnerPerTerm(context, checkers.DocumentedExceptions(context))
    look = context.watch.sent[Beacon][0]
    look(Fake(name="a"), "c", _beacon(5))
    for name in lost:
        context.watch.tell(context.watch.state_gone, _machine(name), "lost")
    context.watch.tell(context.watch.saved, _machine("a"), _record(term))
    if excused:
        look(Fake(name="b"), "c", _beacon(5))
        assert context.excused["one winner per term"] == 1
    else:
        with pytest.raises(Violation, match="one winner per term"):
            look(Fake(name="b"), "c", _beacon(5))


def test_a_decreasing_stored_term_is_detected() -> None:
    """Unless the disk was changed from outside."""
    context = _stage()
    checkers.TermNeverFalls(context)
    context.watch.tell(context.watch.saved, _machine("a"), _record(5))
    context.watch.tell(context.watch.state_gone, _machine("a"), "lost")
    context.watch.tell(context.watch.saved, _machine("a"), _record(4))
    with pytest.raises(Violation, match="terms only rise"):
        context.watch.tell(context.watch.saved, _machine("a"), _record(3))


def test_a_guardian_that_misses_the_hard_deadline_is_detected() -> None:
    """It must be off at `hard`, unless it was frozen."""
    context = _stage()
    checkers.OffByHard(context)
    context.watch.tell(context.watch.went_off, _machine("a", on=True, exempt=True))
    with pytest.raises(Violation, match="off by hard"):
        context.watch.tell(context.watch.went_off, _machine("a", on=True))
