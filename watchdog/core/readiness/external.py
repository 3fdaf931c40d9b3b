"""Reports external addresses that the coordinator lacks, and nodes that could not claim them.

None of this affects eligibility. An API outage affects every node, and must move nothing.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from watchdog.core.readiness.evidence import Evidence
from watchdog.core.status import CoreNodeStatus
from watchdog.providers.protocol import State, warning_in
from watchdog.status.external import AddressRow, rows_of
from watchdog.status.failover import FailoverCode as Code
from watchdog.status.failover import Impact, Problem, Severity

_UNLISTED: Final = "an external address"
_ABSENCES: Final[Mapping[str, str]] = {
    State.PENDING: "the provider is still moving it",
    State.ELSEWHERE: "the provider routes it elsewhere",
}


def problems(cluster: Evidence) -> Iterator[Problem]:
    leader, addresses = cluster.coordinator, cluster.workloads.externals
    wanted = rows_of(leader["facts"]) if leader else {}
    for key, row in wanted.items():
        if leader and row.is_leading:
            able = [one["name"] for one in cluster.standbys if _has_access(one, key)]
            yield from _of_coordinator(leader["name"], addresses.get(key, _UNLISTED), row, able)
    extra: dict[str, str] = {}
    for standby in cluster.standbys:
        name, rows = standby["name"], rows_of(standby["facts"])
        for key, row in rows.items():
            yield from _of_standby(name, addresses.get(key, _UNLISTED), row)
        extra = dict.fromkeys(rows.keys() - wanted.keys(), name) | extra
        for key in sorted(wanted.keys() - rows.keys()):
            if leader and leader["reachable"]:
                address = addresses.get(key, _UNLISTED)
                yield _unconfigured(standby, address, leader["name"], Severity.PROBLEM)
    if leader and leader["reachable"]:
        # Only a warning, so that a table can be added to one node after the other.
        for key, name in sorted(extra.items()):
            yield _unconfigured(leader, addresses.get(key, _UNLISTED), name, Severity.WARNING)


def _has_access(standby: CoreNodeStatus, key: str) -> bool:
    row = rows_of(standby["facts"]).get(key, AddressRow())
    return not row.failure and row.location != State.UNKNOWN


def _of_coordinator(
    name: str, address: str, row: AddressRow, able: Sequence[str]
) -> Iterator[Problem]:
    """`able` lists the standbys whose last call of the provider succeeded."""
    # That call may predate an outage of the API, during which a move would interrupt the service.
    advice = "if `quorumdog check` on {0} reaches the provider, run `quorumdog switchover {0}`; {1}"
    moves = tuple((x, advice.format(x, _remedy(name, row))) for x in able if row.failure)
    if not row.has_arrived:
        why = _ABSENCES.get(row.location, "the provider has not answered yet")
        remedy = f"wait while {name} claims it, or see `event=external_claimed` in its log"
        if row.failure:
            why, remedy = "the provider fails", _remedy(name, row)
            if (last := row.holder.node) not in ("", name):
                remedy += f"; or return to where it was last seen: `quorumdog switchover {last}`"
        text = f"{address} has not arrived on {name}, because {why}"
        if row.failure and row.holder.node == name:
            text = f"{address} was last seen on {name}, but may have moved since, and {why}"
        yield Problem(
            name,
            Code.EXTERNAL_ABSENT,
            Impact.NONE,
            _with_detail(text, row),
            remedy,
            Severity.OUTAGE,
            explains=(Code.TAKING_OVER, *[Code.PROVIDER_FAILED] * bool(row.failure)),
            switchover_remedies=moves,
        )
    elif row.failure:
        text = _with_detail(f"{name} cannot verify that it still has {address}", row)
        code, remedy = Code.PROVIDER_FAILED, _remedy(name, row)
        yield Problem(name, code, Impact.NONE, text, remedy, switchover_remedies=moves)
    elif warning := warning_in(row.remedy):
        text = f"the provider of {address} warns: {warning.text}"
        yield Problem(
            name, Code.PROVIDER_WARNING, Impact.NONE, text, warning.remedy, Severity.WARNING
        )
    if row.is_contested:
        text = f"something keeps moving {address} away from {name}, which now claims it less often"
        remedy = f"stop the other cluster or script, then run `quorumdog reload` on {name}"
        yield Problem(name, Code.EXTERNAL_CONTESTED, Impact.NONE, text, remedy)


def _of_standby(name: str, address: str, row: AddressRow) -> Iterator[Problem]:
    if row.failure:
        yield Problem(
            name,
            Code.PROVIDER_FAILED,
            Impact.LEAD,
            _with_detail(f"{name} would not be able to claim {address}", row),
            _remedy(name, row),
            allows_switchover=row.holder.node == name,  # it needs no claim to serve again
            wins_anyway=True,
        )
    elif row.location == State.UNKNOWN:
        text = f"{name} has not yet verified that it can claim {address}"
        yield Problem(name, Code.STARTING, Impact.LEAD, text, "", Severity.NOTE)


def _unconfigured(node: CoreNodeStatus, address: str, other: str, severity: Severity) -> Problem:
    name = node["name"]
    text = f"the configuration of {name} lacks the table for {address}, which {other} has"
    remedy = f"copy [external.NAME] from {other} to {name}, and run `quorumdog reload` on {name}"
    if not node["facts"]:  # a version before 0.4.0, which would not start with that table
        text = f"{name} runs an older version, which cannot claim {address}"
        remedy = f"upgrade quorumdog on {name}, copy [external.NAME] from {other}, and restart it"
    return Problem(name, Code.VIPS_MISSING, Impact.LEAD, text, remedy, severity, wins_anyway=True)


def _with_detail(text: str, row: AddressRow) -> str:
    return f"{text}: {row.detail}" if row.detail else text


def _remedy(name: str, row: AddressRow) -> str:
    if row.failure == State.MISCONFIGURED:
        first = row.remedy or "see `quorumdog check`"
        return f"{first}; then run `quorumdog reload` on {name}"
    return row.remedy or "check the provider's API and the network path to it; quorumdog retries"
