"""`quorumdog status`: shows the coordinator and all nodes, with the reason for each problem.

Exit codes for scripts: 0 healthy, 1 degraded, 2 no quorum, 3 no daemon.
Nothing is printed about features that are not configured.
"""

import json
import sys
import textwrap
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import DaemonOptions, find, printable
from watchdog.cli.common.stdout import has_reader
from watchdog.cli.common.table import columns, cut, fitted
from watchdog.cli.maintenance import options
from watchdog.cli.services import service_lines
from watchdog.log.line import LISTED_MAX
from watchdog.status import failover, postgresql, services, two_node
from watchdog.status.failover import FailoverCode
from watchdog.status.health import (
    SETTLED,
    is_elsewhere,
    is_failing,
    is_removed,
    is_taking_over,
    working_nodes,
)
from watchdog.status.parse import normalize
from watchdog.status.reasons import ANSWERING_CODES, ReasonCode
from watchdog.status.reply import (
    CheckStatus,
    LifecheckStatus,
    NodeStatus,
    PostgresqlStatus,
    ProbeStatus,
    StandbyStatus,
    StatusReply,
    VipStatus,
)

KIB: Final = 1024
UNITS: Final = ("B", "kB", "MB", "GB", "TB")
WIDTH: Final = 100
REFRESH_S: Final = 1.0
CLEAR: Final = "\x1b[H\x1b[2J"
LOADING: Final = "LOADING"
STARTING: Final = {
    ReasonCode.STATE_LOST: "recovering its election state from the other nodes",
    ReasonCode.SITTING_OUT: "waiting for leases granted before the restart to expire",
}
"""The texts shown while a starting node is not yet eligible to be coordinator, by reason code."""
TEXT_LINES_MAX: Final = 6
MEMORY: Final = {"amnesiac": "no stored election state; recovering it from the other nodes"}
HEADINGS: Final = ("  NODE", "ADDRESS", "STATE", "ROLE", "PRI", "HEARD", "RTT", "LOSS", "REACHABLE")
SPARE: Final = ("LOSS", "RTT", "ROLE", "HEARD", "PRI", "ADDRESS")
"""The columns that are omitted on a narrow terminal, in this order."""
CHECK_HEADINGS: Final = ("CHECK", "VERDICT", "FOR", "LAST RUN", "FAILED", "ON FAIL", "DETAIL")
CHECK_SPARE: Final = ("FAILED", "LAST RUN", "ON FAIL", "FOR")
DETAIL_WIDTH_MIN: Final = 30
"""The width to which the last column of the check table shrinks before a column is omitted."""
LIFECHECK: Final = "lifecheck"
"""The source name of the health reports that come from the built-in health-check process."""
SHOWN_ABOVE: Final = (
    FailoverCode.UNREACHABLE,
    FailoverCode.INELIGIBLE,
    FailoverCode.CANNOT_VOTE,
    FailoverCode.NOT_FOLLOWING,
    FailoverCode.STARTING,
    FailoverCode.DRAINED,
)
"""The failover problems that the lines about each node already show."""
NONE: Final = "-"
MINUTE_S: Final = 60
HOUR_S: Final = 60 * MINUTE_S
DAY_S: Final = 24 * HOUR_S


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object and nothing else.")
@click.option("--watch", is_flag=True, help="Refresh every second until interrupted.")
def command(*, as_json: bool, watch: bool, **where: Unpack[DaemonOptions]) -> None:
    """Show the nodes, the quorum, the VIPs and the last move.

    Exit code: 0 healthy, 1 degraded, 2 no quorum, 3 the daemon cannot be reached, 4 the answer
    cannot be written.
    """
    daemon = find(**where)
    raw = daemon.raw_status()
    body = normalize(raw)
    try:
        while watch:
            click.echo(CLEAR + _screen(body))
            time.sleep(REFRESH_S)
            if not has_reader(1):
                sys.exit(exit_code(body))
            body = daemon.status()
    except KeyboardInterrupt:
        sys.exit(exit_code(body))
    click.echo(json.dumps(raw, indent=2) if as_json else _screen(body))
    sys.exit(exit_code(body))


def _screen(body: StatusReply) -> str:
    """Return the output of `status`. On a terminal, it starts with a summary of the problems.

    Pipes get no summary, so that scripts written for earlier versions still work.
    """
    width = columns(1, WIDTH)
    if not sys.stdout.isatty():
        return render(body, width, is_piped=True)
    return "\n".join(
        (*(click.style(line, bold=True) for line in verdict(body, width)), render(body, width))
    )


def verdict(body: StatusReply, width: int = WIDTH) -> list[str]:
    """Return one summary line for each problem in the status, or `all is well`."""
    found = [f"! {problem}" for problem in problems(body)]
    if not found and failover.single_point_of_failure(body):
        found = [f"all nodes are healthy, but none can take over if {body['coordinator']} fails"]
    found = found or ["all is well"]
    return [cut(printable(line), width) for line in found]


def exit_code(body: StatusReply) -> int:
    """Return 0 if healthy, 2 without quorum, or 1 for a problem on a node that is not drained."""
    if not body["quorum"]["ok"]:
        return 2
    return 1 if any(problems(body)) else 0


def problems(body: StatusReply) -> Iterator[str]:
    """Yield each problem that causes a non-zero exit code, the most severe first."""
    leader = body["coordinator"]
    if is_removed(body):
        yield f"{body['local']} is not a member of the cluster"
        return
    if not body["quorum"]["ok"]:
        yield f"{body['local']} has no quorum"
    if leader is None:
        yield "no coordinator" if body["quorum"]["ok"] else "no coordinator is known here"
    elif is_taking_over(body):
        yield f"{leader} is still taking over"
    for what, why in services.problems(body):
        yield f"{what}: {why}" if why else what
    for row in working_nodes(body):
        yield from _node_problems(row)
    yield from map(str, postgresql.in_status(body))
    if not any(row["drained"] for row in body["nodes"] if row["name"] == body["local"]):
        yield from _own_problems(body)
    if readiness := body["failover"]:
        for problem in failover.degradations(body):
            is_lost = problem is failover.main_problem(readiness)
            yield f"failover: {failover.headline(readiness)}" if is_lost else problem["text"]


def _node_problems(row: NodeStatus) -> Iterator[str]:
    name, why = row["name"], f": {row['reason']}" if row["reason"] else ""
    if not row["reachable"]:
        yield f"{name} is not reachable{why}"
    elif row["state"] not in SETTLED:
        yield f"{name} is in state {row['state'] or 'unknown'}"
    if row["alarms"]:
        yield f"{name} has alarms: {', '.join(row['alarms'])}"
    if row["healthy"] is False:
        yield f"{name} is unhealthy{why if row['reachable'] else ''}"
    if row["called_dead_by"]:
        yield f"{name} is called dead by {', '.join(row['called_dead_by'])}"


def _own_problems(body: StatusReply) -> Iterator[str]:
    """Yield the problems of the local node's stored state and health checks."""
    if body["memory"] != "intact":
        yield f"the stored state of {body['local']} is not usable: {body['memory']}"
    lifecheck = body["lifecheck"]
    if lifecheck["expected"] and lifecheck["verdict"] is None:
        yield f"the lifecheck of {body['local']} has no result"
    for check in lifecheck["checks"]:
        if is_failing(check):
            yield f"the check {check['name'] or NONE} is down on {body['local']}"


def render(body: StatusReply, width: int = WIDTH, *, is_piped: bool = False) -> str:
    """Return the node table, truncated to `width`, followed by the wrapped detail lines.

    With `is_piped`, the lines about the failover readiness are not wrapped, for `grep`.
    """
    edges = body["lifecheck"]["heartbeat"]
    losses = {edge["node"]: edge["loss_in_percent"] for edge in edges}
    rows = [_node_row(row, body, losses.get(row["name"])) for row in body["nodes"]]
    nodes = fitted(HEADINGS, rows, width, SPARE, indent="")
    lines = textwrap.wrap(_headline(body), width, subsequent_indent="    ")
    lines += [cut(line, width) for line in (*nodes, *_check_table(body, width))]
    lines += [cut(line, width) for line in service_lines.table(body, width)]
    unwrapped = [*_failover(body)] if is_piped else []
    unwrapped += two_node.takeover_advice(body)[1:]  # the command is meant to be copied
    for text in _footer(body):
        if text in unwrapped:
            lines.append(text)
            continue
        lines += textwrap.wrap(
            text, width, subsequent_indent="    ", max_lines=TEXT_LINES_MAX, placeholder="..."
        )
    return "\n".join(map(printable, lines))


def _headline(body: StatusReply) -> str:
    who = f"coordinator {body['coordinator']}" if body["coordinator"] else "no coordinator"
    phase = f" ({'starting' if body['state'] == LOADING else body['phase']})"
    return (
        f"{body['cluster']}: {who}, term {body['term']}; {body['local']} is {body['state']}{phase}"
    )


def _node_row(row: NodeStatus, body: StatusReply, loss: float | None) -> tuple[str, ...]:
    is_local = row["name"] == body["local"]
    is_coordinator = row["name"] == body["coordinator"]
    heard, rtt = row["last_heard_s"], row["rtt_ms"]
    return (
        f"{'*' if is_coordinator else ' '} {row['name']}",
        f"{row['address']}:{row['port']}",
        row["state"] or "unknown",
        row["role"],
        str(row["priority"]),
        "-" if is_local or heard is None else f"{heard:.1f} s",
        "-" if rtt is None else f"{rtt:.2f} ms",
        "-" if loss is None else f"{loss} %",
        "this node" if is_local else "yes" if row["reachable"] else "no",
    )


def _check_table(body: StatusReply, width: int) -> Iterator[str]:
    if rows := [row for check in body["lifecheck"]["checks"] for row in _check_rows(check)]:
        yield from fitted(CHECK_HEADINGS, rows, width, CHECK_SPARE, least=DETAIL_WIDTH_MIN)


def _check_rows(check: CheckStatus) -> Iterator[tuple[str, ...]]:
    probes = check["probes"]
    yield (
        check["name"] or NONE,
        "not here" if is_elsewhere(check) else check["verdict"] or NONE,
        rough_duration(check["age_s"]),
        _last_run(check),
        _count(check["fail_count"]),
        check["on_fail"] or NONE,
        _check_detail(check),
    )
    for probe in probes if len(probes) > 1 else ():
        kind, verdict = probe["kind"] or NONE, probe["verdict"] or NONE
        detail = ": ".join(filter(None, (probe["pending"], probe["reason"])))
        yield f"- {kind}", verdict, "", _last_run(probe), _count(probe["failures"]), "", detail


def _last_run(row: CheckStatus | ProbeStatus) -> str:
    last = row["last_s"]
    return "never" if last is None else f"{rough_duration(last)} ago"


def rough_duration(seconds: float | None) -> str:
    """Format a duration in a single unit, such as `8 min`."""
    if seconds is None:
        return NONE
    if seconds < MINUTE_S:
        return f"{seconds:.1f} s"
    for unit_s, name in ((DAY_S, "d"), (HOUR_S, "h"), (MINUTE_S, "min")):
        if seconds >= 2 * unit_s:
            return f"{int(seconds // unit_s)} {name}"
    return f"{int(seconds)} s"


def _check_detail(check: CheckStatus) -> str:
    pending, reason = check["pending"], check["reason"]
    if pending and reason and check["verdict"] == "down":
        return f"{pending} (down: {reason})"
    return pending or reason


def _count(value: int | None) -> str:
    return NONE if value is None else str(value)


def _footer(body: StatusReply) -> Iterator[str]:
    yield from membership_lines(body)
    if is_removed(body):
        return  # the advice for a member without a quorum would be wrong here
    yield from options.lines(body)
    for row in body["nodes"]:
        if row["reason"] and not _is_reason_shown(row, body):
            place = "" if row["reachable"] else "not reachable: "
            yield f"{row['name']}: {place}{_reason(row)}"
    yield from _links(body)
    yield from service_lines.lines(body)
    if not services.waiting(body):
        yield from _hook(body)
    yield from _health(body)
    yield from _vip_lines(body["vips"])
    yield from postgresql_lines(body)
    yield from (f"problem: {problem}" for problem in postgresql.in_status(body))
    quorum = body["quorum"]
    lost = "" if quorum["ok"] else " LOST"
    lease = body["lease_left_ms"]
    lease_text = f"; lease left {lease} ms" if lease else ""
    votes = f"{quorum['have']} present, {quorum['need']} needed"
    yield f"quorum{lost}: {votes}{lease_text}; {_host_summary(body)}"
    if body["two_node"]:
        yield f"two-node mode: {two_node.summary(body)}"
    if body["memory"] != "intact":
        yield f"memory: {MEMORY.get(body['memory'], body['memory'])}"
    if body["waiting_for"]:
        missing = ", ".join(body["waiting_for"])
        yield f"waiting for: {missing}{_recovery_hint(body)}"
        yield from _first_start_of_pair(body)
    elif not _answering(body) and (advice := two_node.takeover_advice(body)):
        yield from advice
    elif not quorum["ok"] and not body["uplink"]:
        yield from _quorum_advice(body)
    yield from _failover(body)
    if move := body["last_move"]:
        former = move["from"] or "nobody"
        what = f"{former} -> {move['to']}, seen by {body['local']} at {move['at']}"
        if body["coordinator"] is None:
            what += " (no coordinator now: see `quorumdog why`)"
        elif move["to"] == body["coordinator"] and not body["coordinator_ready"]:
            what += f" (pending: {move['to']} is still taking over)"
        yield f"last move: {what}: {move['reason']}"
    if last := body["last_reload"]:
        result = "succeeded" if last["ok"] else "failed"
        yield f"last reload: {result} at {last['at']} (by {last['by']})"
    for past in body["past_alarms"][:1]:
        times = f" ({past['times']} times)" if past["times"] > 1 else ""
        yield f"last cleared alarm: {past['name']} at {past['at']}{times}: {past['text']}"
    for kind, refused in body["refusals"].items():
        yield f"refused: {kind} x{refused['count']}, last from {refused['last_address']}"
    for text in body["warnings"]:
        yield f"warning: {text}"


def _links(body: StatusReply) -> Iterator[str]:
    for row in body["nodes"]:
        if row["links"]:
            states = (f"{one['address']} {'up' if one['up'] else 'DOWN'}" for one in row["links"])
            yield f"links to {row['name']}: {', '.join(states)}"


def _failover(body: StatusReply) -> Iterator[str]:
    """Yield whether a failover would work, the remedy if not, and problems not shown elsewhere."""
    readiness = body["failover"]
    if readiness is None:
        return
    yield f"failover: {failover.headline(readiness)}"
    main = failover.main_problem(readiness)
    if main and main["remedy"]:
        yield f"{'remedy: ' if main['blocking'] else ''}{main['remedy']}"
    for one in readiness["problems"]:
        is_shown = one["code"] in SHOWN_ABOVE or one["code"].startswith(failover.POSTGRESQL_PREFIX)
        if one is not main and not is_shown:
            yield f"failover problem: {one['text']}; {one['remedy']}"


def _reason(row: NodeStatus) -> str:
    """Return why a node cannot be coordinator, in plainer words if the node is starting."""
    if row["state"] != LOADING:
        return row["reason"]
    return f"starting: {STARTING.get(row['reason_code'], row['reason'])}"


def _is_reason_shown(row: NodeStatus, body: StatusReply) -> bool:
    """Return whether the output of `status` already shows why this node is ineligible."""
    has_lost_state = row["name"] == body["local"] and body["memory"] != "intact"
    repeated: dict[ReasonCode, bool] = {
        ReasonCode.WITNESS: True,
        ReasonCode.STATE_LOST: has_lost_state,
        ReasonCode.DRAINED: row["drained"],
    }
    return repeated.get(row["reason_code"], False)


def _vip_lines(vips: Sequence[VipStatus]) -> Iterator[str]:
    """Yield a line per VIP, but only count those in a state that many of them share."""
    counts = Counter(vip["held"] for vip in vips)
    places = {True: "held here", False: "not held here"}
    for is_held, count in counts.items():
        if count > LISTED_MAX:
            yield f"{count} VIPs: {places[is_held]} (--json lists them)"
    for vip in vips:
        if counts[vip["held"]] <= LISTED_MAX:
            yield f"VIP {vip['name']} {vip['address']}: {places[vip['held']]}"


def _hook(body: StatusReply) -> Iterator[str]:
    """Yield a line if the coordinator's `escalation` (takeover) hook has not finished."""
    leader, runs_s = body["coordinator"], body.get("hook_runs_s")
    if runs_s is not None:
        yield f"escalation hook running for {runs_s:g} s, at most {body['hook_timeout_s']:g} s"
    elif leader not in {None, body["local"]} and not body["coordinator_ready"]:
        yield f"{leader}: its escalation hook has not succeeded yet"


def _health(body: StatusReply) -> Iterator[str]:
    for row in body["nodes"]:
        if row["called_dead_by"]:
            yield f"{row['name']}: called dead by {', '.join(row['called_dead_by'])}"
    for source, verdicts in body["called_dead"].items():
        for subject, reason in verdicts.items():
            is_own = subject == body["local"]
            if is_own and source == LIFECHECK:
                continue  # already shown in the lifecheck line
            who = "itself" if is_own else subject
            yield f"{body['local']} calls {who} dead: {reason or 'no reason'} (from {source})"
    yield from _missing_service(body)
    yield from _one_way_links(body)
    yield from _changed_checks(body["lifecheck"]["checks"])
    known = [row["reason"] for row in body["nodes"]]
    yield from _lifecheck(body["lifecheck"], known)


def _missing_service(body: StatusReply) -> Iterator[str]:
    """Yield a line if no node is coordinator because none runs the required service or primary."""
    reached = [row for row in body["nodes"] if row["reachable"]]
    if not any(row["elsewhere"] for row in reached) or not body["quorum"]["ok"]:
        return
    if body["coordinator"] is not None or any(row["eligible"] for row in reached):
        return
    if any(row["reason_code"] is ReasonCode.POSTGRESQL for row in reached):
        yield (
            "no coordinator, because no reachable server can become the primary; see the reasons"
            " above"
        )
    else:
        yield (
            'no coordinator, because a check with on_fail = "elsewhere" is down on every reachable'
            " node: its service is not running"
        )


def _one_way_links(body: StatusReply) -> Iterator[str]:
    """Report peers whose messages arrive here, but which receive none from this node."""
    for row in body["lifecheck"]["heartbeat"]:
        if row["verdict"] == "alive" and row["heard_by_it"] is False:
            yield f"{row['node']} reaches this node, but receives nothing from it"


def _changed_checks(checks: Sequence[CheckStatus]) -> Iterator[str]:
    """Report checks that were changed by `check set`, because such changes are easily forgotten."""
    for check in checks:
        if not check["changed"]:
            continue
        left = check["changed_left_s"]
        end = "until it is reset" if left is None else f"for another {rough_duration(left)}"
        name = check["name"] or NONE
        yield (
            f"check {name} has a manual override: {check['changed']}, {end}"
            f" (`quorumdog check reset {name}`)"
        )


def _lifecheck(lifecheck: LifecheckStatus, known: Sequence[str]) -> Iterator[str]:
    if lifecheck["starting"]:
        yield "lifecheck: starting; nothing is checked yet"
    elif lifecheck["running"]:
        verdict = lifecheck["verdict"] or "nothing yet"
        is_new = lifecheck["reason"] and lifecheck["reason"] not in known
        why = f" ({lifecheck['reason']})" if is_new else ""
        stale = "" if lifecheck["answering"] else "; not responding, so this may be stale"
        used = ", ".join(lifecheck["accelerators"]) or "none"
        yield f"lifecheck: reports {verdict}{why}; accelerators: {used}{stale}"
    others = [
        f"{client['name']} (pid {client['pid']}, uid {client['uid']})"
        for client in lifecheck["clients"]
        if not client["builtin"]
    ]
    if others:
        yield f"other lifechecks: {', '.join(others)}"


def _host_summary(body: StatusReply) -> str:
    fingerprint = body["authkey_fingerprint"]
    key = f"; authkey {fingerprint}" if fingerprint else ""
    # A witness never holds a VIP, so it has no nftables VIP filter.
    is_witness = any(n["name"] == body["local"] and n["role"] == "witness" for n in body["nodes"])
    gate = f"; gate {body['gate']}" if body["vips"] and not is_witness else ""
    return f"scheduling {body['scheduling']}{gate}{key}"


def _answering(body: StatusReply) -> list[str]:
    """Return the peers whose daemons run but cannot work with this node, as with a wrong key."""
    rows = (row for row in body["nodes"] if not row["reachable"])
    return [row["name"] for row in rows if row["reason_code"] in ANSWERING_CODES]


def _quorum_advice(body: StatusReply) -> Iterator[str]:
    """Yield advice on regaining the quorum; never to remove votes while an absent peer answers."""
    if names := ", ".join(_answering(body)):
        yield (
            f"running, but unable to work with this node: {names}. Correct the cause shown above "
            '(docs/runbook.md, "A node does not join")'
        )
        if "wrong_key" in body["refusals"]:
            yield (
                "if this node missed a key rotation or was restored from a backup: run `quorumdog "
                "key save` on a working node, copy the key file here, and restart this daemon"
            )
    elif all(row["reason_code"] is not ReasonCode.CLOSED_BY_PEER for row in body["nodes"]):
        yield "if the missing nodes are permanently down, see `quorumdog form --help`"
    elif body["memory"] == "intact":
        yield "if peers keep closing the connection after a clone of this node ran, restart it"


def _recovery_hint(body: StatusReply) -> str:
    """Return a hint on how to proceed without the nodes that this node waits for, or ""."""
    if body["may_form"] and not _answering(body):
        return " (new cluster: `quorumdog form`; to join: `quorumdog node add`)"
    if body["memory"] == "amnesiac":
        return ""
    return "; while none of them has accepted the change, restore the old file to cancel it"


def _first_start_of_pair(body: StatusReply) -> Iterator[str]:
    """Explain why a node of a pair without stored state cannot lead before it meets its peer."""
    peer = body["two_node"]["peer"] if body["two_node"] else None
    row = next((row for row in body["nodes"] if row["name"] == peer), None)
    if row is None or row["reachable"] or body["memory"] != "amnesiac" or _answering(body):
        return
    yield f"a new node of a pair must meet its peer once: start quorumdog on {peer}"
    if body["uplink"]:
        yield two_node.ISOLATED_HINT.format(peer=peer)
        return
    yield (
        f"if {peer} is off and will be for a while, run `quorumdog form --without {peer}`, and "
        f"once it runs, `quorumdog node replace {peer}={row['address']}`"
    )


def membership_lines(body: StatusReply) -> Iterator[str]:
    """Yield each unfinished membership change with the action that completes it."""
    membership = body["membership"]
    if not membership:
        return
    if is_removed(body):
        yield (
            f"{body['local']} is not a member: it does not vote and never holds a VIP. Stop and "
            "disable its service, or run `quorumdog node add` or `node replace` on a member"
        )
        return
    if body["memory"] == "amnesiac" and any(
        row["reason_code"] is ReasonCode.CLOSED_BY_PEER for row in body["nodes"]
    ):
        yield (
            "if this machine is new in a running cluster, run `quorumdog node add` or `node "
            "replace` on a member. Do not use `quorumdog form` then"
        )
    if membership["changing"]:
        names = ", ".join(seat["name"] for seat in membership["seats"])
        yield f"the members are changing to: {names}"
    for seat in membership["seats"]:
        if seat["joining"]:
            yield f"{seat['name']} is joining: it gets its vote when it runs at {seat['address']}"
    if names := ", ".join(membership["file_differs"]):
        yield (
            f"the configured member list is outdated on: {names}. `quorumdog check` there "
            "lists the differences; correct the file, then `quorumdog reload`"
        )


def postgresql_lines(body: StatusReply) -> Iterator[str]:
    server = body["postgresql"]
    if not server or not server["role"]:
        return
    if server["role"] != "primary":
        behind = server["behind_bytes"]
        place = "not receiving WAL" if behind is None else f"{_size(behind)} behind"
        paused = "; replay is paused" if server["replay_paused"] else ""
        yield f"PostgreSQL: a standby, {place}{_replay_lag(server)}{paused}"
        return
    standbys = [f"{row['node']} {_lag(row)}{_replay_lag(row)}" for row in server["standbys"]]
    names = server["synchronous"]
    kind = f"synchronous ({names})" if names else "asynchronous"
    if names and server["commits_wait"] is False:
        kind = f"asynchronous (synchronous_commit weakens {names})"
    yield f"PostgreSQL: the primary; {kind}; {', '.join(standbys) or 'no standby is connected'}"
    if standbys and server["failover"] == "off":
        yield f"PostgreSQL: failover is off; a manual promotion now would lose {_data_loss(server)}"
    elif standbys:
        yield f"PostgreSQL: a failover now would lose {_data_loss(server)}"


def _replay_lag(standby: StandbyStatus | PostgresqlStatus) -> str:
    backlog = standby["replay_behind_bytes"]
    return f" (replay lag {_size(backlog)})" if backlog else ""


def _data_loss(server: PostgresqlStatus) -> str:
    if server["loss_bytes"] is None:
        return "an unknown number of commits"
    if not server["loss_bytes"]:
        return "no commits"
    # PostgreSQL measures the lag only when a standby replies, so a frozen one has no time.
    span = f" ({server['loss_s']:.1f} s)" if round(server["loss_s"] or 0, 1) else ""
    return f"{_size(server['loss_bytes'])} of changes{span}"


def _lag(row: StandbyStatus) -> str:
    how = "" if row["state"] == "streaming" else f" ({row['state']})"
    if not row["behind_bytes"]:
        return f"is in sync{how}"
    return f"is {_size(row['behind_bytes'])} behind ({row['behind_s'] or 0:.1f} s){how}"


def _size(count: float) -> str:
    power = 0
    while count >= KIB and power < len(UNITS) - 1:
        count, power = count / KIB, power + 1
    return f"{count:.1f} {UNITS[power]}" if power else f"{count:.0f} B"
