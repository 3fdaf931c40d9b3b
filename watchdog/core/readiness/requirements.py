"""Verifies that each standby has what the coordinator has, and that every node's checks pass.

Only the meaning of the configurations is compared. Interface names, priorities, paths, parameters
and the contents of scripts may differ between nodes.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from watchdog.core.readiness.evidence import Evidence
from watchdog.core.status import CoreNodeStatus
from watchdog.status import facts, symptoms
from watchdog.status.failover import FailoverCode, Impact, Problem, Severity
from watchdog.status.role import CHECKS, ROLE, ChecksFact, RoleFact, checks_of

LISTED_MAX: Final = 3
COMPARED: Final = ("vip", "hooks", "hook", "service", "postgresql")
"""The configuration tables that are compared by meaning, so that their digests may differ."""
LOCAL: Final = ("nodes", "ipc")
"""The tables that may differ between nodes. Different members have an alarm of their own."""


def problems(cluster: Evidence) -> Iterator[Problem]:
    leader = cluster.coordinator
    for row in cluster.rows:
        if row["reachable"]:
            yield from _checks(row, leader)
            if leader is not None and leader["reachable"] and row is not leader:
                yield from _compare(cluster, row, leader)


def _checks(row: CoreNodeStatus, leader: CoreNodeStatus | None) -> Iterator[Problem]:
    name, checks = row["name"], checks_of(row["facts"])
    is_undecided = all(check["verdict"] == "unknown" for check in checks)
    if (
        is_undecided
        and (fact := facts.read(row["facts"], CHECKS, ChecksFact))
        and fact["is_silent"]
    ):
        yield symptoms.silent_checks(name)
        return
    for check in checks:
        if check["when"] == "escalated" and row is not leader:
            continue
        if symptoms.is_failing(check):
            # A switchover makes nothing worse if the check fails on the coordinator too.
            theirs = checks_of(leader["facts"]) if leader else []
            is_shared = any(x["name"] == check["name"] and symptoms.is_failing(x) for x in theirs)
            yield symptoms.failed_check(name, check)._replace(allows_switchover=is_shared)
        elif (
            check["verdict"] == "unknown" and check["on_fail"] != "elsewhere" and row is not leader
        ):
            text = f"the check {check['name']} has no result on {name} yet"
            code, note = FailoverCode.STARTING, Severity.NOTE
            yield Problem(name, code, Impact.LEAD, text, "", note, allows_switchover=True)


def _compare(cluster: Evidence, row: CoreNodeStatus, leader: CoreNodeStatus) -> Iterator[Problem]:
    name, other = row["name"], leader["name"]
    own, wanted = (facts.read(one["facts"], ROLE, RoleFact) for one in (row, leader))
    tables = {
        key.partition(".")[0]
        for key, digest in row["digests"].items()
        if leader["digests"].get(key, digest) != digest
    } - {*LOCAL}
    if row["role"] == "witness":
        tables -= {"vip", "external", "hooks", "hook", "service", "check"}
    elif own and wanted:
        tables -= {*COMPARED}
        if _check_names(row) >= _check_names(leader):
            tables.discard("check")
        yield from _vips(name, own, other, wanted)
        yield from _workloads(name, own, other, wanted)
    else:
        # With equal configurations, the list is empty only while the service runner restarts.
        known = cluster.workloads.services
        missing = [one for one in known.get(other, ()) if one not in known.get(name, [one])]
        if missing and "service" in tables:
            tables.remove("service")
            yield _lacks(name, FailoverCode.SERVICES_MISSING, _listed("service", missing), other)
        if any(ROLE in one["facts"] for one in cluster.rows):
            silent = leader if own else row
            why, remedy = "runs an older version", f"upgrade quorumdog on {silent['name']}"
            if silent["facts"]:
                why, remedy = "has too many services to publish them", ""
            text = f"the readiness of {name} is not fully verified: {silent['name']} {why}"
            yield Problem(name, FailoverCode.UNVERIFIED, Impact.NONE, text, remedy, Severity.NOTE)
    if tables:
        words = ", ".join("a hook script" if x == "hook" else f"[{x}]" for x in sorted(tables))
        text = f"the configuration of {name} differs from that of {other} in {words}"
        remedy = "unless that is intended, make the files equal and run `quorumdog reload`"
        severity = Severity.NOTE if tables <= {"check", "hook"} else Severity.WARNING
        yield Problem(name, FailoverCode.CONFIG_DIFFERS, Impact.NONE, text, remedy, severity)


def _check_names(row: CoreNodeStatus) -> set[str]:
    return {check["name"] for check in checks_of(row["facts"])}


def _vips(name: str, own: RoleFact, leader: str, wanted: RoleFact) -> Iterator[Problem]:
    if own["vip_digest"] == wanted["vip_digest"]:
        return
    if own["vips"] is None or wanted["vips"] is None:
        missing = "some VIPs" if own["vip_count"] <= wanted["vip_count"] else ""
        extra = "" if missing else "some VIPs"
    else:
        missing = _listed("VIP", [vip for vip in wanted["vips"] if vip not in own["vips"]])
        extra = _listed("VIP", [vip for vip in own["vips"] if vip not in wanted["vips"]])
    if missing:
        problem = _lacks(name, FailoverCode.VIPS_MISSING, missing, leader)
        text = f"{name} is configured with {extra}, but {leader} holds {missing}"
        yield problem._replace(text=text) if extra else problem
    elif extra:  # only a warning, so that a VIP can be added to one node after the other
        problem = _lacks(leader, FailoverCode.VIPS_MISSING, extra, name)
        text = f"no node holds {extra}, which the configuration of the coordinator {leader} lacks"
        remedy = f"add that to the file on {leader}, and run `quorumdog reload` there"
        yield problem._replace(text=text, remedy=remedy, severity=Severity.WARNING)


def _workloads(name: str, own: RoleFact, leader: str, wanted: RoleFact) -> Iterator[Problem]:
    if hooks := [hook for hook in wanted["hooks"] if hook not in own["hooks"]]:
        yield _lacks(name, FailoverCode.HOOKS_MISSING, _listed("hook", hooks), leader)
    code = FailoverCode.SERVICES_MISSING
    if missing := [one for one in wanted["services"] if one not in own["services"]]:
        yield _lacks(name, code, _listed("service", missing), leader)
    for service, where in wanted["services"].items():
        if own["services"].get(service, where) != where:
            yield _lacks(name, code, f'the setting where = "{where}" of {service}', leader)
    if wanted["postgresql"] and not own["postgresql"]:
        remedy = f"add it to the file on {name}, and restart quorumdog there"
        yield _lacks(name, code, "the [postgresql] table", leader)._replace(remedy=remedy)


def _lacks(name: str, code: FailoverCode, what: str, other: str) -> Problem:
    text = f"the configuration of {name} lacks {what}, which {other} has"
    remedy = f"copy that setting from {other} to {name}, and run `quorumdog reload` on {name}"
    return Problem(name, code, Impact.LEAD, text, remedy, wins_anyway=True)


def _listed(noun: str, names: Sequence[str]) -> str:
    """Return a phrase such as `the services web, db`; "" without names."""
    more = f" and {len(names) - LISTED_MAX} more" if names[LISTED_MAX:] else ""
    plural = "s" if names[1:] else ""
    return f"the {noun}{plural} {', '.join(names[:LISTED_MAX])}{more}" if names else ""
