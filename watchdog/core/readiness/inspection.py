"""Reports the scripts that a node could not run, and the nodes that could not reconnect."""

from collections.abc import Iterator, Mapping
from typing import Final

from watchdog.conditions import inspection as conditions
from watchdog.conditions.model import Problem
from watchdog.core.readiness.evidence import Evidence
from watchdog.status import facts
from watchdog.status.inspection import TOPIC, InspectionFact, ProgramUse

PAIRS_MAX: Final = 6


def problems(cluster: Evidence) -> Iterator[Problem]:
    closed: dict[str, list[str]] = {row["name"]: [] for row in cluster.rows if row["reachable"]}
    for row in cluster.rows:
        if row["reachable"] and (fact := facts.read(row["facts"], TOPIC, InspectionFact)):
            closed[row["name"]] = fact["closed_peers"]
            yield from _programs(row["name"], fact, is_standby=row is not cluster.coordinator)
    yield from _connections(closed)


def _programs(node: str, fact: InspectionFact, *, is_standby: bool) -> Iterator[Problem]:
    for one in fact["programs"]:
        if not (is_standby and one["use"] == ProgramUse.POLLED):
            is_needed = one["use"] in (ProgramUse.TAKEOVER, ProgramUse.POLLED)
            unusable = (
                conditions.PROGRAM_UNUSABLE if is_needed else conditions.OTHER_PROGRAM_UNUSABLE
            )
            yield unusable.at(node, option=one["option"], error=one["error"], repair=one["repair"])
    if fact["master_error"]:
        yield conditions.NOTIFY_FAILED.at(node, error=fact["master_error"])


def _connections(closed: Mapping[str, list[str]]) -> Iterator[Problem]:
    pairs = []
    for node, own in closed.items():
        callers = [caller for caller, theirs in closed.items() if node in theirs]
        pairs += [f"{node} and {caller}" for caller in callers if caller in own and node < caller]
        if one_way := [caller for caller in callers if caller not in own]:
            yield conditions.PEER_PORT_CLOSED_ONE_WAY.at(node, callers=one_way)
    if pairs:
        yield conditions.PEER_PORT_CLOSED.at(None, pairs=pairs[:PAIRS_MAX])
