"""Formats a status reply as the text that `quorumdog status` prints.

The problems and the exit code are decided in `watchdog.status.health`. Users' scripts match the
first line and the `failover:` line, so keep their format. Rarely needed modules are imported inside
functions, so that the command starts quickly.
"""

import json
import os
import sys
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from typing import Final

from watchdog.cli.common.local import DaemonSocket, printable
from watchdog.cli.common.output import (
    DAY_S,
    HOUR_S,
    MINUTE_S,
    NONE,
    columns,
    rough_duration,
    wrapped,
)
from watchdog.cli.monitoring import status_table
from watchdog.cli.monitoring.status_table import node_table
from watchdog.conditions.codes import Code, Severity
from watchdog.history.resignations import REASONS
from watchdog.status import failover, health, legacy, move_phase, symptoms
from watchdog.status.drill import PROVEN_S
from watchdog.status.parse import normalize
from watchdog.status.reasons import DRILL_REASON, SERVICE_CODES, ReasonCode, ReasonForm
from watchdog.status.reply import CheckStatus, FailoverProblem, MoveStatus, StatusReply, VipStatus

WIDTH: Final = 100
LISTED_MAX: Final = 2
"""The most VIPs or services that one line lists by name; above this, it prints their number."""
LOADING: Final = "LOADING"
ESCALATED: Final = "escalated"
COLOURS: Final = {
    "OUTAGE:": "1;31",
    "failover: NOT READY": "1;31",
    "failover: ready": "32",
    "problem:": "31",
    "warning:": "33",
}
"""The ANSI colour code for each prefix that is highlighted at the start of a line."""


def show(daemon: DaemonSocket, *, as_json: bool, verbose: bool) -> int:
    """Print the status, and return the exit code."""
    raw = daemon.raw_status()
    body = normalize(raw)
    print(json.dumps(raw, indent=2) if as_json else screen(body, verbose=verbose), flush=True)
    return health.exit_code(body)


def screen(body: StatusReply, *, verbose: bool) -> str:
    """Return the status text for stdout: wrapped and coloured for a terminal, plain for a pipe."""
    is_piped = not (sys.stdout and sys.stdout.isatty())
    text = render(body, columns(1, WIDTH), is_piped=is_piped, verbose=verbose)
    if is_piped or os.environ.get("NO_COLOR") or os.environ.get("TERM") == "dumb":
        return text
    for words, colour in COLOURS.items():
        text = text.replace(f"\n{words}", f"\n\x1b[{colour}m{words}\x1b[0m")
    return text


def render(
    body: StatusReply,
    width: int = WIDTH,
    *,
    is_piped: bool = False,
    verbose: bool = False,
    now: datetime | None = None,
) -> str:
    """Return the status as text that is `width` columns wide.

    With `is_piped`, the verdict and the problems are not wrapped, so that `grep` finds them whole.
    """
    now = now or datetime.now(UTC)
    problems = health.problems(body)
    outages = [one for one in problems if one["severity"] == Severity.OUTAGE]
    wide = sys.maxsize if is_piped else width
    lines = _paragraphs([_headline(body), *_problems(outages)], wide)
    if phase := move_phase.describe(body):
        lines += wrapped(f"phase: {phase}", wide)
    if body["phase"] == ESCALATED and not outages:
        lines += wrapped(f"({ESCALATED} means that {body['local']} is the active node)", width)
    lines += ["", *node_table(body, width), ""]
    if symptoms.is_removed(body):  # what it knows about the cluster is outdated
        rest = [one for one in problems if one not in outages]
        lines += _paragraphs([*_problems(rest), *_codes(problems)], wide)
    else:
        lines += _paragraphs(_vips(body, has_outage=bool(outages)), width)
        lines += _paragraphs(status_table.drbd_lines(body), wide)
        lines += _paragraphs([*_verdict(body, problems, outages), *_work(body, now)], wide)
        lines += _paragraphs(_history(body, now), width)
    # Daemons before 0.4.0 describe only their own server, which the table cannot show.
    is_server_missing = body["postgresql"] and not any(n["postgresql"] for n in body["nodes"])
    if verbose or is_server_missing:
        from watchdog.cli.monitoring.status_details import details, postgresql_lines

        lines += (
            ["", *details(body, width)] if verbose else _paragraphs(postgresql_lines(body), width)
        )
    return "\n".join(map(printable, lines)).rstrip()


def _paragraphs(texts: Iterable[str], width: int) -> list[str]:
    return [line for text in texts for line in wrapped(text, width)]


def _headline(body: StatusReply) -> str:
    who = f"coordinator {body['coordinator']}" if body["coordinator"] else "no coordinator"
    phase = f" ({'starting' if body['state'] == LOADING else body['phase']})"
    return (
        f"{body['cluster']}: {who}, term {body['term']}; {body['local']} is {body['state']}{phase}"
    )


def _verdict(
    body: StatusReply, problems: Sequence[FailoverProblem], shown: Sequence[FailoverProblem]
) -> Iterator[str]:
    """Yield the line that says whether a failover would work, followed by the other problems.

    No problem is printed twice: the one that this line quotes is skipped, and so are those in
    `shown`, which the caller has printed already.
    """
    rest = [one for one in problems if one not in shown]
    if body["planned_work"]:  # the line about a drain says more, including how to cancel it
        rest = [one for one in rest if one["code"] != Code.DRAINED]
    listed = [*shown, *rest]
    if readiness := body["failover"]:
        main = failover.main_problem(readiness)
        if main and main not in problems:  # that of an older daemon has been given more details
            same = (x for x in problems if (x["node"], x["code"]) == (main["node"], main["code"]))
            main = next(same, main)
            readiness = {**readiness, "problems": [main]}
        if main and main in shown:
            readiness = {**readiness, "problems": [{**main, "text": "see the outage above"}]}
        yield f"failover: {failover.headline(readiness)}"
        if main and main in rest:
            rest.remove(main)
            yield from _remedy(main)
    yield from _problems(rest)
    yield from _codes(listed)


def _codes(problems: Sequence[FailoverProblem]) -> Iterator[str]:
    """Yield the codes in a line of their own, because scripts match the lines of the problems."""
    unspecific = (Code.WARNING, Code.POSTGRESQL_WARNING)
    if codes := dict.fromkeys(x["code"] for x in problems if x["code"] not in unspecific):
        yield f"details: `quorumdog explain {' '.join(codes)}`"


def _problems(problems: Sequence[FailoverProblem]) -> Iterator[str]:
    """Yield a line for each problem and its remedy. Adjacent problems share an identical remedy.

    A problem that several nodes report in the same words is printed once.
    """
    distinct = [*{(x["severity"], x["text"], x["remedy"]): x for x in problems}.values()]
    for one, following in zip(distinct, [*distinct[1:], None], strict=False):
        label = "OUTAGE" if one["severity"] == Severity.OUTAGE else one["severity"]
        yield f"{label}: {one['text']}"
        if following is None or following["remedy"] != one["remedy"]:
            yield from _remedy(one)


def _remedy(problem: FailoverProblem) -> Iterator[str]:
    if remedy := problem["remedy"]:
        yield f"{'hint' if problem['severity'] == Severity.NOTE else 'remedy'}: {remedy}"


def _vips(body: StatusReply, *, has_outage: bool) -> Iterator[str]:
    """Yield lines that say which node has the VIPs, and which services answer at them.

    VIPs with the same holder and the same services share a line, so there is normally one line.
    """
    yield from _externals(body)
    routed = {one["address"] for one in body["external"]}
    body = body | {
        "vips": [x for x in body["vips"] if x["address"].partition("/")[0] not in routed]
    }
    reached = [set() if has_outage else _reached(vip) for vip in body["vips"]]
    if len(reached) > LISTED_MAX:  # counted VIPs cannot be told apart
        reached = [set.intersection(*reached)] * len(reached)
    places: dict[tuple[str, frozenset[str]], list[VipStatus]] = {}
    for vip, targets in zip(body["vips"], reached, strict=True):
        place = _place(vip, body)
        is_leading = body["coordinator"] == body["local"]
        is_remote = not is_leading and body["coordinator"] and body["coordinator_ready"]
        is_on_coordinator = is_leading if vip["held"] else is_remote
        shown = targets if is_on_coordinator else set()
        places.setdefault((place, frozenset(shown - {"address"} or shown)), []).append(vip)
    for (place, verified), vips in places.items():
        names = " and ".join(vip["address"].partition("/")[0] for vip in vips)
        subject = f"VIP {names} is" if len(vips) == 1 else f"VIPs {names} are"
        if len(vips) > LISTED_MAX:
            subject = f"{len(vips)} VIPs are"
        yield f"{subject} {place}{_evidence(vips, verified)}"


def _externals(body: StatusReply) -> Iterator[str]:
    leader = body["coordinator"]
    for one in body["external"] if leader else ():
        place = "is routed to" if one["state"] == "here" else "was last seen on"
        yield f"address {one['address']} {place if one['arrived'] else 'is awaited on'} {leader}"


def _place(vip: VipStatus, body: StatusReply) -> str:
    leader, local = body["coordinator"], body["local"]
    if vip["held"]:
        return f"on {local}"
    if leader is None:
        return "on no node" if body["quorum"]["ok"] else f"not on {local}"
    if symptoms.is_coordinator_stale(body):
        return f"assigned to {leader}"
    if not body["coordinator_ready"]:
        return f"assigned to {leader}, which is not ready"
    return f"missing on {local}" if leader == local else f"on {leader}"


def _reached(vip: VipStatus) -> set[str]:
    """Return the services and ports that answer at `vip`, according to the other nodes' probes.

    A service or port is left out if any node has failed to reach it.
    """
    failed = {probe["target"] for probe in vip["probes"] if probe["ok"] is False}
    return {probe["target"] for probe in vip["probes"] if probe["ok"]} - failed


def _evidence(vips: Sequence[VipStatus], targets: frozenset[str]) -> str:
    """Say which nodes have reached all `targets` at all `vips`. No probe logs in."""
    if not targets:
        return ""
    observers = (
        {probe["node"] for probe in vip["probes"] if probe["ok"] and probe["target"] == target}
        for vip in vips
        for target in targets
    )
    probes = f"; probes from {_listed(set.intersection(*observers), 'nodes') or 'other nodes'}"
    if "address" in targets:
        protocols = {"NDP" if ":" in vip["address"] else "ARP" for vip in vips}
        return f"{probes} get {' and '.join(sorted(protocols))} replies"
    names = {
        "PostgreSQL's port" if x == "postgresql" else f"port {x}" if x.isdigit() else x
        for x in targets
    }
    return f"{probes} reach {_listed(names, 'services')}"


def _listed(names: set[str], plural: str) -> str:
    return f"{len(names)} {plural}" if len(names) > LISTED_MAX else " and ".join(sorted(names))


def _work(body: StatusReply, now: datetime) -> Iterator[str]:
    """Yield a line for each drain, pause, override or other unfinished operator action.

    Each line names the command that finishes or cancels the action.
    """
    if body["planned_work"]:
        from watchdog.cli.operations import maintenance

        yield from maintenance.status_lines(body, now)
    yield from status_table.stop_lines(body)
    yield from _changed_checks(body["lifecheck"]["checks"])
    yield from membership_lines(body)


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


def membership_lines(body: StatusReply) -> Iterator[str]:
    """Yield each unfinished membership change with the action that completes it."""
    membership = body["membership"]
    if not membership:
        return
    if body["memory"] == "amnesiac" and any(
        row["reason_code"] is ReasonCode.CLOSED_BY_PEER for row in body["nodes"]
    ):
        yield (
            "if this machine is new in a running cluster, run `quorumdog node add` or `node "
            "replace` on a member. Do not use `quorumdog form` then"
        )
    if membership["changing"]:
        names = ", ".join(entry["name"] for entry in membership["seats"])
        yield f"the members are changing to: {names}"
    for entry in membership["seats"]:
        if entry["joining"]:
            yield f"{entry['name']} is joining: it gets its vote when it runs at {entry['address']}"
    listed = {one["node"] for one in health.problems(body) if one["code"] == Code.FILE_OUTDATED}
    if names := ", ".join(name for name in membership["file_differs"] if name not in listed):
        yield (
            f"the configured member list is outdated on: {names}. `quorumdog check` there "
            "lists the differences; correct the file, then `quorumdog reload`"
        )


def _history(body: StatusReply, now: datetime) -> Iterator[str]:
    if (last := body["last_reload"]) and not last["ok"]:
        yield f"last reload: failed {_ago(last['at'], now)} (see `quorumdog reload --dry-run`)"
    if (move := body["last_move"]) and move["from"]:
        yield f"last move: {move['from']} -> {move['to']}, {_ago(move['at'], now)}{_cause(move)}"
    if not any(row["last_served_at"] for row in body["nodes"]):
        return
    names: dict[str, list[str]] = {}
    for row in body["nodes"]:
        if row["role"] != "witness" and row["name"] != body["coordinator"]:
            at = row["last_served_at"]
            names.setdefault(_ago(at, now) if at else "", []).append(row["name"])
    untested = ", ".join(names.pop("", []))
    parts = [f"{', '.join(nodes)} last served {when}" for when, nodes in names.items()]
    if untested:
        hint = "test with `quorumdog drill`"
        parts.append(f"no record of {untested} serving for {PROVEN_S:g} s ({hint})")
    if parts:
        yield f"standbys: {'; '.join(parts)}"


def _cause(move: MoveStatus) -> str:
    """Return the end of the `last move:` line, such as ", because a was drained"."""
    code, text, former = move["reason_code"], move["reason"], move["from"]
    if code is ReasonCode.SWITCHOVER:
        if text == DRILL_REASON:
            return ", by `quorumdog drill`"
        if legacy.move_form(move["reason_form"], text, former or "") is ReasonForm.REMOVAL:
            return f", because {former} left the cluster"
        return ", by `quorumdog switchover`" + ("" if text in ("", "operator") else f" ({text})")
    if code is ReasonCode.SCHEDULED_SWITCHOVER:
        return ", by a scheduled switchover"
    if code is ReasonCode.DRAINED:
        return f", because {former} was drained"
    causes = {
        **{known: why.text for known, why in REASONS.items()},
        **dict.fromkeys(SERVICE_CODES, "a service failed on {former}"),
        ReasonCode.LEASE_LOST: "{former} lost contact with a quorum",
        ReasonCode.NODE_DIED: "the daemon of {former} crashed",
        ReasonCode.SILENT: "{former} became unreachable",
    }
    cause = f", because {causes[code].format(former=former, rest='')}" if code in causes else ""
    return f"{cause} (see `quorumdog why`)"


def _ago(timestamp: str, now: datetime) -> str:
    try:
        seconds = (now - datetime.fromisoformat(timestamp)).total_seconds()
    except (ValueError, TypeError):
        return "at an unknown time"
    for unit_s, name in ((DAY_S, "days"), (HOUR_S, "hours"), (MINUTE_S, "minutes"), (1, "seconds")):
        if seconds >= 2 * unit_s:
            return f"{int(seconds // unit_s)} {name} ago"
    return "just now" if seconds > -MINUTE_S else f"at {timestamp}"  # the clock was set back
