"""The result of `quorumdog check`, and its two output formats: text and JSON.

The JSON field names are a public interface. Every result has all top-level fields.
"""

import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from typing import Final

from watchdog.config.errors import ConfigDiagnostic

SCHEMA: Final = 1


@dataclass(frozen=True, slots=True)
class ClusterSummary:
    name: str
    nodes: Sequence[str]
    local_node: str | None
    quorum_weight: int
    total_weight: int
    key_fingerprint: str | None
    """None if this user may not read the key."""
    two_node: str | None = None
    """The two-node mode, unless it is off or dormant."""


@dataclass(frozen=True, slots=True)
class TimeBudget:
    """The outage after a silent death of the coordinator, without fencing, and its explanation.

    The times are None if the takeover needs an operator.
    """

    settings: str
    explanation: Sequence[str]
    failover_best_ms: int | None
    failover_typical_ms: int | None
    failover_worst_ms: int | None
    summary: str


@dataclass(frozen=True, slots=True)
class CheckResult:
    """Either the errors of a configuration, or everything else that is known about it."""

    file: str
    exit_code: int
    errors: Sequence[ConfigDiagnostic] = ()
    warnings: Sequence[ConfigDiagnostic] = ()
    notices: Sequence[ConfigDiagnostic] = ()
    not_checked: Sequence[str] = ()
    cluster: ClusterSummary | None = None
    budget: TimeBudget | None = None


def format_json(result: CheckResult) -> str:
    return json.dumps({"schema": SCHEMA, "ok": result.exit_code == 0, **asdict(result)}, indent=2)


def format_text(result: CheckResult, *, verbose: bool = False) -> str:
    return "\n".join(_lines(result, verbose=verbose))


def _lines(result: CheckResult, *, verbose: bool) -> Iterator[str]:
    cluster, budget = result.cluster, result.budget
    if cluster is None or budget is None:
        yield from map(str, result.errors)
        yield _count(len(result.errors), "error")
        return
    nodes = _count(len(cluster.nodes), "node")
    quorum = f"quorum {cluster.quorum_weight} of {cluster.total_weight}"
    if cluster.two_node:
        quorum = f"two_node {cluster.two_node}"
    here = f"this is {cluster.local_node}" if cluster.local_node else "local node unknown"
    yield f"{result.file}: ok ({nodes}, {quorum}, {here})"
    if cluster.key_fingerprint is not None:
        yield f"authkey: fingerprint {cluster.key_fingerprint}, which must match on every node"
    yield from (f"not checked: {text}" for text in result.not_checked)
    yield from (f"warning: {warning}" for warning in result.warnings)
    yield from (f"notice: {notice}" for notice in result.notices)
    if verbose:
        yield f"time budget ({budget.settings}):"
        yield from (f"  {line}" for line in budget.explanation)
    else:
        yield f"time budget: {budget.summary} (see --verbose)"


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'s' if number != 1 else ''}"
