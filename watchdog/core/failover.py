"""Predicts whether another node would take over if the coordinator died now.

A member is a candidate if nothing keeps it from leading, and if it and the voters that it reaches
are a quorum without the coordinator. The inputs are what every member sends to all others, so all
nodes reach the same verdict. A peer older than 0.3.0 sends no findings and is judged by its state,
its eligibility and the names of its alarms. The verdict is only reported: no election uses it.
In a two-node mode, the standby counts as having the deciding vote, which a takeover gives it.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from enum import IntEnum
from typing import Final, NamedTuple

from watchdog.core.maintenance import PAUSE
from watchdog.core.states import State
from watchdog.core.status import CoreNodeStatus, CoreStatus
from watchdog.quorum import Weights
from watchdog.status.failover import ALARM_CODES, POSTGRESQL_PREFIX, FailoverCode, FailoverState
from watchdog.status.postgresql import RESTORE_UNFINISHED, RESTORED, ConfirmingMembers, NodeProblem
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.status.reply import FailoverProblem, FailoverStatus, QuorumStatus

PROBLEMS_MAX: Final = 64


class Impact(IntEnum):
    """Whether a problem keeps a node from leading, also from voting, or blocks every failover."""

    NONE = 0
    LEAD = 1
    VOTE = 2
    FAILOVER = 3


class Obstacle(NamedTuple):
    node: str | None
    code: str
    impact: Impact
    text: str
    remedy: str


class Workloads(NamedTuple):
    """The facts about PostgreSQL and the services that decide whether a failover would work."""

    postgresql: Sequence[NodeProblem] = ()
    promotes: bool = False
    """This node is configured to promote its PostgreSQL server automatically."""
    has_fence: bool = False
    confirming: ConfirmingMembers = ConfirmingMembers()
    services: Mapping[str, Collection[str]] = {}
    """The names of the services that each reachable node manages."""


_DISK: Final = "check the disk of data_dir on {node} (`dmesg`, `df`, `mount`)"
_STATUS: Final = "run `quorumdog status` on {node}"
_FENCE: Final = "run `quorumdog fence test` on {node}, and check the device and `fence_params`"
FINDINGS: Final[dict[str, tuple[Impact, str, str]]] = {
    FailoverCode.DISK_FAILING: (Impact.VOTE, "{node} cannot write to its disk", _DISK),
    FailoverCode.DISK_HUNG: (Impact.VOTE, "the disk of {node} does not respond", _DISK),
    FailoverCode.STORAGE_BAD: (Impact.VOTE, "{node} cannot store its vote", _DISK),
    FailoverCode.DISK_SLOW: (
        Impact.NONE,
        "the disk of {node} is slow, which delays a failover",
        "reduce the load on that disk, or move data_dir to a faster one",
    ),
    FailoverCode.DISK_FULL: (Impact.NONE, "the disk of {node} is full", "free some space there"),
    FailoverCode.STATE_FILE_UNUSABLE: (
        Impact.NONE,
        "the election state of {node} would not survive a restart",
        "repair data_dir on {node}, then restart quorumdog there while the other nodes are up",
    ),
    FailoverCode.GUARDIAN_SILENT: (
        Impact.LEAD,
        "{node} cannot take over",
        "check with `ps` on {node} whether quorumdog is stopped or the machine is overloaded",
    ),
    FailoverCode.CANNOT_ESCALATE: (
        Impact.LEAD,
        "{node} cannot take over",
        "fix that on {node}, and verify it with `quorumdog check`",
    ),
    FailoverCode.HOOK_FAILED: (
        Impact.NONE,
        "the last takeover by {node} failed",
        "run `quorumdog hook test escalation` on {node}",
    ),
    FailoverCode.VIP_LINK_DOWN: (
        Impact.LEAD,
        "{node} cannot serve a VIP",
        "check `ip link` on {node}, the cable and the switch",
    ),
    FailoverCode.KEEPER_DOWN: (
        Impact.VOTE,
        "{node} cannot take part in a PostgreSQL failover",
        "see quorumdog's log on {node}, or restart quorumdog there",
    ),
    FailoverCode.RUNNER_DOWN: (
        Impact.LEAD,
        "{node} cannot manage services or fencing",
        "see quorumdog's log on {node}, or restart quorumdog there",
    ),
    FailoverCode.AGENT_UNUSABLE: (
        Impact.LEAD,
        "{node} cannot run an agent",
        "install or repair it on {node}, and verify it with `quorumdog check`",
    ),
    FailoverCode.FENCE_UNUSABLE: (Impact.LEAD, "{node} cannot fence", _FENCE),
    FailoverCode.FENCE_DEGRADED: (Impact.NONE, "{node} could not fence a standby", _FENCE),
    FailoverCode.SERVICE_FAILED: (
        Impact.NONE,
        "a service has failed on {node}",
        "repair it, then run `quorumdog service reset`",
    ),
    FailoverCode.CONFIG_FILE_INVALID: (
        Impact.NONE,
        "the configuration file of {node} would not survive a restart",
        "run `quorumdog check` on {node}, and correct the file",
    ),
    FailoverCode.KEY_FILE_OUTDATED: (
        Impact.NONE,
        "the key file of {node} would not survive a restart",
        "run `quorumdog key save` on {node}",
    ),
    FailoverCode.NOT_FOLLOWING: (
        Impact.LEAD,
        "PostgreSQL on {node} does not follow the primary yet",
        "wait until it has rejoined, or see its server log",
    ),
    FailoverCode.ARP_CACHE: (
        Impact.FAILOVER,
        "no other node would take the VIPs from {node}",
        'set on_conflict = "takeover" in [cluster]',
    ),
    FailoverCode.VIP_CONFLICT: (
        Impact.NONE,
        "another machine answers for a VIP of {node}",
        "remove the address from that machine",
    ),
    FailoverCode.GATEWAY_SILENT: (
        Impact.LEAD,
        "{node} gets no answer from a gateway",
        "check cluster.gateway and the network of the VIP on {node}",
    ),
    FailoverCode.TAKEOVER_BLOCKED: (
        Impact.FAILOVER,
        "no other node would take the VIPs from {node}",
        'remove that answer, or add a witness instead of two_node = "gateway"',
    ),
    FailoverCode.VIP_UNSEEN: (
        Impact.NONE,
        "{node} could not tell a firewall from a dead coordinator",
        'connect the nodes at layer 2, or add a witness instead of two_node = "gateway"',
    ),
    FailoverCode.STARTING: (
        Impact.LEAD,
        "{node} has not checked its services yet",
        "wait a few seconds, or see quorumdog's log on {node}",
    ),
}
"""The impact, the description and the remedy of each problem that a node reports about itself."""

POSTGRESQL_IMPACTS: Final = {
    "keeper_down": Impact.VOTE,  # a quorum of the keepers must store the next primary
    "synchronous_blocks_failover": Impact.FAILOVER,
    "synchronous_blocks_commits": Impact.FAILOVER,
    "configuration_invalid": Impact.NONE,
    "failover_slot_not_synced": Impact.NONE,
    "logical_decoding_waits": Impact.NONE,
    "rejoin_impossible": Impact.NONE,
    "replay_blocked": Impact.NONE,
    "replay_paused": Impact.NONE,
    "rewind_login_failed": Impact.NONE,
    "settings_not_stored": Impact.NONE,
    "start_lock_failed": Impact.NONE,
    "slot_abandoned": Impact.NONE,
    "slot_missing": Impact.NONE,
    "synchronous_bypassed": Impact.NONE,
    "too_few_wal_senders": Impact.NONE,
}
"""The impact of PostgreSQL problems by code. Any other problem keeps its node from leading."""

RESTORES: Final = (POSTGRESQL_PREFIX + RESTORED, POSTGRESQL_PREFIX + RESTORE_UNFINISHED)
"""No standby replaces a coordinator that has one of these problems."""
NO_WAL_POSITION: Final = (
    *RESTORES,
    FailoverCode.UNREACHABLE,
    FailoverCode.NOT_FOLLOWING,
    FailoverCode.KEEPER_DOWN,
    *(
        POSTGRESQL_PREFIX + code
        for code in (
            "keeper_down",
            "server_down",
            "server_starting",
            "server_unresponsive",
            "data_unreadable",
            "disk_hung",
            "login_refused",
        )
    ),
)
"""The problems that keep a standby from reporting in a failover which commits it has."""
NO_STREAMING: Final = (
    *NO_WAL_POSITION,
    *(POSTGRESQL_PREFIX + x for x in ("not_streaming", "replication_login_failed", "disk_full")),
)
"""The problems that would keep a standby from confirming the commits of the next primary."""

NO_VOTE_STATES: Final = {
    State.LOADING.value: "it is starting, or recovering its election state",
    State.IN_NW_TROUBLE.value: "its cluster address or interface is unusable",
}
NO_VOTE_REASONS: Final = (ReasonCode.STORAGE_BAD, ReasonCode.STOP)
HIDDEN_REASONS: Final[dict[str, ReasonCode]] = {
    FailoverCode.LAST_RESORT: ReasonCode.VETOED,
    FailoverCode.INELIGIBLE: ReasonCode.OTHER,
}
"""The findings with which a PostgreSQL standby reports a second reason for being ineligible."""
PAUSE_EXCUSES: Final = (FailoverCode.NOT_FOLLOWING, FailoverCode.LAST_RESORT)
"""The problems that are expected while an operator works on the services during a pause."""


def assess(core: CoreStatus, workloads: Workloads) -> FailoverStatus:
    """Return whether a failover would work now, to which nodes, and what stands in its way.

    Unless the state is `ready`, the first problem is the main cause.
    """
    leader, mode = core["coordinator"], core["two_node"]["mode"] if core["two_node"] else "off"
    rows = _in_member_order(core)
    survivors = [row for row in rows if row["name"] != leader]
    weights = _weights(core, None if mode == "off" or not survivors else survivors[0]["name"])
    is_paused = any(entry.kind == PAUSE for entry in core["planned_work"])
    found = [*_obstacles(rows, leader, workloads)]
    drained = [row["name"] for row in survivors if row["drained"]]
    # The problems of a drained node are not shown, but its vote or its standby may be needed.
    unlisted = [one for row in survivors if row["drained"] for one in _of_node(row, workloads)]
    excused = PAUSE_EXCUSES if is_paused else ()
    shown = [one for one in found if one.code not in (FailoverCode.EXTERNAL, *excused)]
    has_quorum = voting_quorum(core)["ok"]
    if leader is None or not has_quorum:
        why = "no node is the coordinator" if has_quorum else "this node has no quorum"
        return _verdict(FailoverState.UNKNOWN, [_general(FailoverCode.NO_COORDINATOR, why), *shown])
    if limit := _configured_limit(core, survivors, leader, weights):
        return _verdict(FailoverState.UNAVAILABLE, [limit, *shown])

    def candidates(*waived: str) -> list[str]:
        remaining = [one for one in found if one.code not in waived]
        if FailoverCode.DRAINED in waived:
            return _candidates(survivors, weights, remaining, workloads, restored=drained)
        return _candidates(survivors, weights, [*remaining, *unlisted], workloads)

    if (names := candidates()) and mode == "manual":
        text = f"{names[0]} takes over by itself, unless {leader} fails silently"
        remedy = f"if {leader} is off: `quorumdog form --without {leader}` on {names[0]}"
        manual = Obstacle(None, FailoverCode.OPERATOR_NEEDED, Impact.NONE, text, remedy)
        return _verdict(FailoverState.MANUAL, [manual, *shown], names)
    if names:
        return _verdict(FailoverState.READY, shown, names)
    if names := candidates(FailoverCode.EXTERNAL):
        text = f"the VIPs move only after their service has moved to {' or '.join(names)}"
        return _verdict(FailoverState.UNAVAILABLE, [_general(FailoverCode.EXTERNAL, text), *shown])
    pending = (FailoverCode.EXTERNAL, FailoverCode.STARTING)
    planned = (FailoverCode.DRAINED, *excused)
    faults = [one for one in found if one.impact and one.code not in (*pending, *planned)]
    if candidates(*pending):
        state, causes = FailoverState.UNKNOWN, _with_codes(found, FailoverCode.STARTING)
    elif not faults and candidates(*pending, *planned):
        state, causes = FailoverState.MAINTENANCE, _with_codes(found, *planned)
    else:
        why = f"the other members do not reach a quorum without {leader}"
        fallback = _general(FailoverCode.NO_QUORUM, why, "run `quorumdog status` on each of them")
        causes = [
            *_by_impact(faults),
            *_missing_standbys(survivors, [*found, *unlisted], workloads),
        ]
        state, causes = FailoverState.NOT_READY, causes or [fallback]
    return _verdict(state, [*causes, *shown])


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
            one.impact is Impact.VOTE and one.code != FailoverCode.KEEPER_DOWN
            for one in _of_member(row, Workloads())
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
    """Return the votes, with the deciding vote of a pair on the node `deciding`."""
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
    core: CoreStatus, survivors: Sequence[CoreNodeStatus], leader: str, weights: Weights
) -> Obstacle | None:
    """Return why no failover is possible even if all other members are healthy, if that is so."""
    if all(row["role"] == "witness" for row in survivors):
        text = f"{leader} is the only member that can be coordinator"
        return _general(FailoverCode.NO_OTHER_MEMBER, text, "add one with `quorumdog node add`")
    if not weights.has_quorum([row["name"] for row in survivors]):
        text = f"the other members have no quorum without {leader}"
        remedy = "add a witness with `quorumdog node add`"
        if len(survivors) == 1:
            verb = "put two_node into effect" if core["two_node"] else "set two_node"
            remedy += f", or {verb} (docs/two-node.md)"
        return _general(FailoverCode.NO_QUORUM, text, remedy)
    return None


def _candidates(
    survivors: Sequence[CoreNodeStatus],
    weights: Weights,
    obstacles: Sequence[Obstacle],
    workloads: Workloads,
    restored: Collection[str] = (),
) -> list[str]:
    """Return who could be elected if the coordinator died, taking `restored` nodes as healthy."""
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

    broken = {one.node for one in obstacles if one.code in NO_STREAMING}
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
    reached: Collection[str], obstacles: Sequence[Obstacle], confirming: ConfirmingMembers
) -> list[str]:
    """Return the unavailable synchronous standbys if a commit may exist only on them; else []."""
    silent = {one.node for one in obstacles if one.code in NO_WAL_POSITION}
    absent = [name for name in confirming.nodes if name in silent or name not in reached]
    return absent if 0 < confirming.number <= len(absent) else []


def _missing_standbys(
    survivors: Sequence[CoreNodeStatus], obstacles: Sequence[Obstacle], workloads: Workloads
) -> Iterator[Obstacle]:
    if absent := _awaited([row["name"] for row in survivors], obstacles, workloads.confirming):
        text = f"a failover would wait for PostgreSQL on {', '.join(absent)}"
        why = "which may have the only copy of a commit"
        yield _general(FailoverCode.STANDBYS_MISSING, f"{text}, {why}", "bring that standby back")


def _hears(listener: CoreNodeStatus, name: str) -> bool | None:
    """Return whether `listener` receives the messages of `name`; None if that is not known."""
    unreachable = listener["unreachable"]
    return None if unreachable is None else name not in unreachable


def _are_linked(one: CoreNodeStatus, other: CoreNodeStatus) -> bool:
    """Return True if two members reach each other; if neither reports it, if we reach both."""
    reports = _hears(one, other["name"]), _hears(other, one["name"])
    return False not in reports and (True in reports or (one["reachable"] and other["reachable"]))


# --- what stands in the way


def _obstacles(
    rows: Sequence[CoreNodeStatus], leader: str | None, workloads: Workloads
) -> Iterator[Obstacle]:
    """Yield each member's problems. The coordinator's have no impact unless they block failover."""
    present = []
    for row in rows:
        name = row["name"]
        found = _of_node(row, workloads)
        if name == leader:
            kept = (one for one in found if one.code != FailoverCode.INELIGIBLE)
            for obstacle in kept:
                is_blocking = obstacle.impact is Impact.FAILOVER or obstacle.code in RESTORES
                yield obstacle._replace(impact=Impact.FAILOVER if is_blocking else Impact.NONE)
        elif row["drained"]:
            remedy = f"when the work is done, run `quorumdog drain {name} --off`"
            yield Obstacle(name, FailoverCode.DRAINED, Impact.LEAD, f"{name} is drained", remedy)
        elif row["reachable"] or any(_hears(other, name) for other in rows if other is not row):
            present.append(row)
            yield from found
            yield from _missing_services(row, rows, leader, workloads)
        else:
            remedy = f"start quorumdog on {name}, or repair its network"
            text = f"{name} is not reachable"
            yield Obstacle(name, FailoverCode.UNREACHABLE, Impact.VOTE, text, remedy)
    for one, other in ((x, y) for at, x in enumerate(present, 1) for y in present[at:]):
        if False in (_hears(one, other["name"]), _hears(other, one["name"])):
            text = f"{one['name']} and {other['name']} cannot reach each other"
            remedy = "check the routes and firewalls between them"
            yield Obstacle(None, FailoverCode.LINK_DOWN, Impact.LEAD, text, remedy)


def _missing_services(
    row: CoreNodeStatus, rows: Sequence[CoreNodeStatus], leader: str | None, workloads: Workloads
) -> Iterator[Obstacle]:
    """Yield a problem if the configuration of a standby lacks services of the coordinator."""
    name, known = row["name"], workloads.services
    missing = [one for one in known.get(leader or "", ()) if one not in known.get(name, ())]
    if not missing or name not in known or row["role"] == "witness":
        return
    # With equal configurations, the list is empty only while the service runner restarts.
    if any("service" in one["config_differs"] for one in rows if one["name"] in (name, leader)):
        text = f"{name} would not run {', '.join(missing)}: its [service] tables differ"
        remedy = "give all nodes the same configuration file, and run `quorumdog reload` on each"
        yield Obstacle(name, FailoverCode.SERVICES_MISSING, Impact.LEAD, text, remedy)


def _of_node(row: CoreNodeStatus, workloads: Workloads) -> list[Obstacle]:
    """Return one member's problems, with PostgreSQL's first because they explain the others."""
    return [*_of_postgresql(row["name"], workloads.postgresql), *_of_member(row, workloads)]


def _of_postgresql(name: str, problems: Sequence[NodeProblem]) -> Iterator[Obstacle]:
    for node, code, cause, remedy in problems:
        if node == name:
            impact = POSTGRESQL_IMPACTS.get(code, Impact.LEAD)
            text = f"PostgreSQL on {name}: {cause}"
            yield Obstacle(name, POSTGRESQL_PREFIX + code, impact, text, remedy)


def _of_member(row: CoreNodeStatus, workloads: Workloads) -> Iterator[Obstacle]:
    """Yield the problems that a member reports about itself; none if it is unreachable."""
    if not row["reachable"]:
        return
    name, (code, reason) = row["name"], _ineligibility(row)
    found = [*_of_findings(row, workloads)]
    yield from found
    impact = max((one.impact for one in found), default=Impact.NONE)
    remedy = _STATUS.format(node=name)
    why = NO_VOTE_STATES.get(row["state"] or "", reason if code in NO_VOTE_REASONS else "")
    if why and impact < Impact.VOTE:
        text = f"{name} cannot vote: {why}"
        yield Obstacle(name, FailoverCode.CANNOT_VOTE, Impact.VOTE, text, remedy)
    elif impact or row["eligible"] or row["heir"] or row["role"] == "witness":
        return
    elif code is ReasonCode.VETOED:  # it yields only while a healthier node is alive
        text = f"{name} would take over only as a last resort: {reason}"
        yield Obstacle(name, FailoverCode.LAST_RESORT, Impact.NONE, text, remedy)
    elif code is ReasonCode.ELSEWHERE or (code is ReasonCode.POSTGRESQL and not workloads.promotes):
        yield Obstacle(name, FailoverCode.EXTERNAL, Impact.LEAD, reason, "")
    else:
        text = f"{name} is not eligible: {reason or 'it is still releasing the VIPs'}"
        remedy = "wait a second" if code is ReasonCode.RECOVERING else remedy
        yield Obstacle(name, FailoverCode.INELIGIBLE, Impact.LEAD, text, remedy)


def _ineligibility(row: CoreNodeStatus) -> Reason:
    """Return why a member cannot lead, preferring a reason that would outlast the coordinator."""
    for code, text in row["findings"] or ():
        if code in HIDDEN_REASONS:
            return Reason(HIDDEN_REASONS[code], text)
    return Reason(row["reason_code"], row["reason"])


def _of_findings(row: CoreNodeStatus, workloads: Workloads) -> Iterator[Obstacle]:
    name, findings = row["name"], row["findings"]
    if findings is None:
        raised = (alarm for alarm in ALARM_CODES if alarm in row["alarms"])
        findings = tuple((ALARM_CODES[alarm], f"alarm {alarm}") for alarm in raised)
    for code, detail in findings:
        if code in HIDDEN_REASONS:
            continue
        # A code of a newer version is shown, and its alarm or eligibility tells the impact.
        impact, what, remedy = FINDINGS.get(code, (Impact.NONE, "{node} has a problem", _STATUS))
        if code == FailoverCode.RUNNER_DOWN and workloads.has_fence:
            impact = Impact.VOTE  # a quorum of the runners must store who runs the services
        elif code == FailoverCode.SERVICE_FAILED and row["vetoed"]:
            impact = Impact.LEAD  # beside PostgreSQL, a banned service is only a veto
        elif code == FailoverCode.ARP_CACHE and row["role"] != "coordinator":
            impact = Impact.NONE
        is_repeated = code == FailoverCode.GATEWAY_SILENT  # its detail is the problem and remedy
        text = ": ".join(filter(None, (what.format(node=name), "" if is_repeated else detail)))
        yield Obstacle(name, code, impact, text, remedy.format(node=name))


# --- the result


def _general(code: FailoverCode, text: str, remedy: str = "") -> Obstacle:
    return Obstacle(None, code, Impact.FAILOVER, text, remedy)


def _with_codes(obstacles: Sequence[Obstacle], *codes: str) -> list[Obstacle]:
    return [one for one in obstacles if one.impact and one.code in codes]


def _by_impact(obstacles: Sequence[Obstacle]) -> list[Obstacle]:
    return sorted(obstacles, key=lambda one: -one.impact)


def _verdict(
    state: FailoverState, obstacles: Sequence[Obstacle], candidates: Sequence[str] = ()
) -> FailoverStatus:
    listed = [*dict.fromkeys(obstacles)]
    problems: list[FailoverProblem] = [
        {
            "node": one.node,
            "code": str(one.code),
            "text": one.text,
            "remedy": one.remedy,
            "blocking": one.impact > Impact.NONE,
        }
        for one in listed[:PROBLEMS_MAX]
    ]
    return {"state": state.value, "candidates": [*candidates], "problems": problems}
