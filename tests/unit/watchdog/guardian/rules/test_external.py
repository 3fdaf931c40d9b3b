"""The schedule of provider calls: scripted scenarios, and a cluster with an unreliable provider."""

import heapq
import itertools
import random
from collections.abc import Callable

import pytest

from watchdog.guardian.rules.external import Budget, Reconciler
from watchdog.providers.protocol import Answer, State, parse_answer
from watchdog.timing.instant import MS, SECOND

BUDGET = Budget(60 * SECOND, addresses=1, standbys=2)
HOUR = 3600 * SECOND
SCENARIOS = {
    # SECONDS ACTION ANSWER -> the location, followed by the failure that raises an alarm
    "a late request of the predecessor is corrected": """
        0   claim  pending   -> pending
        0.5 report here      -> here
        2.5 report elsewhere -> elsewhere
        2.5 claim  here      -> here
        4.5 report here      -> here""",
    "an outage after the arrival causes only an alarm": """
        0 claim  here    -> here
        2 report unknown -> here
        3 report unknown -> here unknown
        5 report here    -> here""",
    "a claim that timed out may have worked": """
        0   claim  unknown -> unknown
        0.5 report here    -> here
        2.5 report here    -> here""",
    "a rate limit delays even a claim": """
        0  claim unknown retry-after=40 -> unknown unknown
        40 claim here                   -> here""",
    "reports do not hide a token that cannot claim": """
        0   claim  misconfigured -> unknown misconfigured
        0.5 report elsewhere     -> elsewhere misconfigured
        1   report elsewhere     -> elsewhere misconfigured
        1.5 report elsewhere     -> elsewhere misconfigured
        2   claim  pending       -> pending""",
    "a move that stays pending is requested again": """
        0  claim  pending retry-after=30 -> pending
        30 report pending                -> elsewhere
        30 claim  here                   -> here""",
}


def coordinator(budget: Budget = BUDGET) -> Reconciler:
    made = Reconciler(budget, 0)
    made.set_epoch(1, 0)
    return made


def calls(node: Reconciler, until_ns: int, reply: Callable[[str], State]) -> list[str]:
    made, now_ns = [], 0
    while (now_ns := max(now_ns, node.due_ns)) < until_ns:
        made.append(node.action(now_ns))
        node.answered(made[-1], Answer(reply(made[-1])), now_ns)
    return made


@pytest.mark.parametrize("title", SCENARIOS)
def test_a_new_coordinator_follows_the_scenario(title: str) -> None:
    node, now_ns = coordinator(), 0
    for line in SCENARIOS[title].strip().splitlines():
        call, _, result = line.partition(" -> ")
        seconds, action, answer = call.split(maxsplit=2)
        now_ns = max(now_ns, node.due_ns)
        assert (now_ns / SECOND, node.action(now_ns)) == (float(seconds), action), line
        node.answered(action, parse_answer(answer), now_ns)
        state = node.state("")
        assert f"{state.location} {state.failure}".strip() == result, line


@pytest.mark.parametrize("standbys", [1, 2, 30])
@pytest.mark.parametrize("state", [State.HERE, State.UNKNOWN])
def test_a_cluster_of_any_size_makes_120_calls_per_hour(standbys: int, state: State) -> None:
    budget = BUDGET._replace(standbys=standbys)
    nodes = [coordinator(budget), *(Reconciler(budget, 0) for _ in range(standbys))]
    for node in nodes:
        calls(node, SECOND, lambda _: State.HERE)
        calls(node, 2 * HOUR, lambda _: state)
    made = [call for node in nodes for call in calls(node, 3 * HOUR, lambda _: state)]
    assert made == ["report"] * 120


@pytest.mark.parametrize("state", sorted(set(State) - {State.HERE}))
def test_eight_missing_addresses_are_claimed_forever_at_a_limited_rate(state: State) -> None:
    node = coordinator(BUDGET._replace(addresses=8))
    assert 8 * len(calls(node, HOUR, lambda _: state)) < 1800
    assert calls(node, 2 * HOUR, lambda _: state).count("claim") >= 30


def test_a_fight_with_another_cluster_slows_down_and_the_alarm_ends_after_it() -> None:
    node = coordinator()
    made = calls(node, HOUR, lambda action: State.HERE if action == "claim" else State.ELSEWHERE)
    assert 12 <= made.count("claim") <= 25
    assert node.state("").is_contested
    calls(node, 2 * HOUR, lambda _: State.HERE)
    assert not node.state("").is_contested


class Model:
    """Three nodes, and a provider that applies requests minutes late and in any order."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.nodes = [Reconciler(BUDGET, 0) for _ in range(3)]
        self.running: dict[Reconciler, object] = {}
        self.leader = self.holder = None
        self.is_down = False
        self.now_ns = 0
        self._events = []
        self._order = itertools.count(1)

    def elect(self, *, restarts: bool) -> None:
        if self.leader:
            self.leader.set_epoch(0, self.now_ns)
            self.running.pop(self.leader, None)
            if restarts:
                self.nodes[self.nodes.index(self.leader)] = Reconciler(BUDGET, self.now_ns)
        self.leader = self.random.choice(self.nodes)
        self.leader.set_epoch(next(self._order), self.now_ns)
        self.running.pop(self.leader, None)

    def run(self, seconds: int) -> None:
        end_ns = self.now_ns + seconds * SECOND
        while self.now_ns < end_ns:
            while self._events and self._events[0][0] <= self.now_ns:
                heapq.heappop(self._events)[2]()
            for node in self.nodes:
                if node not in self.running and (action := node.action(self.now_ns)):
                    self._call(node, action)
            dues = [node.due_ns for node in self.nodes if node not in self.running]
            self.now_ns = min([end_ns, *dues, *(event[0] for event in self._events[:1])])

    def _within(self, seconds: int, work: Callable[[], None]) -> None:
        at_ns = self.now_ns + self.random.randint(1, seconds * 1000) * MS
        heapq.heappush(self._events, (at_ns, next(self._order), work))

    def _call(self, node: Reconciler, action: str) -> None:
        answer = Answer(State.HERE if self.holder is node else State.ELSEWHERE)
        if action == "claim":
            assert node is self.leader, "a claim without the lease"
            answer = Answer(State.PENDING)
            if self.random.random() < (0.2 if self.is_down else 0.9):
                self._within(
                    self.random.choice([1, 20, 300]), lambda: setattr(self, "holder", node)
                )
        if self.is_down:
            answer = Answer(State.UNKNOWN, retry_after_s=self.random.choice([0, 0, 30]))
        call = self.running[node] = object()

        def deliver() -> None:
            if self.running.get(node) is call:
                del self.running[node]
                before = node.location
                node.answered(action, answer, self.now_ns)
                assert answer.state is not State.UNKNOWN or node.location is before
                assert node.due_ns >= self.now_ns + answer.retry_after_s * SECOND

        self._within(self.random.choice([1, 1, 20]), deliver)


@pytest.mark.parametrize("seed", range(40))
def test_the_address_ends_on_the_coordinator_whatever_the_provider_did(seed: int) -> None:
    model = Model(seed)
    for _ in range(5):
        for _ in range(10):
            model.is_down = model.random.random() < 0.3
            model.elect(restarts=model.random.random() < 0.3)
            model.run(model.random.choice([1, 5, 60]))
        model.is_down = False
        model.run(900)
        assert model.holder is model.leader
        assert model.leader.location is State.HERE
        assert not any(node.state("").failure for node in model.nodes)
