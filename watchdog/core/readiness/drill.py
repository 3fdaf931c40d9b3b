"""Judges `quorumdog drill`, which moves the service to each standby in turn to test it.

These functions decide whether a drill may begin, whether the service works after a move, and where
it goes if it does not. The *baseline* is the result of probing the original coordinator: what
worked there must work on every standby. `shell/handlers/drill` runs the drill.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from watchdog.conditions import network as conditions
from watchdog.conditions.catalog import CONDITIONS
from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import Problem
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.core.messages import truncated
from watchdog.core.readiness.evidence import Evidence
from watchdog.core.readiness.probes import (
    ADDRESS,
    ALL_TARGETS,
    ProbeOutcome,
    describe_outcome,
    service_name,
    unpack,
)
from watchdog.core.status import CoreNodeStatus
from watchdog.status import facts, health, services, switchover
from watchdog.status.drill import (
    DRILL,
    SERVED,
    DrillFact,
    DrillFailure,
    Retest,
    SelfReport,
    ServedFact,
    failure,
    interference,
)
from watchdog.status.reply import FailoverProblem, StatusReply

RETESTED: Final = (Code.DRILL_FAILED, Code.HOOK_FAILED)
"""The problems that do not prevent a drill, because only a new attempt can clear them."""
TEXT_BYTES_MAX: Final = 300
REMEDY_SIZE_MAX: Final = 150
VIPS_MAX: Final = 8
"""The maximum number of VIPs at which a drill probes the ports that it has discovered."""
ROUTER: Final = "router"
"""The name of the probe by which the coordinator tests that its router delivers to a VIP."""
NETWORK_TARGETS: Final = frozenset((ADDRESS, ROUTER))
WEB_PORTS: Final = {80: "http", 443: "https", 8000: "http", 8080: "http"}
UNTESTED: Final = "logins, the content of the servers' replies, and UDP services (see --test)"
FENCING: Final = (
    "that the fence devices really switch a node off; to test that, disconnect the coordinator "
    "during a maintenance window"
)
FORWARDING: Final = (
    "forwarded packets; if clients use a VIP as their gateway, only a --test such as "
    "'ssh CLIENT ping -c1 OUTSIDE_HOST' sends one"
)


class Endpoint(NamedTuple):
    vip: str
    target: str
    """What is probed at the VIP: `address`, `router`, `postgresql`, a port or a URL."""

    def __str__(self) -> str:
        if self.target == ROUTER:
            return f"the gateway's replies to {self.vip}"
        return self.vip if self.target == ADDRESS else service_name(self.target, self.vip)


class Answer(NamedTuple):
    node: str
    is_ok: bool
    error: str


Answers = Mapping[Endpoint, Sequence[Answer]]


def problems(cluster: Evidence) -> Iterator[Problem]:
    drills = running(cluster.rows)
    for row in cluster.rows:
        name, fact = row["name"], facts.read(row["facts"], SERVED, ServedFact)
        if row["reachable"] and fact and fact["failure"]:
            is_leader = row is cluster.coordinator
            failed = (
                conditions.DRILL_FAILED_ON_COORDINATOR if is_leader else conditions.DRILL_FAILED
            )
            repair = fact["failure"]["remedy"] or "repair that"
            problem = failed.at(name, detail=fact["failure"]["cause"], repair=repair)
            # A new drill must see the latest failure of the hook.
            yield problem._replace(explains=()) if drills else problem
    for name in drills:
        yield conditions.DRILL_RUNNING.at(None, runner=name)


def running(rows: Iterable[CoreNodeStatus]) -> dict[str, DrillFact]:
    """Return the drills by the node that runs them."""
    found = ((row, facts.read(row["facts"], DRILL, DrillFact)) for row in rows)
    return {row["name"]: fact for row, fact in found if fact and row["reachable"]}


def shortened(text: str) -> str:
    """Reduce a text to short ASCII, so that it fits into the status message to the peers."""
    return truncated(text.encode("ascii", "replace").decode(), TEXT_BYTES_MAX)


def lasting_remedy(cause: DrillFailure) -> str:
    """Return the advice to show in `status` after a failed drill; "" if it is too long."""
    remedy = cause.get("repair", cause["remedy"])
    return "" if len(remedy) > REMEDY_SIZE_MAX else shortened(remedy)


def unexplained(name: str, text: str, advice: str = "see `quorumdog status`") -> DrillFailure:
    """Return a failure whose `advice` refers to `status`, which must therefore not repeat it."""
    return {**failure(name, text, advice), "repair": ""}


def _failure_on(name: str, detail: str, remedy: str) -> DrillFailure:
    return {**failure(name, f"on {name}, {detail}", remedy), "detail": detail}


def _first(found: Iterable[FailoverProblem]) -> DrillFailure | None:
    if (one := next(iter(found), None)) is None:
        return None
    cause = failure(one["node"], one["text"], one["remedy"])
    return {**cause, "repair": one["repair"]} if "repair" in one else cause


# --- before a move


def standbys(body: StatusReply, named: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the nodes to visit, and a description of each standby that is left out."""
    rows = [x for x in body["nodes"] if x["role"] != "witness" and x["name"] != body["coordinator"]]
    chosen = [*dict.fromkeys(named)] or [row["name"] for row in rows if not row["drained"]]
    return chosen, [
        f"{row['name']}, which {'is drained' if row['drained'] else 'was not named'}"
        for row in rows
        if row["name"] not in chosen
    ]


def refusal(body: StatusReply, targets: Sequence[str]) -> DrillFailure | None:
    """Return why a drill must not begin."""
    origin = body["coordinator"]
    if found := outage(body) or interference(body, origin):
        return found
    if origin is None or not body["coordinator_ready"]:
        return failure(None, "no coordinator is ready", "see `quorumdog status`")
    if origin in targets:
        return failure(origin, f"{origin} is the coordinator", "name only standbys, or no node")
    if not targets:
        return failure(None, "there is no standby to test", "add a node, or cancel its drain")
    if any(row["name"] == origin and not row["eligible"] for row in body["nodes"]):
        text = f"{origin} could not take the service back"
        return failure(origin, text, "see `quorumdog status`")
    obstacles = (obstacle(body, name) for name in targets)
    return (
        _obstacle_to_return(body)
        or next(filter(None, obstacles), None)
        or _obstacle_to_rejoin(body, (origin, *targets))
    )


def _obstacle_to_rejoin(body: StatusReply, route: Collection[str]) -> DrillFailure | None:
    codes = PostgresqlCode.CONFIGURATION_INVALID.prefixed, PostgresqlCode.DELAY_ON_PRIMARY.prefixed
    return _first(x for x in health.problems(body) if x["code"] in codes and x["node"] in route)


def _obstacle_to_return(body: StatusReply) -> DrillFailure | None:
    """Return a fault of the coordinator that would keep the service from returning."""
    own = (one for one in health.problems(body) if one["node"] == body["coordinator"])
    # `status` shows no effects for the coordinator, so look up those for a standby.
    faults = (x for x in own if x["code"] in CONDITIONS and CONDITIONS[x["code"]].blocks_switchover)
    return _first(
        x for x in faults if x["severity"] in health.FAILING and x["code"] not in RETESTED
    )


def objection(results: Mapping[str, Retest | None]) -> DrillFailure | None:
    for name, result in results.items():
        if result and result["objection"]:
            return failure(name, f"PostgreSQL on {name}: {result['objection']}", "")
    return None


def obstacle(body: StatusReply, name: str) -> DrillFailure | None:
    """Return what is known to keep `name` from serving."""
    return _first(x for x in health.switchover(body, name).obstacles if x["code"] not in RETESTED)


def missing_slot(body: StatusReply, name: str) -> DrillFailure | None:
    """Return a failover slot that `name` lacks. A former primary must copy all of them again."""
    code = PostgresqlCode.FAILOVER_SLOT_NOT_SYNCED.prefixed
    return _first(x for x in health.problems(body) if (x["node"], x["code"]) == (name, code))


def outage(body: StatusReply) -> DrillFailure | None:
    listed = body["failover"]["problems"] if body["failover"] else []
    return _first(one for one in listed if one["severity"] == Severity.OUTAGE)


# --- after a move; `before` is the status from before it


def failed_service(before: StatusReply, body: StatusReply, name: str) -> str:
    """Describe a service that has failed on `name` since the move, even if it was restarted."""
    earlier = {one["name"]: one["nodes"].get(name) for one in services.services(before)}
    for service in services.services(body):
        now, then = service["nodes"].get(name), earlier.get(service["name"])
        if now and then and now["fail_count"] > then["fail_count"]:
            text = f"service {service['name']} failed on {name}"
            return ": ".join(filter(None, (text, now["why"])))
    return ""


def new_problem(before: StatusReply, body: StatusReply, name: str) -> DrillFailure | None:
    known = {one["code"] for one in health.problems(before) if one["node"] == name}
    return _first(
        one
        for one in health.problems(body)
        if one["node"] == name
        and one["severity"] == Severity.PROBLEM
        and one["code"] not in (*known, *RETESTED)
    )


def failed_script(body: StatusReply, name: str) -> DrillFailure | None:
    return _first(
        x for x in health.problems(body) if (x["node"], x["code"]) == (name, Code.NOTIFY_FAILED)
    )


def missing_udp_port(name: str, needed: set[int], own: SelfReport | None) -> DrillFailure | None:
    if not own or own["udp_ports"] is None or needed <= {*own["udp_ports"]}:
        return None
    port = min(needed - {*own["udp_ports"]})
    detail = f"no server listens on UDP port {port} at a VIP, but one did before"
    remedy = f"check that server; if clients do not need it, add --ignore-port {port}"
    return _failure_on(name, detail, remedy)


def stepped_down(before: StatusReply, body: StatusReply, name: str) -> DrillFailure:
    """Return the most specific reason why `name` is not the coordinator."""
    for one in health.problems(body):
        if (one["node"], one["code"]) == (name, Code.HOOK_FAILED):
            return failure(name, one["text"], f"repair the hook; the log on {name} has its output")
    move = body["last_move"]
    why = f": {move['reason']}" if move and move["from"] == name else ""
    text = f"{name} did not remain the coordinator{why}"
    return new_problem(before, body, name) or failure(name, text, "run `quorumdog why`")


def fallbacks(body: StatusReply, proven: Sequence[str], failed: Collection[str]) -> list[str]:
    """Return where the service may go after a drill has ended early, best first.

    A node with an obstacle is the last resort: a broken coordinator may be what causes it.
    """
    leader = body["coordinator"] or ""
    present = {row["name"] for row in body["nodes"] if row["reachable"] and not row["drained"]}
    ranked = dict.fromkeys((*proven, leader, *health.successors(body)))
    names = [name for name in ranked if name in present and name not in failed]
    fit = [name for name in names if name == leader or not obstacle(body, name)]
    return fit or [x for x in names if x in proven and not switchover.is_settling(body, x)]


def doubtful_check(body: StatusReply) -> str:
    """Describe a local check that is not known to pass; "" if there is none."""
    suspended = services.suspended_checks(body)
    for check in body["lifecheck"]["checks"]:
        is_passing = check["verdict"] == "up" and not check["failing"]
        if not is_passing and check["name"] not in suspended:
            detail = check["pending"] or check["reason"] or "it has no result"
            return f"check {check['name']} does not pass on {body['local']}: {detail}"
    return ""


# --- as the other nodes see it


def targets_for(body: StatusReply, ports: Sequence[int]) -> dict[str, int]:
    """Map each probe target to its port. Web ports get an HTTP request as well as a connection."""
    targets = {str(port): port for port in ports}
    for address in addresses(body)[:1]:
        host = f"[{address}]" if ":" in address else address
        for port in filter(WEB_PORTS.__contains__, ports):
            suffix = "" if port in (80, 443) else f":{port}"
            targets[f"{WEB_PORTS[port]}://{host}{suffix}/"] = port
    return targets


def addresses(body: StatusReply) -> list[str]:
    return [vip["address"].partition("/")[0] for vip in body["vips"]]


def is_pending(body: StatusReply) -> bool:
    """Return whether any periodic probe of a VIP has a result that is not confirmed yet.

    The VIPs that only wait for their turn do not count, because that can take minutes.
    """
    rows = [row for vip in body["vips"] for row in vip["probes"]]
    begun = {row["node"] for row in rows if row["target"] != ALL_TARGETS}
    return any(
        x["pending"] and (x["target"] != ALL_TARGETS or x["node"] not in begun) for x in rows
    )


def outage_s(body: StatusReply, baseline: Answers, move_s: float) -> float:
    """Return the outage that the probes measured during a move, or else its duration `move_s`.

    If only the address was probed, a server may have come up later, so `move_s` is the minimum.
    """
    rows = [row for vip in body["vips"] for row in vip["probes"] if row["outage_s"] is not None]
    measured = [row["outage_s"] or 0 for row in rows]
    has_server = services.services(body) or {x.target for x in working(baseline)} - NETWORK_TARGETS
    if body["external"] or (has_server and all(row["target"] == ADDRESS for row in rows)):
        measured.append(move_s)
    return round(max(measured, default=move_s), 2)


def by_endpoint(body: StatusReply, reports: Mapping[str, SelfReport]) -> Answers:
    """Group all nodes' probe results by what was probed: addresses first, then services.

    The drill's own results, in `reports`, override those of the periodic probes.
    """
    vips = addresses(body)
    rows = {
        (address, row["target"], row["node"]): Answer(row["node"], row["ok"], row["detail"])
        for address, vip in zip(vips, body["vips"], strict=True)
        for row in vip["probes"]
        if row["ok"] is not None and not row["pending"]
    }
    for node, report in reports.items():
        for (number, target), outcome in unpack(report["results"], len(vips)).items():
            if outcome != ProbeOutcome.NOT_SENT:
                is_ok = outcome == ProbeOutcome.OK
                rows[vips[number], target, node] = Answer(node, is_ok, describe_outcome(outcome))
    answers: dict[Endpoint, list[Answer]] = {}
    for (address, target, _), answer in sorted(rows.items()):
        answers.setdefault(Endpoint(address, target), []).append(answer)
    return dict(sorted(answers.items(), key=lambda x: (x[0].target != ADDRESS, x[0].target)))


def working(answers: Answers) -> list[Endpoint]:
    return [endpoint for endpoint, rows in answers.items() if any(row.is_ok for row in rows)]


def lost_endpoints(baseline: Answers, answers: Answers) -> dict[Endpoint, str]:
    """Return the endpoints that worked before the move and fail now, each with its error.

    An endpoint fails if no node reaches it, or if one node that did reach it no longer does.

    That one may be the only observer behind a router, where the clients are.
    An observer that failed before, as behind a firewall, is not counted.
    """
    lost, reached = {}, working(answers)
    for endpoint in working(baseline):
        was_ok = {row.node: row.is_ok for row in baseline[endpoint]}
        for row in answers.get(endpoint, ()):
            if not row.is_ok and was_ok.get(row.node, endpoint not in reached):
                lost[endpoint] = row.error + (f" (from {row.node})" if endpoint in reached else "")
    return lost


def describe_loss(name: str, endpoint: Endpoint, error: str, port: int | None) -> DrillFailure:
    """Describe an endpoint that stopped working when the service moved to the node `name`.

    `port` is set if the drill discovered the port itself, so that `--ignore-port` can skip it.
    """
    if endpoint.target == ROUTER:
        text = f"the router does not deliver packets for {endpoint.vip} to {name}"
        entry = "neighbour" if ":" in endpoint.vip else "ARP"
        remedy = f"look for a static or stale {entry} entry on the router, or a filter on the way"
        return failure(name, text, remedy)
    what = "network" if endpoint.target == ADDRESS else "server, the routes"
    remedy = f"check the {what} and the firewall of {name}"
    if error.startswith(describe_outcome(ProbeOutcome.EXPIRED)):
        remedy = f"install the current certificate on {name}, and reload the server"
    elif port:
        remedy += f"; if clients do not need that port, add --ignore-port {port}"
    return _failure_on(name, f"{endpoint} {error}, but worked before", remedy)


def evidence(body: StatusReply, answers: Answers, own: SelfReport | None) -> list[str]:
    """Return the lines of the drill's report that list what was verified, and from which nodes."""
    lines = {f"on {body['coordinator']}": [own["parts"] if own and own["parts"] else "takeover"]}
    if routed := [one["address"] for one in body["external"] if one["state"] == "here"]:
        lines["by the provider"] = routed
    for endpoint in working(answers):
        observers = ", ".join(row.node for row in answers[endpoint] if row.is_ok)
        lines.setdefault(f"from {observers}", []).append(str(endpoint))
    return [f"verified {where}: {', '.join(items)}" for where, items in lines.items()]


def gaps(
    body: StatusReply, baseline: Answers, answers: Answers, own: SelfReport | None
) -> Iterator[str]:
    """Describe what could not be verified on the coordinator."""
    name, reached = body["coordinator"], working(answers)
    if own is None:
        yield f"the details of {name}, which runs an earlier version and stores no result"
    if (own and own["has_fence"]) or (body["two_node"] and body["two_node"]["mode"] == "fence"):
        yield FENCING
    if own and own["forwards"]:
        yield FORWARDING
    if not body["vips"]:
        why = "only VIPs are probed" if body["external"] else "no VIP is configured"
        yield f"that clients reach the service, because {why}"
        return
    missing = [address for address in addresses(body) if all(x.vip != address for x in reached)]
    missing += [str(x) for x in working(baseline) if x not in reached and x.vip not in missing]
    if missing:
        more = f" and {len(missing) - 1} more" if missing[1:] else ""
        yield f"{missing[0]}{more} on {name}, which no other node has reached"
    if body["vips"][VIPS_MAX:]:
        yield f"unnamed ports beyond the first {VIPS_MAX} VIPs"
    routed = describe_outcome(ProbeOutcome.ROUTED)
    if all(any(row["detail"] == routed for row in vip["probes"]) for vip in body["vips"]):
        yield "the route to the VIP on routers that are not between the nodes"
    elif all(endpoint.target != ROUTER for endpoint in working(baseline)):
        yield "clients behind a router, because no router on the VIP's network answered"
    if {endpoint.target for endpoint in reached} - NETWORK_TARGETS:
        yield UNTESTED
    elif reached:
        yield "a server at the VIP, because no TCP port was known to test"
