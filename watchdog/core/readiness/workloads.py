"""Finds the problems of PostgreSQL, and their effect on clients and on a failover."""

from collections.abc import Iterator
from typing import Final

from watchdog.conditions import catalog
from watchdog.conditions.codes import POSTGRESQL_PREFIX, Code, Severity
from watchdog.conditions.model import Impact, Problem, Trait
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.core.readiness.evidence import Evidence
from watchdog.core.status import CoreNodeStatus
from watchdog.status import facts, postgresql
from watchdog.status.postgresql import NodeProblem, ServerFact

SUBJECTS: Final = ("it ", "the server ", "the standby ")
"""The openings of a problem's text that are replaced by `PostgreSQL on NODE`."""


def problems(cluster: Evidence) -> Iterator[Problem]:
    leader = cluster.core["coordinator"]
    # Several nodes may have found the same closed server.
    found = {
        x[:2] if _has(x, Trait.CLOSED) else x: x for x in cluster.workloads.postgresql
    }.values()
    rows = (row for row in cluster.rows if row["reachable"])
    current = [*filter(None, (_of_fact(row, is_leader=row["name"] == leader) for row in rows))]
    yield from current
    replaced = {(one.node, one.code) for one in current}
    waiting = {one.node for one in found if one.code == PostgresqlCode.NOT_STREAMING}
    is_cut_off = any(x.node == leader and _has(x, Trait.CLOSED) for x in found) and all(
        row["name"] in waiting for row in cluster.standbys
    )
    for one in found:
        problem = _problem(one, is_leader=one.node == leader)
        if is_cut_off and one.node == leader and _has(one, Trait.CLOSED):
            yield problem._replace(impact=Impact.FAILOVER)
        elif problem[:2] not in replaced and not (is_cut_off and _has(one, Trait.BEHIND)):
            yield problem
    for one in cluster.workloads.postgresql_warnings:
        problem = _problem(one, is_leader=False)
        severity = Severity.NOTE if problem.severity is Severity.NOTE else Severity.WARNING
        yield problem._replace(impact=Impact.NONE, severity=severity, explains=())


def _has(found: NodeProblem, trait: Trait) -> bool:
    return catalog.has_trait(POSTGRESQL_PREFIX + found.code, trait)


def _problem(found: NodeProblem, *, is_leader: bool) -> Problem:
    node, code, cause, remedy = found
    subject = next(filter(cause.startswith, SUBJECTS), "")
    text = f"PostgreSQL on {node}{'' if subject else ':'} {cause.removeprefix(subject)}"
    remedy = remedy.replace(" there", f" on {node}").replace("that node", node)
    problem = Problem(node, POSTGRESQL_PREFIX + code, Impact.LEAD, text, remedy)
    if condition := catalog.CONDITIONS.get(problem.code):
        problem = condition.at(node)._replace(text=text, remedy=remedy)
    explains = [*problem.explains, *([Code.NOT_FOLLOWING] if problem.impact else [])]
    if is_leader and _has(found, Trait.RESTORE):
        problem = problem._replace(impact=Impact.FAILOVER)
    if is_outage := is_leader and _has(found, Trait.OUTAGE_ON_PRIMARY):
        problem = problem._replace(severity=Severity.OUTAGE)
        explains.append(Code.POSTGRESQL_WARNING)
    if is_outage or (is_leader and code == PostgresqlCode.SERVER_UNREACHABLE):
        explains += [Code.SERVICE_UNREACHABLE, Code.NO_PRIMARY]
    return problem._replace(explains=tuple(explains))


def _of_fact(row: CoreNodeStatus, *, is_leader: bool) -> Problem | None:
    """Return the problem of a primary whose disk hangs, or of a standby that is rejoining.

    Their texts contain a countdown or progress, so they are built here from the latest figures.
    """
    name, fact = row["name"], facts.read(row["facts"], postgresql.TOPIC, ServerFact)
    if fact and is_leader and fact["stalled_s"]:
        outlook = "no standby can take over now, so clients wait until it recovers"
        if left_s := fact["replaced_in_s"]:
            outlook = f"a standby takes over in {left_s} s unless it recovers"
        cause = f"it cannot commit, because its disk has not responded for {fact['stalled_s']} s"
        remedy = f"check the storage of {name} (`dmesg`)"
        return _problem(
            NodeProblem(name, "disk_hung", f"{cause}; {outlook}", remedy), is_leader=True
        )
    if fact and not is_leader and fact["detail"]:
        cause = f"it is {fact['role']}: {fact['detail']}"
        rejoin = NodeProblem(name, "server_down", cause, "wait until it has finished")
        problem = _problem(rejoin, is_leader=False)
        return problem._replace(explains=(*problem.explains, POSTGRESQL_PREFIX + "server_starting"))
    return None
