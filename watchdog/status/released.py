"""Derives the problems and successors that the status reply of a daemon before 0.4.0 lacks.

The client applies the daemon's own rules (`diagnosis`), so that both give the same exit code. The
reduced reply that a current daemon sends after an internal error is completed in the same way.

Only `health` calls this module. `parse` does not store the results in the reply, because the
failover verdict and its metrics must show the problems that the daemon itself has listed.
"""

from collections.abc import Iterable, Iterator

from watchdog.conditions import catalog, host, postgresql_failover
from watchdog.conditions.codes import POSTGRESQL_PREFIX, Code, Severity
from watchdog.conditions.model import Impact, Problem
from watchdog.status import diagnosis, postgresql
from watchdog.status.consequences import with_symptoms, without_consequences
from watchdog.status.failover import FailoverState
from watchdog.status.reasons import ReasonCode
from watchdog.status.reply import FailoverProblem, StatusReply


def successors(body: StatusReply) -> list[str]:
    rows = sorted(body["nodes"], key=lambda row: (row["vetoed"], -row["priority"]))
    return [
        row["name"]
        for row in rows
        if row["name"] != body["coordinator"]
        and (row["eligible"] or row["reason_code"] is ReasonCode.POSTGRESQL)
    ]


def problems(body: StatusReply, warnings: Iterable[tuple[str, str]]) -> list[FailoverProblem]:
    own = (
        (postgresql_failover.POSTGRESQL_WARNING if kind == "postgresql" else host.WARNING).report(
            message=text
        )
        for kind, text in warnings
        if kind != "alarm"
    )
    symptoms = [*diagnosis.of_reply(body), *diagnosis.of_warnings(body, own)]
    merged = with_symptoms([*_listed(body)], symptoms)
    return [diagnosis.encoded(one) for one in without_consequences(merged)]


def _listed(body: StatusReply) -> Iterator[Problem]:
    """Yield the listed problems, with severities that preserve that version's exit code."""
    readiness = body["failover"]
    listed = readiness["problems"] if readiness else []
    for one in listed:
        node, code = one["node"], one["code"]
        severity = Severity.WARNING if node and code != Code.DRAINED else Severity.NOTE
        is_main = readiness and readiness["state"] == FailoverState.NOT_READY and one is listed[0]
        if is_main or code == Code.LAST_RESORT or code.startswith(POSTGRESQL_PREFIX):
            severity = Severity.PROBLEM
        if one["severity"] in [*Severity]:
            severity = Severity(one["severity"])
        impact = Impact.LEAD if one["blocking"] else Impact.NONE
        yield catalog.received(node, code, (one["text"], one["remedy"]), severity, impact)
    known = {(one["node"], one["code"]) for one in listed}
    for server in postgresql.in_status(body):
        if (server.node, code := POSTGRESQL_PREFIX + server.code) not in known:
            texts = f"PostgreSQL on {server.node}: {server.cause}", server.remedy
            yield catalog.received(server.node, code, texts, Severity.PROBLEM, Impact.NONE)
