"""Compares what `status` predicted with the failover that the observer then saw. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise
from typing import Final

from tests.nemesis.verdict import NS, Record

STEADY_NS: Final = 3 * NS
"""A successor must serve for this long. One whose hook or service fails steps down earlier."""
GAP_NS: Final = NS
READY: Final = "ready"
NOT_READY: Final = "not_ready"
NO_FAILOVER: Final = frozenset({NOT_READY, "maintenance", "unavailable"})


class Verdict(StrEnum):
    PREDICTED = "predicted"
    MISSED = "MISSED"
    """A node said "ready", and no failover followed."""
    FALSE_ALARM = "FALSE ALARM"
    """A node said that there would be no failover, and it worked."""
    UNDECIDED = "UNDECIDED"
    """The coordinator made no prediction."""
    INCONSISTENT = "INCONSISTENT"
    """The state was right, but the line, the exit code or the candidates contradicted it."""
    NOT_RUN = "NOT RUN"


@dataclass(frozen=True, slots=True)
class Prediction:
    """The output of `status` and `status --json` on one node."""

    node: str
    state: str
    candidates: tuple[str, ...]
    remedies: tuple[str, ...]
    """One for each blocking problem."""
    text: str
    exit_codes: tuple[int, int]
    """Without and with `--json`."""
    suspects: tuple[str, ...] = ()
    """The nodes for which a problem is listed."""

    @property
    def line(self) -> str:
        return next((one for one in self.text.splitlines() if one.startswith("failover: ")), "")


def judge(
    predictions: Sequence[Prediction], leader: str, successor: str, *, is_harmless: bool
) -> tuple[Verdict, list[str]]:
    """Return the verdict and its reasons. `successor` is empty if there was no failover."""
    wrong = [p for p in predictions if p.state in (NO_FAILOVER if successor else {READY})]
    if wrong:
        verdict = Verdict.FALSE_ALARM if successor else Verdict.MISSED
        return verdict, [f"{one.node} said: {one.line}" for one in wrong]
    if not any(p.node == leader and p.state in {READY, *NO_FAILOVER} for p in predictions):
        return Verdict.UNDECIDED, [f"the coordinator {leader} made no prediction"]
    reasons = [
        f"{one.node}: {text}"
        for one in predictions
        for text in _contradictions(one, successor, is_harmless=is_harmless)
    ]
    return Verdict.INCONSISTENT if reasons else Verdict.PREDICTED, reasons


def judge_restarts(
    predictions: Sequence[Prediction], rejoined: Mapping[str, bool]
) -> tuple[Verdict, list[str]]:
    """Check that `status` warned of exactly those nodes that did not rejoin after a restart."""
    missed = [
        f"{one.node} gave no warning, but {name} did not survive a restart"
        for name, has_rejoined in rejoined.items()
        for one in predictions
        if not has_rejoined and (name not in one.suspects or 0 in one.exit_codes)
    ]
    if missed:
        return Verdict.MISSED, missed
    false_alarms = [
        f"{one.node} warned of {name}, which survived a restart"
        for name, has_rejoined in rejoined.items()
        for one in predictions
        if has_rejoined and name in one.suspects
    ]
    return Verdict.FALSE_ALARM if false_alarms else Verdict.PREDICTED, false_alarms


def _contradictions(one: Prediction, successor: str, *, is_harmless: bool) -> Iterator[str]:
    code, json_code = one.exit_codes
    if code != json_code:
        yield f"the exit code is {code}, but {json_code} with --json"
    says_ready = one.line.startswith("failover: ready")
    says_not_ready = one.line.startswith("failover: NOT READY")
    if not one.line or (says_ready, says_not_ready) != (one.state == READY, one.state == NOT_READY):
        yield f"the state is {one.state}, but the line is {one.line!r}"
    elif says_ready and not one.line.startswith(f"failover: ready ({', '.join(one.candidates)})"):
        yield f"the candidates are {', '.join(one.candidates)}, but the line is {one.line!r}"
    if one.state == READY and successor not in one.candidates:
        yield f"{successor} took over, but was not a candidate"
    if one.state == NOT_READY and code == 0:
        yield "not ready, but the exit code is 0"
    if one.state == NOT_READY and not any(one.remedies):
        yield "not ready, but no remedy is given"
    if is_harmless and code != 0:
        yield f"the change is harmless, but the exit code is {code}"


def steady_server(record: Record, since_ns: int) -> str:
    """Return the node that has lately served the client without a gap for STEADY_NS, or ""."""
    served = [(t, node) for t, node in record.served if t > since_ns]
    if not served or record.asked[-1] - served[-1][0] > GAP_NS:
        return ""
    end, server = served[-1]
    for (later, _), (earlier, node) in pairwise(reversed(served)):
        if node != server or later - earlier > GAP_NS:
            break
        if end - earlier >= STEADY_NS:
            return server
    return ""
