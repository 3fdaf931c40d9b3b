"""Predicts whether another node would take over if the coordinator died now.

A member is a candidate if nothing keeps it from leading, and if it and the voters that it reaches
are a quorum without the coordinator. The inputs are what every member sends to all others, so all
nodes reach the same verdict. A peer older than 0.3.0 sends no findings and is judged by its state,
its eligibility and the names of its alarms. The verdict is only reported: no election uses it.
So it is `ready` only if the node that would really be chosen is a candidate.
In a two-node mode, the standby counts as having the deciding vote, which a takeover gives it.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from watchdog.conditions import checks, postgresql_failover
from watchdog.conditions import cluster as election
from watchdog.conditions.catalog import has_trait
from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import AFTER_RESUME, UNTIL_RESUME, Impact, Problem, Trait
from watchdog.conditions.text import Text
from watchdog.core.readiness import (
    coordinator_network,
    drill,
    inspection,
    members,
    monitors,
    network,
    probes,
)
from watchdog.core.readiness import external as external_rules
from watchdog.core.readiness import workloads as workload_rules
from watchdog.core.readiness.evidence import Evidence, Rule, Workloads, hears
from watchdog.core.states import State
from watchdog.core.status import CoreNodeStatus, CoreStatus
from watchdog.quorum import Weights
from watchdog.status.consequences import with_symptoms, without_consequences
from watchdog.status.diagnosis import encoded
from watchdog.status.failover import LEADERLESS, FailoverState
from watchdog.status.postgresql import ConfirmingMembers
from watchdog.status.reply import FailoverStatus, QuorumStatus

RULES: Final[tuple[Rule, ...]] = (
    workload_rules.problems,
    members.problems,
    external_rules.problems,
    probes.problems,
    members.requirement_problems,
    network.problems,
    coordinator_network.problems,
    inspection.problems,
    drill.problems,
    monitors.problems,
)
"""The functions that find problems. Their order decides between equally severe main causes."""
PROBLEMS_MAX: Final = 64


def assess(
    core: CoreStatus, workloads: Workloads, symptoms: Sequence[Problem] = ()
) -> FailoverStatus:
    """Return whether a failover would work now, to which nodes, and all problems of the cluster.

    Unless the state is `ready`, the first problem is the main cause.
    """
    cluster = Evidence(core, _in_member_order(core), workloads)
    survivors = sorted(
        (row for row in cluster.rows if row is not cluster.coordinator),
        key=lambda row: (workloads.preferences.get(row["name"], ()), row["rank"]),
        reverse=True,
    )
    found, unlisted = _collect(cluster, symptoms)
    state, causes, candidates = _predict(cluster, survivors, found, unlisted)
    external = [one for one in found if one.code == Code.EXTERNAL]
    listed = without_consequences([*causes, *(one for one in found if one not in external)])
    if state is FailoverState.NOT_READY and listed[0].severity is not Severity.OUTAGE:
        listed[0] = listed[0]._replace(severity=Severity.PROBLEM)
    if listed[PROBLEMS_MAX:]:
        listed[1:] = sorted(listed[1:], key=lambda one: [*Severity].index(one.severity))
    if cluster.is_paused:
        listed = [*map(_with_resume, listed)]
        listed = [_with_pause_as_obstacle(one, core["coordinator"]) for one in listed]
    unfit = {one.node for one in found if one.blocks_switchover}
    targets = [row["name"] for row in survivors if row["name"] not in unfit]
    return {
        "state": state.value,
        "candidates": candidates,
        "successors": [
            row["name"]
            for row in survivors
            if row["role"] != "witness" and all(one.node != row["name"] for one in external)
        ],
        "problems": [encoded(_with_best_remedy(one, targets)) for one in listed[:PROBLEMS_MAX]],
    }


def _predict(
    cluster: Evidence,
    survivors: Sequence[CoreNodeStatus],
    found: Sequence[Problem],
    unlisted: Sequence[Problem],
) -> tuple[FailoverState, list[Problem], list[str]]:
    """Return the state, the problems that explain it, and the candidates among `survivors`."""
    core, workloads = cluster.core, cluster.workloads
    leader, mode = core["coordinator"], core["two_node"]["mode"] if core["two_node"] else "off"
    weights = _weights(core, None if mode == "off" or not survivors else survivors[0]["name"])
    drained = [row["name"] for row in survivors if row["drained"]]
    if (leaderless := _with_codes(found, *LEADERLESS)) or leader is None:
        return FailoverState.UNKNOWN, leaderless, []
    if limit := _configured_limit(cluster, survivors, leader, weights):
        return FailoverState.UNAVAILABLE, [limit], []

    def candidates(*waived: str) -> list[str]:
        remaining = [one for one in found if one.code not in waived]
        if Code.DRAINED in waived:
            return _candidates(survivors, weights, remaining, workloads, restored=drained)
        # The problems of a drained node are not shown, but its vote or its standby may be needed.
        return _candidates(survivors, weights, [*remaining, *unlisted], workloads)

    if names := candidates():
        heeded = [one for one in found if not one.wins_anyway]
        winner = _candidates(survivors, weights, [*heeded, *unlisted], workloads)[0]
        if winner not in names:
            causes = [one for one in found if one.node == winner and one.impact]
            passed_over = election.UNREADY_PREFERRED.at(None, peer=names[0], winner=winner)
            return FailoverState.NOT_READY, [*causes, passed_over], []
        if mode != "manual":
            return FailoverState.READY, [], names
        manual = election.OPERATOR_NEEDED.at(None, peer=names[0], coordinator=leader)
        return FailoverState.MANUAL, [manual], names
    if names := candidates(Code.EXTERNAL):
        return FailoverState.UNAVAILABLE, [checks.EXTERNAL.at(None, successors=names)], []
    pending = (Code.EXTERNAL, Code.STARTING)
    expected = [one.code for one in found if has_trait(one.code, Trait.EXPECTED_IN_PAUSE)]
    planned = (Code.DRAINED, *(expected if cluster.is_paused else ()))
    faults = [one for one in found if one.impact and one.code not in (*pending, *planned)]
    if candidates(*pending):
        return FailoverState.UNKNOWN, _with_codes(found, Code.STARTING), []
    if not faults and candidates(*pending, *planned):
        return FailoverState.MAINTENANCE, _by_impact(_with_codes(found, *planned)), []
    awaited = workloads.confirming.awaited
    fallback = (
        postgresql_failover.TOO_FEW_STANDBYS.at(None)
        if awaited and len(workloads.confirming.nodes) <= awaited
        else election.QUORUM_OUT_OF_REACH.at(None, coordinator=leader)
    )
    causes = [*_by_impact(faults), *_missing_standbys(cluster, survivors, [*found, *unlisted])]
    return FailoverState.NOT_READY, causes or [fallback], []


def voting_quorum(core: CoreStatus) -> QuorumStatus:
    """Return the quorum for `status`, in which only members that can vote count as present.

    While all reachable members are starting, they all count. A coordinator keeps its quorum as long
    as its lease is renewed, which requires no vote.
    """
    reached = [row for row in core["nodes"] if row["reachable"]]
    voters = [
        row["name"]
        for row in reached
        if not any(
            one.impact is Impact.VOTE and one.code != Code.KEEPER_DOWN
            for one in members.of_member(row, Workloads())
        )
    ]
    if len(voters) == len(reached) or all(row["state"] == State.LOADING.value for row in reached):
        return core["quorum"]
    weights = _weights(core, core["two_node"]["deciding_vote"] if core["two_node"] else None)
    has_quorum = core["coordinator"] is not None or weights.has_quorum(voters)
    return {
        "have": weights.sum(voters),
        "need": core["quorum"]["need"],
        "ok": core["quorum"]["ok"] and has_quorum,
    }


def _weights(core: CoreStatus, deciding: str | None) -> Weights:
    """Return the voting weights. In a two-node cluster, the node `deciding` wins a tie."""
    current, *coming = core["votes"]
    following = Weights(coming[0], tie_breaker=deciding) if coming else None
    return Weights(current, following, tie_breaker=deciding)


def _in_member_order(core: CoreStatus) -> list[CoreNodeStatus]:
    """Return the voting members, in an order that is the same on every node."""
    order = [*dict.fromkeys(name for votes in core["votes"] for name in votes)]
    rows = {row["name"]: row for row in core["nodes"]}
    return [rows[name] for name in order if name in rows]


# --- which nodes could take over


def _configured_limit(
    cluster: Evidence, survivors: Sequence[CoreNodeStatus], leader: str, weights: Weights
) -> Problem | None:
    """Return why no failover is possible even if all other members are healthy, if that is so."""
    core = cluster.core
    if all(row["role"] == "witness" for row in survivors):
        limit = election.NO_OTHER_MEMBER
    elif weights.has_quorum([row["name"] for row in survivors]):
        return None
    elif len(core["votes"]) > 1 or any(x["joining"] for x in core["membership"]["seats"]):
        limit = election.NO_QUORUM_DURING_CHANGE
    elif cluster.left_out:
        return election.VOTES_REVOKED.at(None, coordinator=leader, peers=cluster.left_out)
    elif len(survivors) == 1:
        limit = election.PAIR_MODE_PENDING if core["two_node"] else election.PAIR_WITHOUT_MODE
    else:
        limit = election.NO_QUORUM
    return limit.at(None, coordinator=leader)


def _candidates(
    survivors: Sequence[CoreNodeStatus],
    weights: Weights,
    obstacles: Sequence[Problem],
    workloads: Workloads,
    restored: Collection[str] = (),
) -> list[str]:
    """Return the nodes that could be elected if the coordinator died now.

    The nodes in `restored` are assumed to be reachable, to predict the end of their maintenance.
    """
    if any(one.impact is Impact.FAILOVER for one in obstacles):
        return []

    def impact(row: CoreNodeStatus) -> Impact:
        own = (one.impact for one in obstacles if one.node == row["name"])
        return max(own, default=Impact.NONE)

    def would_win(row: CoreNodeStatus) -> bool:
        reached = {
            other["name"]
            for other in survivors
            if other is row
            or row["name"] in restored
            or other["name"] in restored
            or _are_linked(row, other)
        }
        has_commits = not _awaited(reached, obstacles, workloads.confirming)
        confirming = (streaming & reached) - {row["name"]}
        can_commit = len(confirming) >= workloads.confirming.awaited
        return has_commits and can_commit and weights.has_quorum(reached & voters)

    broken = {
        one.node
        for one in obstacles
        if has_trait(one.code, Trait.NO_WAL_POSITION | Trait.NO_STREAMING)
    }
    streaming = {name for name in workloads.confirming.nodes if name not in broken}
    voters = {row["name"] for row in survivors if impact(row) < Impact.VOTE}
    return [
        row["name"]
        for row in survivors
        if impact(row) is Impact.NONE
        and (row["reachable"] or row["name"] in restored)
        and row["role"] != "witness"
        and would_win(row)
    ]


def _awaited(
    reached: Collection[str], obstacles: Sequence[Problem], confirming: ConfirmingMembers
) -> list[str]:
    """Return the synchronous standbys for which a PostgreSQL failover would have to wait.

    These are the unavailable standbys, if they are so many that they alone may have confirmed a
    commit. Otherwise the list is empty.
    """
    silent = {one.node for one in obstacles if has_trait(one.code, Trait.NO_WAL_POSITION)}
    absent = [name for name in confirming.nodes if name in silent or name not in reached]
    return absent if 0 < confirming.number <= len(absent) else []


def _missing_standbys(
    cluster: Evidence, survivors: Sequence[CoreNodeStatus], obstacles: Sequence[Problem]
) -> Iterator[Problem]:
    absent = _awaited([row["name"] for row in survivors], obstacles, cluster.workloads.confirming)
    if removed := sorted({*absent} - {row["name"] for row in cluster.rows}):
        yield postgresql_failover.REMOVED_STANDBY.at(None, peers=removed)
    elif absent:
        yield postgresql_failover.STANDBYS_MISSING.at(None, peers=absent)


def _are_linked(one: CoreNodeStatus, other: CoreNodeStatus) -> bool:
    """Return True if two members reach each other.

    If neither reports whom it hears, they are assumed to do so if this node reaches both.
    """
    reports = hears(one, other["name"]), hears(other, one["name"])
    return False not in reports and (True in reports or (one["reachable"] and other["reachable"]))


# --- what stands in the way


def _collect(cluster: Evidence, symptoms: Sequence[Problem]) -> tuple[list[Problem], list[Problem]]:
    """Return the problems in member order, and separately those of the drained standbys."""
    if removed := _with_codes(symptoms, Code.NOT_A_MEMBER):
        return removed, []  # what it knows of the members is outdated
    leader, names = cluster.core["coordinator"], [row["name"] for row in cluster.rows]
    drained = {row["name"] for row in cluster.rows if row["drained"]} - {leader}
    everything = [one for rule in RULES for one in rule(cluster)]
    found, unlisted = [], []
    for one in (x for name in (*names, None) for x in everything if x.node == name):
        if one.node in drained and one.code != Code.DRAINED:
            unlisted.append(one)
        elif cluster.is_paused and one.code == Code.LAST_RESORT:
            continue  # a pause makes every PostgreSQL standby one; failed checks are listed anyway
        elif cluster.is_paused and one.code == Code.NOT_FOLLOWING:
            found.append(one._replace(severity=Severity.NOTE))
        elif one.node != leader or one.code != Code.INELIGIBLE:
            found.append(one)
    has_quorum = voting_quorum(cluster.core)["ok"]
    if leader is None or not has_quorum:
        why = election.COORDINATOR_UNKNOWN if has_quorum else election.QUORUM_UNKNOWN
        found.append(why.at(None))
    if any(one.code == Code.LINK_DOWN for one in found):  # another node hears them
        heard = {*names} - {leader, *(x.node for x in _with_codes(found, Code.UNREACHABLE))}
        symptoms = [x for x in symptoms if x.code != Code.UNREACHABLE or x.node not in heard]
    return [
        one.without_impact()
        if leader and one.node == leader and one.impact is not Impact.FAILOVER
        else one
        for one in with_symptoms(found, symptoms)
    ], unlisted


# --- the result


def _with_best_remedy(problem: Problem, targets: Sequence[str]) -> Problem:
    """Advise a switchover to the first of `targets` that does not share `problem`, if any."""
    remedies = dict(problem.switchover_remedies)
    usable = (remedies[name] for name in targets if name in remedies)
    return problem._replace(remedy=next(usable, problem.remedy))


def _with_resume(problem: Problem) -> Problem:
    if not (problem.remedy and has_trait(problem.code, Trait.NEEDS_RESUME)):
        return problem
    return problem._replace(remedy=Text(AFTER_RESUME, {"remedy": problem.remedy}))


def _with_pause_as_obstacle(problem: Problem, coordinator: str | None) -> Problem:
    if (problem.node, problem.code) != (coordinator, Code.CHECK_FAILED):
        return problem
    return problem._replace(remedy=Text(UNTIL_RESUME, {"remedy": problem.remedy}))


def _with_codes(obstacles: Sequence[Problem], *codes: str) -> list[Problem]:
    return [one for one in obstacles if one.impact and one.code in codes]


def _by_impact(obstacles: Sequence[Problem]) -> list[Problem]:
    return sorted(obstacles, key=lambda one: -one.impact)
