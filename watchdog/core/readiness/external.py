"""Reports external addresses that the coordinator lacks, and nodes that could not claim them.

None of this affects eligibility. An API outage affects every node, and must move nothing.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from watchdog.conditions import configuration, external, services
from watchdog.conditions.model import Condition, Problem
from watchdog.conditions.text import Text
from watchdog.core.readiness.evidence import Evidence
from watchdog.core.status import CoreNodeStatus
from watchdog.providers.protocol import State, warning_in
from watchdog.status.external import AddressRow, rows_of

_UNLISTED: Final = "an external address"
_ABSENCES: Final[Mapping[str, Condition]] = {
    State.PENDING: external.STILL_MOVING,
    State.ELSEWHERE: external.ROUTED_ELSEWHERE,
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
                yield _unconfigured(standby, address, leader["name"], is_leader=False)
    if leader and leader["reachable"]:
        # Only a warning, so that a table can be added to one node after the other.
        for key, name in sorted(extra.items()):
            yield _unconfigured(leader, addresses.get(key, _UNLISTED), name, is_leader=True)


def _has_access(standby: CoreNodeStatus, key: str) -> bool:
    row = rows_of(standby["facts"]).get(key, AddressRow())
    return not row.failure and row.location != State.UNKNOWN


def _of_coordinator(
    name: str, address: str, row: AddressRow, able: Sequence[str]
) -> Iterator[Problem]:
    """`able` lists the standbys whose last call of the provider succeeded."""
    if row.failure:
        repair, last = _repair(name, row), row.holder.node
        if row.has_arrived:
            failure = external.PROVIDER_FAILED_ON_COORDINATOR
        elif last == name:
            failure = external.LAST_SEEN_HERE
        else:
            failure = external.LAST_SEEN_ELSEWHERE if last else external.CLAIM_FAILED
        # That call may predate an outage of the API, during which a move interrupts the service.
        moves = tuple((x, Text(external.MOVE_AWAY, {"peer": x, "repair": repair})) for x in able)
        problem = failure.at(name, address=address, detail=row.detail, repair=repair, peer=last)
        yield problem._replace(switchover_remedies=moves)
    elif not row.has_arrived:
        absence = _ABSENCES.get(row.location, external.EXTERNAL_ABSENT)
        yield absence.at(name, address=address, detail=row.detail)
    elif warning := warning_in(row.remedy):
        yield external.PROVIDER_WARNING.at(
            name, address=address, detail=warning.text, repair=warning.remedy
        )
    if row.is_contested:
        yield external.EXTERNAL_CONTESTED.at(name, address=address)


def _of_standby(name: str, address: str, row: AddressRow) -> Iterator[Problem]:
    if row.failure:
        is_holder = row.holder.node == name  # it needs no claim to serve again
        failure = external.PROVIDER_FAILED_ON_HOLDER if is_holder else external.PROVIDER_FAILED
        yield failure.at(name, address=address, detail=row.detail, repair=_repair(name, row))
    elif row.location == State.UNKNOWN:
        yield services.PROVIDER_PENDING.at(name, address=address)


def _unconfigured(node: CoreNodeStatus, address: str, other: str, *, is_leader: bool) -> Problem:
    usual, minor = configuration.EXTERNAL_MISSING, configuration.EXTERNAL_MISSING_ON_COORDINATOR
    if not node["facts"]:  # a version before 0.4.0, which would not start with that table
        usual = configuration.EXTERNAL_UNSUPPORTED
        minor = configuration.EXTERNAL_UNSUPPORTED_ON_COORDINATOR
    return (minor if is_leader else usual).at(node["name"], address=address, peer=other)


def _repair(name: str, row: AddressRow) -> Text | str:
    if row.failure == State.MISCONFIGURED:
        first = row.remedy or "see `quorumdog check`"
        return Text(external.RECONFIGURE, {"repair": first, "node": name})
    return row.remedy or external.CHECK_API
