"""Runs a drill: switches over to each standby, verifies the service there, and returns.

The drill runs here and not in the command, so that nothing that happens to the operator's session
can leave the service on a broken node. The command polls the report; if it stops polling, the drill
ends early. The drill only orders ordinary switchovers, with all their guards against data loss.
"""

import asyncio
import secrets
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from ipc.messages import Drill, Reply, bad, ok
from ipc.words import OK
from watchdog.core.events import FactReported
from watchdog.core.readiness import drill as rules
from watchdog.core.readiness.drill import Answers
from watchdog.core.status import CoreStatus
from watchdog.log.writer import LogWriter
from watchdog.shell.inbox import Inbox
from watchdog.status import facts, services, switchover
from watchdog.status.drill import (
    DRILL,
    RETEST_S,
    SELF_REPORT,
    SERVED,
    DrillFact,
    DrillFailure,
    DrillMove,
    DrillReport,
    DrillResult,
    NodeFailure,
    SelfReport,
    failure,
    interference,
)
from watchdog.status.parse import normalize
from watchdog.status.reasons import DRILL_REASON, ReasonCode
from watchdog.status.reply import StatusReply

POLL_S: Final = 0.1
HOLD_POLL_S: Final = 0.25
METER_START_S: Final = 0.4
RETRY_S: Final = 1.0
ANSWER_S: Final = 6.0
"""How long the other nodes may take to answer, and the coordinator to accept a switchover."""
ABANDONED_S: Final = 5.0
HOLD_MIN_S: Final = 10.0
HOLD_MAX_S: Final = 60.0
STARTUP_S: Final = 10.0
"""How long a server that a hook has started may take to answer."""
REJOIN_S: Final = 120.0
ORDERED: Final = (ReasonCode.SWITCHOVER, ReasonCode.SCHEDULED_SWITCHOVER, ReasonCode.DRAINED)

HandOver = Callable[[str, str], Awaitable[Reply]]
"""Orders a switchover to a node, with a reason, in the name of the operator."""


class ClusterAccess(NamedTuple):
    """What a drill needs from the node process."""

    inbox: Inbox
    core: Callable[[], CoreStatus]
    status: Callable[[], StatusReply]
    measure_outage: Callable[[], None]


class DrillError(Exception):
    """Ends a drill early. `is_proven` means that a node became coordinator and failed to serve."""

    def __init__(
        self,
        cause: DrillFailure,
        result: DrillResult = DrillResult.FAILED,
        *,
        is_proven: bool = False,
    ) -> None:
        super().__init__(cause["text"])
        self.cause, self.result, self.is_proven = cause, result, is_proven
        self.reported = _reported(cause)


class DrillHandler:
    """Starts at most one drill at a time, and reports its progress to the command."""

    def __init__(self, cluster: ClusterAccess, log: LogWriter) -> None:
        self._cluster = cluster
        self._log = log
        self._last: DrillRun | None = None
        self._started: asyncio.Queue[DrillRun] = asyncio.Queue(1)

    def ask(self, hand_over: HandOver, request: Drill) -> Reply:
        drill = self._last
        if request.id:
            if drill is None or drill.report["id"] != request.id:
                return bad("the daemon has restarted, which ended the drill")
            drill.polled_s = _now_s()
            drill.is_cancelled |= request.cancel and not request.dry_run
            if request.test and not request.dry_run:
                drill.tested = request.test, request.test_error
            return ok(dict(drill.report))
        rivals = [*rules.running(self._cluster.core()["nodes"])]
        if drill and drill.report["result"] == DrillResult.RUNNING:
            rivals.append("this node")
        body = normalize(self._cluster.status())
        drill = DrillRun(self._cluster, hand_over, request, body)
        if cause := _rival(rivals) if rivals else rules.refusal(body, drill.targets):
            drill.report["result"], drill.report["failure"] = DrillResult.REFUSED, _reported(cause)
        elif request.dry_run:
            drill.report["result"] = DrillResult.PLANNED
        else:
            self._last = drill
            self._started.put_nowait(drill)
        return ok(dict(drill.report))

    async def run(self) -> None:
        while True:
            drill = await self._started.get()
            await drill.run()
            report, cause = drill.report, drill.report["failure"]
            self._log.info(
                "drill_ended",
                result=str(report["result"]),
                coordinator=report["coordinator"],
                why=cause and cause["text"],
            )


class DrillRun:
    """One drill. `report` has its progress, and finally its result."""

    def __init__(
        self, cluster: ClusterAccess, hand_over: HandOver, request: Drill, body: StatusReply
    ) -> None:
        self._cluster = cluster
        self._hand_over = hand_over
        self._request = request
        self._body = self._before = body
        """`_body` is the latest `status` reply; `_before` is the reply before the last move."""
        self._origin = body["coordinator"] or ""
        self._working = [self._origin]
        """The nodes on which the service has worked."""
        self._heeds_scripts = rules.failed_script(body, self._origin) is None
        """keepalived ignores the exit code of a script, so it counts only if it was 0 at first."""
        self._failed: set[str] = set()
        self._baseline: Answers = {}
        self._ports: dict[str, int] = {}
        """Maps each port or URL that the original coordinator serves to its TCP port number."""
        self._udp_ports: set[int] = set()
        self._routers = {rules.ROUTER}
        """The name of the router test, as a set. It is empty if that test is skipped.

        The test is skipped if no router answered even the original coordinator.
        """
        self._lost: dict[rules.Endpoint, str] = {}
        self._gaps: list[str] = []
        self._round = 0
        self._moved_s = self._move_timeout_s = 0.0
        self._failed_s: float | None = None
        """The start time of the first failed move, from which the total outage is measured."""
        self.targets, skipped = rules.standbys(body, request.nodes)
        self._may_lose_slots = any(rules.missing_slot(body, name) for name in self.targets)
        """The command has warned of that before its confirmation."""
        self.polled_s = _now_s()
        self.is_cancelled = False
        self.tested = 0, ""
        """The number of the last finished run of the `--test` command, and its error or ""."""
        self.report: DrillReport = {
            "id": 1 + secrets.randbits(48),
            "result": DrillResult.RUNNING,
            "route": [self._origin, *self.targets, self._origin],
            "moves": [],
            "failure": None,
            "coordinator": body["coordinator"],
            "serving": None,
            "not_verified": skipped,
            "progress": [],
            "test": 0,
        }

    async def run(self) -> None:
        report, result = self.report, DrillResult.INTERRUPTED
        try:
            await self._begin()
            for name in report["route"][1:]:
                await self._visit(name)
            for name in self.targets:
                await self._await_standby(name)
            result, report["serving"] = DrillResult.PASSED, True
        except DrillError as error:
            result, report["failure"] = error.result, error.reported
            if report["moves"]:
                self._print(f"stopping: {error}")
                await self._record_failure(error, report["moves"][-1]["to"])
                report["serving"] = await self._recover()
        finally:
            if result != DrillResult.PASSED and not report["failure"]:
                report["failure"] = failure(None, "the daemon ended the drill", "see its log")
            self._cluster.inbox.put_local(FactReported(DRILL, b""))
            report["result"], report["coordinator"] = result, self._body["coordinator"]

    async def _begin(self) -> None:
        """Check that no other drill runs, and record what the original coordinator serves."""
        own = (await self._exchange()).get(self._origin)
        drills = rules.running(self._cluster.core()["nodes"])
        rivals = [name for name, fact in drills.items() if fact["id"] != self.report["id"]]
        if rivals and own is None:  # the coordinator answers only one drill
            raise DrillError(_rival(rivals), DrillResult.REFUSED)
        if own and own["doubt"]:
            cause = failure(self._origin, own["doubt"], "repeat the drill when it passes")
            raise DrillError(cause, DrillResult.REFUSED)
        await self._retest()
        self._udp_ports = {*((own and own["udp_ports"]) or ())} - {*self._request.ignore_ports}
        self._move_timeout_s = own["move_timeout_s"] if own else 0
        ports = [x for x in (own["ports"] if own else ()) if x not in self._request.ignore_ports]
        self._ports = rules.targets_for(self._body, ports)
        until_s = _now_s() + STARTUP_S
        while rules.is_pending(await self._poll()) and _now_s() < until_s:
            self._check_interruption()
        if refusal := rules.outage(self._body):
            raise DrillError(refusal, DrillResult.REFUSED)
        if failed := await self._run_test(self._origin):
            failed["remedy"] = "correct the command or the service; it must pass before any move"
            raise DrillError(failed, DrillResult.REFUSED)
        self._baseline = await self._probe()
        served = {endpoint.target for endpoint in rules.working(self._baseline)}
        self._ports = {target: port for target, port in self._ports.items() if target in served}
        self._routers &= served
        if found := ", ".join(str(x) for x in ports if x in self._ports.values()):
            self._print(f"each standby must serve the same TCP ports as {self._origin}: {found}")
        if closed := ", ".join(str(x) for x in ports if x not in self._ports.values()):
            self._note(f"ports of {self._origin} that no other node reached beforehand: {closed}")
        for service in services.services(self._body):
            if service["stopped"]:
                self._note(f"service {service['name']}, which an operator has stopped")

    async def _retest(self) -> None:
        """Repeat all nodes' self-tests, so that nothing is stopped that cannot restart."""
        self._print("repeating the self-tests of all nodes")
        reports = await self._exchange(retest=True)
        body = await self._poll()
        self._check_interruption()
        results = {x: reports[x]["retest"] if x in reports else None for x in self.report["route"]}
        if cause := rules.refusal(body, self.targets) or rules.objection(results):
            raise DrillError(cause, DrillResult.REFUSED)
        for name, result in results.items():
            if name in self._participants() - reports.keys():
                text = f"{name} has not sent the result of its self-tests"
                raise DrillError(failure(name, text, "repeat the drill"), DrillResult.REFUSED)
            if not (result and result["is_complete"]):
                self._note(f"the self-tests of {name}, which could not all be repeated")

    async def _visit(self, name: str) -> None:
        await self._await_standby(name, needs_slots=True)
        if self._body["coordinator"] == name:  # after a failback
            self._begin_move(name, self.report["moves"][-1]["to"] if self.report["moves"] else "")
        else:
            await self._move(name)
        move = self.report["moves"][-1]
        own = await self._verify(move)
        if not move["verified"]:
            text = f"failback moved the service away from {name} before it was verified"
            raise DrillError(failure(name, text, "raise failback_delay"), DrillResult.INTERRUPTED)
        await self._hold(move, own)
        move["ok"] = True
        self._working.append(name)
        if self._body["coordinator"] == name and move["outage_s"] is not None:
            move["outage_s"] = rules.outage_s(self._body, self._baseline, move["outage_s"])
        for gap in self._gaps:
            if gap != rules.UNTESTED or not self._request.has_test:
                self._note(gap)
        self._print(f"  {name} passed; outage: {_outage_text(move)}")
        for line in move["verified"]:
            self._print(f"    {line}")
        await self._exchange(node=name)

    # --- moving

    def _missing_slot(self, name: str) -> DrillFailure | None:
        is_exempt = self._may_lose_slots or self._body["coordinator"] == name
        return None if is_exempt else rules.missing_slot(self._body, name)

    async def _await_standby(self, name: str, *, needs_slots: bool = False) -> None:
        """Wait until `name` could take over; a replica must first follow the new primary."""
        began_s, is_printed = _now_s(), False
        while True:
            body = await self._poll()
            self._check_interruption()
            cause = None if body["coordinator"] == name else rules.obstacle(body, name)
            cause = cause or (self._missing_slot(name) if needs_slots else None)
            if cause is None:
                return
            if _now_s() - began_s >= REJOIN_S:
                if self.report["moves"] and switchover.is_settling(body, name):
                    leader = body["coordinator"]  # either side may have the fault
                    cause["text"] = f"{name} has not followed {leader} within {REJOIN_S:g} s"
                    cause["remedy"] = f"check that {leader} admits replicas, and the log on {name}"
                raise DrillError(cause)
            if _now_s() - began_s >= RETRY_S and not is_printed:
                is_printed = True
                self._print(f"waiting up to {REJOIN_S:g} s for {name}: {cause['text']}")

    def _begin_move(self, name: str, former: str) -> DrillMove:
        self._print(f"{former} -> {name}")
        self._before, self._lost = self._body, {}
        self._moved_s = _now_s()
        self.report["moves"].append(
            {"from": former, "to": name, "ok": None, "outage_s": None, "held_s": 0, "verified": []}
        )
        return self.report["moves"][-1]

    async def _move(self, name: str) -> None:
        """Switch over, and wait until `name` is ready. A move that has begun is not cancelled."""
        former = self._body["coordinator"] or ""
        self._cluster.measure_outage()
        await self._poll(METER_START_S)
        until_s = _now_s() + ANSWER_S
        while (reply := await self._hand_over(name, DRILL_REASON)).kind != OK:
            if _now_s() >= until_s:
                text = f"cannot switch over to {name}: {(reply.body or {}).get('MESSAGE')}"
                raise DrillError(rules.unexplained(name, text))
            if (await self._poll(HOLD_POLL_S))["coordinator"] == name:
                self._begin_move(name, former)  # the cluster was already moving there
                return
        move = self._begin_move(name, self._body["coordinator"] or former)
        progress = switchover.Progress(self._before, self._moved_s, self._move_timeout_s)
        try:
            while not progress.is_complete(await self._poll(), _now_s()):
                self._check_services(name)
        except switchover.SwitchoverError as error:
            self._check_services(name)
            is_proven = progress.successor == name
            if not is_proven or self._body["coordinator"] == name:
                describe = (
                    rules.unexplained if isinstance(error, switchover.NotReadyError) else failure
                )
                raise DrillError(describe(name, *error.args), is_proven=is_proven) from None
        else:
            move["outage_s"] = round(_now_s() - self._moved_s, 2)

    # --- verifying

    def _check_services(self, name: str) -> None:
        own = self._reports().get(name)
        reported = own["doubt"] if own and own["has_failed"] else ""
        if text := reported or rules.failed_service(self._before, self._body, name):
            remedy = f"repair it on {name}, then run `quorumdog service reset`"
            raise DrillError(failure(name, text, remedy), is_proven=True)

    async def _is_leading(self, name: str) -> bool:
        """Return whether `name` is still the coordinator.

        Only a failback may have replaced it. Any other loss of the role raises DrillError.
        """
        self._check_services(name)
        if self._body["coordinator"] == name:
            return True
        until_s = _now_s() + ANSWER_S  # for the next coordinator, and the findings of the last one
        while (await self._poll(RETRY_S))["coordinator"] is None and _now_s() < until_s:
            pass
        last = self._body["last_move"]
        if last and last["from"] == name and last["reason_code"] is ReasonCode.FAILBACK:
            return False
        if self._is_overruled():
            self._check_interruption()
        self._check_services(name)
        raise DrillError(rules.stepped_down(self._before, self._body, name), is_proven=True)

    async def _verify(self, move: DrillMove) -> SelfReport | None:
        """Wait until there is evidence that the new coordinator serves, and return its report."""
        name, began_s, late_s = move["to"], _now_s(), 0.0
        while await self._is_leading(name):
            late_s = _now_s() - began_s if self._lost else late_s
            answers, own = await self._probe(), self._reports().get(name)
            body, waited_s = self._body, _now_s() - began_s
            if body["coordinator"] != name:
                continue
            self._lost = rules.lost_endpoints(self._baseline, answers)
            cause = self._doubt(name, own)
            if cause is None and (cause := await self._run_test(name)):
                late_s = waited_s = _now_s() - began_s
            if self._body["coordinator"] != name:
                continue
            if cause is None:
                if not move["verified"] and move["outage_s"] is not None:
                    move["outage_s"] = round(move["outage_s"] + late_s, 2)
                move["verified"] = rules.evidence(body, answers, own)
                if self._request.has_test and self.tested == (self.report["test"], ""):
                    move["verified"].append("verified by your --test command")
                self._gaps = [*rules.gaps(body, self._baseline, answers, own)]
                return own
            limit_s = max(STARTUP_S, min(own["hold_s"], HOLD_MAX_S) if own and own["doubt"] else 0)
            if rules.is_pending(body) and not self._lost:
                limit_s += STARTUP_S
            if not body["coordinator_ready"]:
                limit_s += self._move_timeout_s
            if switchover.is_settling(body, move["from"]):  # commits may wait for that replica
                limit_s = max(limit_s, REJOIN_S)
            if waited_s >= limit_s:
                raise DrillError(cause, is_proven=True)
            self._check_interruption()
            await self._poll(min(RETRY_S, POLL_S + waited_s / 2))
        return None

    async def _run_test(self, name: str) -> DrillFailure | None:
        """Have the CLI run the operator's `--test` command, and return its failure, if any.

        The daemon must not run a program that a client names. It only raises a counter in the
        report, and waits until the polling CLI sends the result.
        """
        self.report["test"] += self._request.has_test
        while self.tested[0] != self.report["test"]:
            await self._poll()
            self._check_interruption()
            if self._is_abandoned():
                return None  # on the way back
        text = f"with the service on {name}, the --test command {self.tested[1]}"
        remedy = f"compare the service's configuration on {name} with that on {self._working[-1]}"
        return failure(name, text, remedy) if self.tested[1] else None

    def _doubt(self, name: str, own: SelfReport | None) -> DrillFailure | None:
        body = self._body
        if found := rules.outage(body) or rules.new_problem(self._before, body, name):
            return found
        for endpoint, error in self._lost.items():
            return rules.describe_loss(name, endpoint, error, self._ports.get(endpoint.target))
        if found := rules.missing_udp_port(name, self._udp_ports, own):
            return found
        if self._heeds_scripts and (found := rules.failed_script(body, name)):
            return found
        if own and own["doubt"]:
            return failure(name, own["doubt"], f"repair the checked service on {name}")
        if rules.is_pending(body):
            return rules.unexplained(name, f"the probes of the VIPs on {name} have no result")
        if not body["coordinator_ready"]:
            return rules.unexplained(name, f"{name} has not started everything")
        return None

    async def _hold(self, move: DrillMove, own: SelfReport | None) -> None:
        """Watch the new coordinator for a while, to notice a service that dies after its start."""
        name, began_s = move["to"], _now_s()
        needed_s = own["hold_s"] + 2 * RETRY_S if own and own["hold_s"] else 0
        hold_s = self._request.hold_ms / 1000 or min(max(HOLD_MIN_S, needed_s), HOLD_MAX_S)
        if hold_s < needed_s:
            self._note(f"failures that a check or monitor needs more than {hold_s:g} s to notice")
        self._print(f"  {name} serves; watching it for {hold_s:.0f} s")
        while move["held_s"] < hold_s:
            await self._poll(HOLD_POLL_S)
            if not await self._is_leading(name):
                self._note(f"{name} for more than {move['held_s']:.0f} s, because of failback")
                return
            self._check_interruption()
            move["held_s"] = round(_now_s() - began_s, 1)
            has_changed = self._reports().get(name) != own  # a port has closed, or a check fails
            if has_changed or self._doubt(name, own) or move["held_s"] >= hold_s:
                own = await self._verify(move)

    # --- ending early

    def _is_overruled(self) -> bool:
        """Return whether another command has moved the service since the drill last did."""
        last = self._body["last_move"]
        is_new = last != self._before["last_move"]
        return bool(
            is_new and last and last["reason_code"] in ORDERED and last["reason"] != DRILL_REASON
        )

    def _is_abandoned(self) -> bool:
        return self.is_cancelled or _now_s() - self.polled_s >= ABANDONED_S

    def _check_interruption(self) -> None:
        if self.report["failure"]:
            return  # the way back is never interrupted
        cause = interference(self._body, self._origin)
        if self._is_overruled():
            cause = failure(None, "another command has moved the service", "run `quorumdog why`")
        elif self._is_abandoned():
            cause = failure(None, "the command was cancelled", "")
        if cause:
            raise DrillError(cause, DrillResult.INTERRUPTED)

    async def _record_failure(self, error: DrillError, name: str) -> None:
        if error.is_proven:
            if (move := self.report["moves"][-1])["to"] == name:
                move["ok"], move["outage_s"], move["verified"] = False, None, []
            self._failed_s = self._failed_s or self._moved_s
            self._failed.add(name)
            cause = error.cause
            error.reported["node"] = name
            error.reported["remedy"] = cause.get("repair") or cause["remedy"]
            found: NodeFailure = {
                "cause": rules.shortened(cause.get("detail", cause["text"])),
                "remedy": rules.lasting_remedy(cause),
                "ports": [
                    int(x.target)
                    for x in self._lost
                    if x.target in self._ports and x.target.isdecimal()
                ][:1],
            }
            await self._exchange(node=name, found=found)

    async def _recover(self) -> bool | None:
        """Bring the service to a node where it works, the original one if possible."""
        began_s, refusals = _now_s(), Counter[str]()
        while (waited_s := _now_s() - began_s) < REJOIN_S:
            body = await self._poll(HOLD_POLL_S)
            leader, origin = body["coordinator"], self._origin
            if self._is_overruled():
                return None
            is_broken = leader in self._failed
            if leader is None or not (is_broken or body["coordinator_ready"]):
                continue
            is_rejoining = origin not in self._failed and switchover.is_settling(body, origin)
            if is_rejoining and waited_s < (STARTUP_S if is_broken else REJOIN_S / 2):
                continue
            if not (names := rules.fallbacks(body, self._working, self._failed)):
                continue
            if not is_broken:
                names = [x for x in names if not self._missing_slot(x)] or names
            name = min(names, key=refusals.__getitem__)
            try:
                await self._return_to(name)
            except DrillError as error:
                self._print(f"  {error}")
                await self._record_failure(error, name)
                refusals[name] += 1
            else:
                return True
        return False

    async def _return_to(self, name: str) -> None:
        last = self.report["moves"][-1]
        if self._body["coordinator"] != name:
            await self._move(name)
        elif last["to"] != name and self._body["term"] != self._before["term"]:
            self._begin_move(name, last["to"])  # the cluster has moved back by itself
        last = self.report["moves"][-1]
        move: DrillMove = last if last["to"] == name else {**last, "to": name}
        await self._verify(move)
        if self._failed_s is None:
            self._print(f"  {name} serves; outage: {_outage_text(move)}")
        else:
            move["outage_s"] = round(_now_s() - self._failed_s, 2)
            self._print(
                f"  {name} serves again; outage since the failed move: {_outage_text(move)}"
            )
        if name in self._working:  # any other node has not been watched for long enough
            move["ok"] = True
            await self._exchange(node=name)

    # --- the other nodes

    async def _poll(self, delay_s: float = POLL_S) -> StatusReply:
        await asyncio.sleep(delay_s)
        self._body = normalize(self._cluster.status())
        return self._body

    def _participants(self) -> set[str]:
        rows = self._cluster.core()["nodes"]
        return {row["name"] for row in rows if row["reachable"] and SERVED in row["facts"]}

    def _reports(self) -> dict[str, SelfReport]:
        """Return each node's reply to the latest request of this drill."""
        return {
            row["name"]: report
            for row in self._cluster.core()["nodes"]
            if (report := facts.read(row["facts"], SELF_REPORT, SelfReport))
            and (report["id"], report["round"]) == (self.report["id"], self._round)
        }

    async def _exchange(
        self,
        node: str = "",
        found: NodeFailure | None = None,
        *,
        probes: bool = False,
        retest: bool = False,
    ) -> dict[str, SelfReport]:
        """Send a request to all nodes, and wait for the replies of the nodes that support drills.

        With `probes`, the nodes probe the service. With `node`, the request announces that node's
        result: `found` is its failure, or None if it has passed.
        """
        self._round += 1
        fact: DrillFact = {
            "id": self.report["id"],
            "round": self._round,
            "vips": rules.addresses(self._body)[: rules.VIPS_MAX] if probes else [],
            "targets": [*self._ports, *self._routers] if probes else [],
            "node": node,
            "failure": found,
            "retest": retest,
        }
        self._cluster.inbox.put_local(FactReported(DRILL, facts.encode(fact)))
        until_s = _now_s() + ANSWER_S + (RETEST_S if retest else 0)
        while True:
            await asyncio.sleep(POLL_S / 2)
            reports = self._reports()
            if self._participants() <= reports.keys() or _now_s() >= until_s:
                return reports

    async def _probe(self) -> Answers:
        reports = await self._exchange(probes=True)
        return rules.by_endpoint(await self._poll(0), reports)

    def _print(self, line: str) -> None:
        if self.report["progress"][-1:] != [line]:
            self.report["progress"].append(line)

    def _note(self, gap: str) -> None:
        if gap not in self.report["not_verified"]:
            self.report["not_verified"].append(gap)


def _reported(cause: DrillFailure) -> DrillFailure:
    return failure(cause["node"], cause["text"], cause["remedy"])


def _rival(nodes: list[str]) -> DrillFailure:
    return failure(None, f"another drill is running on {nodes[0]}", "wait until it has ended")


def _outage_text(move: DrillMove) -> str:
    return "not measured" if move["outage_s"] is None else f"up to {move['outage_s']:.2f} s"


def _now_s() -> float:
    return asyncio.get_running_loop().time()
