"""The seed decides what is injected, and a run fails if it did too little or found a fault."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest

from harness.safety import SafetyViolation
from tests.nemesis import engine, plan, report
from tests.nemesis.__main__ import _parser, repeat
from tests.nemesis.engine import (
    Result,
    lateness,
    proofs_missing,
)
from tests.nemesis.faults import BY_NAME, FAULTS
from tests.nemesis.plan import PlanError
from tests.nemesis.testbed import Topology

GOOD = Result(
    "silent-cut@leader",
    "3",
    7,
    victims=("alpha",),
    injected=True,
    moves=1,
    moves_allowed=(1, 1),
    recovery_s=1.0,
    outage_s=1.1,
    gates={"alpha": "nft", "beta": "nft"},
)
VIP = "10.77.0.100"
STEP = plan.step("silent-cut@leader", 7)
FROZEN = plan.step("cgroup-freeze@leader", 7)
GATED = Topology()
BARE = Topology(gate="none")


def names(nodes: str, seed: int, count: int | None = None) -> list[tuple[str, int]]:
    """The plan of a run."""
    return [(step.name, step.seed) for step in plan.steps(nodes, seed, count, ())]


def test_the_seed_decides_the_whole_run() -> None:
    """The same order and the same victims. With another seed the order differs."""
    assert names("3", 7, 60) == names("3", 7, 60)
    assert names("3", 7, 60) != names("3", 8, 60)


@pytest.mark.parametrize("nodes", ["3", "5", "2w"])
def test_a_full_run_has_every_applicable_fault(nodes: str) -> None:
    """With any seed each fault comes often enough."""
    planned = [name for name, _ in names(nodes, 1)]
    assert plan.below_floor(nodes, planned) == []
    assert ("ring" in planned) == (nodes == "5")


def test_faults_beyond_the_minimum_are_injected_in_pairs() -> None:
    """Two faults at the same time. The second one has a follower as its victim."""
    count = sum(fault.floor for fault in FAULTS if "3" in fault.nodes)
    extra = [step for step in plan.steps("3", 3, count + 20, ()) if len(step.faults) == 2]
    assert len(extra) == 20
    assert all(step.faults[1].strikes == "follower" and step.kind == "plain" for step in extra)
    assert all(step.moves == plan.PAIR_MOVES for step in extra)


def test_a_printed_step_can_be_run_again() -> None:
    """Also a pair, and the command to repeat a run."""
    (pair,) = plan.steps("3", 7, None, ["kill-node@leader + silent-cut@follower"])
    assert [fault.name for fault in pair.faults] == ["kill-node@leader", "silent-cut@follower"]
    words = ["--seed", "7", "--nodes", "5", "--only", pair.name, "--gate", "none"]
    said = repeat(_parser().parse_args(words))
    assert "--seed 7" in said
    assert '--only "kill-node@leader + silent-cut@follower"' in said
    assert "--nodes 5" in said
    assert "--gate none" in said


def test_steps_are_grouped_by_kind_of_cluster() -> None:
    """So a cluster with special disks is created only once."""
    kinds = [step.kind for step in plan.steps("3", 5, None, ())]
    assert kinds == sorted(kinds, key=plan.KINDS.index)
    assert set(kinds) == set(plan.KINDS)


@pytest.mark.parametrize(
    ("nodes", "count", "only"), [("3", 3, ()), ("3", None, ("nonsense",)), ("3", None, ("ring",))]
)
def test_an_impossible_run_is_refused(nodes: str, count: int | None, only: tuple[str, ...]) -> None:
    """Too few faults, unknown ones, or ones that do not apply to this cluster."""
    with pytest.raises(PlanError):
        plan.steps(nodes, 1, count, only)


def test_the_short_run_names_faults_that_exist() -> None:
    """They all apply to three nodes."""
    assert all("3" in BY_NAME[name].nodes for name in plan.SHORT)


def wrong_with(result: Result, shape: Topology, step: plan.Step) -> list[str]:
    """All problems in the figures, except two nodes that answered."""
    return [*proofs_missing(result, shape, step), *lateness(result, step)]


def test_a_good_result_has_no_problems() -> None:
    """The counterpart of the next one."""
    assert wrong_with(GOOD, GATED, STEP) == []


@pytest.mark.parametrize(
    ("changed", "text"),
    [
        ({"moves": 0}, "0 moves"),
        ({"moves": 2}, "2 moves"),
        ({"blind_s": 1.5}, "held up"),
        ({"gates": {"alpha": "nft", "beta": "none"}}, "'beta': 'none'"),
    ],
)
def test_problems_of_a_result_are_named(changed: dict[str, object], text: str) -> None:
    """Too few or too many moves, a blind observer, a node without its gate."""
    wrong = replace(GOOD, **changed)  # type: ignore[arg-type]
    assert any(text in said for said in wrong_with(wrong, GATED, STEP))


def test_a_fault_without_permitted_moves_must_not_affect_the_vips() -> None:
    """A node that releases and retakes the VIP causes no move, but is still a failure."""
    step = plan.step("silent-cut@follower", 7)
    touched = replace(GOOD, name=step.name, moves=0, moves_allowed=(0, 0), disturbances=4)
    assert any("touched 4 times" in said for said in wrong_with(touched, GATED, step))


def test_without_a_gate_the_frozen_node_must_be_seen_to_answer() -> None:
    """If the observer does not see that, its other results are worthless."""
    unseen = replace(GOOD, name=FROZEN.name, gates={"alpha": "none"})
    assert any("blind" in said for said in wrong_with(unseen, BARE, FROZEN))
    seen = replace(unseen, two_answered_s=0.9)
    assert wrong_with(seen, BARE, FROZEN) == []


def test_a_run_with_too_few_faults_names_them() -> None:
    """Also a run with fewer faults than requested."""
    said = list(report.problems([GOOD], "3", 2, is_full=True))
    assert any("only 1 faults were injected, 2 were asked for" in text for text in said)
    assert any("kill-node@leader: 0 of 1" in text for text in said)
    assert not any("silent-cut@leader:" in text for text in said)
    assert list(report.problems([GOOD], "3", 1, is_full=False)) == []


def test_a_failed_fault_fails_the_run() -> None:
    """Its name, the reasons and the log are printed."""
    bad = replace(GOOD, failures=["TWO ANSWERED"], log="last words")
    assert "1 of 1 faults failed" in next(report.problems([bad], "3", 1, is_full=False))
    assert "FAILED" in report.row(bad)
    assert "last words" in list(report.failure(bad))


def test_the_json_has_every_result() -> None:
    """One object for each, and the data of the run."""
    said = json.loads(report.document([GOOD], {"seed": 7}))
    assert said["seed"] == 7
    assert said["faults"][0]["name"] == GOOD.name
    assert said["faults"][0]["ok"] is True
    assert said["faults"][0]["two_answered_s"] == 0


TOO_MANY = "2 moves, allowed are 1 to 1"
LATE = replace(GOOD, moves=2, failures=[TOO_MANY], late=[TOO_MANY], stolen_ms=180)


def test_a_fault_that_was_only_late_is_marked_and_fails_the_run() -> None:
    """Only the runner of the system tests retries."""
    assert report.row(LATE).endswith("LATE")
    assert not GOOD.is_only_late
    assert list(report.problems([LATE], "3", 1, is_full=False))
    assert report.summary([LATE, GOOD], 9.0).endswith("1 LATE, 1 ok")


@pytest.mark.parametrize(
    "grave",
    [
        f"TWO ANSWERED for {VIP}: alpha and beta for 0.001 ms",
        f"alpha answered for {VIP} without having it",
        "the observer lost kernel events: no figure is valid",
        "status must say gate=nft on every node, but: {'beta': 'none'}",
        "not injected: there is no such process",
    ],
)
def test_a_stall_excuses_only_missed_deadlines(grave: str) -> None:
    """However long the machine stalled."""
    assert not replace(LATE, failures=[grave], late=[]).is_only_late
    assert not replace(LATE, failures=[TOO_MANY, grave]).is_only_late


def test_a_failure_gets_a_new_cluster_and_a_violation_stops_the_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """No fault is injected twice."""
    left = [LATE, GOOD, replace(GOOD, failures=["LOST"], violations=["LOST"]), GOOD]
    opened: list[int] = []

    @contextmanager
    def cluster(shape: Topology) -> Iterator[SimpleNamespace]:
        opened.append(len(opened))
        yield SimpleNamespace(shape=shape)

    def inject(_: object, step: plan.Step) -> Result:
        return replace(left.pop(0), name=step.name, seed=step.seed)

    monkeypatch.setattr(engine, "opened", cluster)
    monkeypatch.setattr(engine, "inject", inject)
    run, shown = engine.Run(GATED), list[str]()
    with pytest.raises(SafetyViolation, match="LOST"):
        run.play([STEP] * 4, lambda one: shown.append(report.row(one).split()[-1]))
    assert shown == ["LATE", "ok", "UNSAFE"]
    assert opened == [0, 1]
