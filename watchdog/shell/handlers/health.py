"""The clients that report on the health of nodes, and what each has reported.

Each registered client is a source of its own. Its verdicts end with its connection, or `valid_ms`
after its last report, and are unknown then. Verdicts of `inform` share one source and stay. Nothing
is decided here: the core gets each verdict with its source (docs/election.md, "Verdicts").
Questions to the built-in lifecheck, and changes of its settings, go this way too.
"""

import asyncio
import os
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field, replace
from typing import Final

from ipc.messages import (
    Answer,
    Channel,
    Client,
    Inform,
    Register,
    Reply,
    Report,
    ServiceOrder,
    bad,
    in_transition,
    ok,
    timed_out,
)
from ipc.words import NATIVE_PUSH
from watchdog.core.events import (
    INFORM,
    LIFECHECK,
    Event,
    LifecheckLost,
    LifecheckReported,
    StandingReported,
    Verdict,
)
from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.shell.handlers.resources import ResourceRegistry
from watchdog.shell.inbox import Inbox
from watchdog.shell.views.health import LifecheckState
from watchdog.timing import clock
from watchdog.timing.instant import SECOND

DETAILS_S: Final = 0.1
"""How long `status` waits for the built-in lifecheck before it shows the last answer."""
FIRST_DETAILS_S: Final = 0.5
"""The same for the first question, when there is no earlier answer."""
FRESH_S: Final = 0.1
"""A younger answer is used again, so that many `status` requests do not reach the lifecheck."""
CHANGE_S: Final = 3.0
START_S: Final = 10.0
"""In this time after our start a missing lifecheck causes no warning."""
REPLACED: Final = "another lifecheck of this node has registered since"
NOT_RUNNING: Final = "the built-in lifecheck does not run here"
NO_RUNNER: Final = "the service runner does not answer, so no service is watched: see the log"
NO_KEEPER: Final = "the keeper does not run, so nobody looks at PostgreSQL: see the guardian's log"
NO_CHECK: Final = (
    "this node has no check, so there is none to change: add a [check.NAME] to the configuration "
    "and run `quorumdog reload` (a witness never has one)"
)


@dataclass(slots=True, eq=False)
class HealthClient:
    """A registered client that may report on the health of nodes."""

    id: str
    name: str
    uid: int
    pid: int
    channel: Channel
    said: dict[str, str] = field(default_factory=dict)
    """Node -> its present verdict."""
    reason: str = ""
    """The reason of its verdict on this node."""
    last: Report | None = None
    """Its last report; None after an `inform`."""
    strangers: frozenset[str] = frozenset()
    """Names in its last report that are no members."""
    is_current: bool = False
    """It has reported, and the report is still valid."""
    timer: asyncio.TimerHandle | None = None


class HealthRegistry:
    """All sources of verdicts on this node, and the connection to the built-in lifecheck."""

    def __init__(self, plan: Plan, inbox: Inbox, log: LogWriter) -> None:
        self._plan = plan
        self._inbox = inbox
        self._log = log
        self._sources: dict[int, HealthClient] = {}
        self._builtin: HealthClient | None = None
        self._managers: dict[str, HealthClient] = {}
        self.resources = ResourceRegistry(plan.node, inbox)
        self._rid = 0
        self._asked: dict[int, asyncio.Future[Answer]] = {}
        self._details_rid = 0
        self.details: dict[str, object] = {}
        """The last answer of the built-in lifecheck about its checks."""
        self.is_answering = False
        """Whether it answered the last question in time."""
        self._fresh_until_s = 0.0
        self.was_started = False
        """Whether any lifecheck has reported to this process."""
        self._began_ns = clock.now().boot_ns
        self._has_heard_builtin = False

    def start(self) -> None:
        """Begin to wait for the keeper. Needs the event loop."""
        self.resources.expect_keeper(START_S)

    def take_plan(self, plan: Plan) -> None:
        """Go on with the plan of a reload. All verdicts stay."""
        if plan.node.lifecheck.is_expected and not self._plan.node.lifecheck.is_expected:
            self._began_ns, self._has_heard_builtin = clock.now().boot_ns, False
        self._plan, self._fresh_until_s = plan, 0.0

    # --- registrations

    def register(self, client: Client, request: Register, channel: Channel) -> str:
        """Add a client that may report, and return its source name.

        The built-in lifecheck and the resource managers register under fixed names. The newest
        client of such a name replaces the earlier one, provided that it runs as the right user.
        """
        is_ours = client.uid in (0, os.geteuid())
        is_builtin = is_ours and request.native and request.name == LIFECHECK
        is_manager = request.native and self.resources.is_manager(
            request.name, client.uid, is_trusted=is_ours
        )
        name = f"{request.name}#{channel.id}"
        if is_builtin or is_manager:
            name = request.name
        source = HealthClient(name, request.name, client.uid, client.pid, channel)
        self._sources[channel.id] = source
        if is_builtin:
            if self._builtin is not None:
                self._end(self._builtin, "another one has registered")
            self._forget_questions()
            self._builtin = source
        if is_manager:
            if name in self._managers:
                self._end(self._managers[name], "another one has registered")
            self._managers[name] = source
        return name

    def gone(self, channel: Channel) -> None:
        """A registered client has ended, and so have its verdicts."""
        source = self._sources.pop(channel.id, None)
        if source is None:
            return
        self._end(source, "its connection has ended")
        if source is self._builtin:
            # A replaced one that is still connected counts again.
            replaced = [other for other in self._sources.values() if other.id == LIFECHECK]
            self._builtin = replaced[-1] if replaced else None
            self._forget_questions()

    def _is_replaced(self, source: HealthClient) -> bool:
        """True if a later client with the same source name has replaced it."""
        if source.id in self._managers:
            return source is not self._managers[source.id]
        return source.id == LIFECHECK and source is not self._builtin

    def _forget_questions(self) -> None:
        for asked in self._asked.values():
            asked.cancel()
        self._asked.clear()
        self._details_rid = 0
        self.details, self.is_answering, self._fresh_until_s = {}, False, 0.0

    def _end(self, source: HealthClient, why: str) -> None:
        if source.timer is not None:
            source.timer.cancel()
        if source is self._managers.get(source.id):
            self.resources.lost(source.id)
        if source.is_current:
            source.is_current = False
            source.said.clear()
            node = self._plan.node
            is_dismissed = source.id == LIFECHECK and node.number and not node.lifecheck.is_expected
            if not is_dismissed:
                self._log.warning("lifecheck_lost", source=source.id, why=why)
            self._inbox.put_local(LifecheckLost(source.id, why))

    # --- verdicts

    def report(self, client: Client, report: Report) -> Reply:
        """Replace all verdicts of a registered client by the new ones.

        The client may have read a configuration file that was edited since, with other nodes.
        Verdicts on nodes that are no members are left out; all others count.
        """
        source = None if client.channel is None else self._sources.get(client.channel.id)
        if source is None:
            return bad("only a registered client can report; others may use `inform`")
        if self._is_replaced(source):
            return bad(REPLACED)
        if self._plan.node.name in report.peers:
            return bad(
                f"{self._plan.node.name} is this node: what is said of it belongs into `own`"
            )
        if source is self._builtin and self._plan.node.lifecheck.is_expected:
            # It reports on this node only. An old version that still runs after an upgrade also
            # judges the others, by heartbeats that they may not send any more.
            report = replace(report, peers={})
        node = self._plan.node
        if source is self._builtin and node.number and not node.lifecheck.follows:
            # A last result of a check that the reload has removed would never be taken back.
            report = replace(report, own=replace(report.own, elsewhere=None))
        strangers = report.peers.keys() - set(self._names)
        if strangers:
            members = {name: said for name, said in report.peers.items() if name in self._names}
            report = replace(report, peers=members)
        self._note_strangers(source, strangers)
        reply = ok({"MESSAGE": self._not_counted(strangers)}) if strangers else ok()
        if source.is_current and report == source.last:
            self._extend(source, report.valid_ms)  # nothing new for the core
            return reply
        if self._inbox.is_crowded:
            return in_transition("too many reports at once, try again")
        for event in self._events(source, report):
            self._inbox.put_local(event)
        if source.id in self._managers:
            self.resources.reported(source.id, report.own)
        if not source.is_current:
            self._log.info("lifecheck_reports", source=source.id, pid=client.pid, uid=client.uid)
        source.said = {name: judgement.verdict for name, judgement in report.peers.items()}
        source.said[self._plan.node.name] = report.own.verdict
        source.last, source.reason, source.is_current = report, report.own.reason, True
        self.was_started = True
        self._has_heard_builtin |= source is self._builtin
        self._extend(source, report.valid_ms)
        return reply

    def _note_strangers(self, source: HealthClient, names: Iterable[str]) -> None:
        """Log this only when it begins, not at each report."""
        strangers = frozenset(names)
        if strangers - source.strangers:
            why = self._not_counted(strangers)
            self._log.warning("verdicts_not_counted", source=source.id, why=why)
        source.strangers = strangers

    def _not_counted(self, strangers: Iterable[str]) -> str:
        """The message about verdicts on `strangers`."""
        named = ", ".join(sorted(strangers))
        members = ", ".join(self._names)
        return f"what is said of {named} does not count: the members are {members}"

    def _events(self, source: HealthClient, report: Report) -> list[Event]:
        own, me = report.own, self._plan.node.name
        verdict = Verdict(own.verdict)
        events: list[Event] = [
            LifecheckReported(me, verdict, own.reason, source.id, own.epoch),
            StandingReported(source.id, own.handicap, own.veto, own.elsewhere, own.manager.code),
        ]
        events += [
            LifecheckReported(name, Verdict(peer.verdict), peer.reason, source.id)
            for name, peer in report.peers.items()
        ]
        unsaid = (source.said.keys() & self._names) - report.peers.keys() - {me}
        return events + [
            LifecheckReported(name, Verdict.UNKNOWN, "not said any more", source.id)
            for name in sorted(unsaid)
        ]

    def _extend(self, source: HealthClient, valid_ms: int) -> None:
        if source.timer is not None:
            source.timer.cancel()
        why = f"it has said nothing for {valid_ms / 1000:g} s"
        loop = asyncio.get_running_loop()
        source.timer = loop.call_later(valid_ms / 1000, self._end, source, why)

    def inform(self, client: Client, inform: Inform) -> Reply:
        """A single verdict. That of a registered client ends with it; any other stays."""
        if inform.node not in self._names:
            return self._no_node(inform.node)
        if self._inbox.is_crowded:
            return in_transition("too many verdicts at once, try again")
        reason = inform.message or f"said to be {inform.verdict} by uid {client.uid}"
        source = None if client.channel is None else self._sources.get(client.channel.id)
        if source is not None and self._is_replaced(source):
            return bad(REPLACED)
        source_id = INFORM if source is None else source.id
        self._log.info(
            "inform_received",
            subject=inform.node,
            verdict=inform.verdict,
            reason=reason,
            source=source_id,
            uid=client.uid,
        )
        verdict = Verdict(inform.verdict)
        self._inbox.put_local(LifecheckReported(inform.node, verdict, reason, source_id))
        self.was_started = True
        if source is not None:
            source.said[inform.node], source.last = inform.verdict, None
            source.is_current = True
        said = f"{inform.node} is taken to be {inform.verdict}"
        if inform.verdict == "dead" and inform.node != self._plan.node.name:
            said += " by this node; one voice moves nothing, nodes of quorum weight do"
        return ok({"MESSAGE": said})

    @property
    def _names(self) -> list[str]:
        return [member.name for member in self._plan.node.members]

    def _no_node(self, name: str) -> Reply:
        return bad(f"no node is called {name}; the nodes are: {', '.join(self._names)}")

    # --- questions to the built-in lifecheck

    async def refresh(self) -> None:
        """Ask for the present details. If no answer comes in time, the last ones stay."""
        timeout_s = DETAILS_S if self._details_rid else FIRST_DETAILS_S
        asked = self._asked.get(self._details_rid)
        if asked is None:
            now_s = asyncio.get_running_loop().time()
            if self._builtin is None or now_s < self._fresh_until_s:
                return
            # One question at a time, so that hundreds do not wait for a lifecheck that hangs.
            self._details_rid, asked = self._ask(self._builtin, "details", {})
        await asyncio.wait({asked}, timeout=timeout_s)
        self.is_answering = asked.done()

    async def change(self, verb: str, fields: dict[str, object]) -> Reply:
        """Forward a request to the built-in lifecheck, and return its answer."""
        if self._builtin is None:
            is_missing = self._plan.node.lifecheck.is_expected
            return bad(f"{NOT_RUNNING}, so no check can be changed" if is_missing else NO_CHECK)
        rid, asked = self._ask(self._builtin, verb, fields)
        await asyncio.wait({asked}, timeout=CHANGE_S)
        self._asked.pop(rid, None)
        if not asked.done():
            return timed_out(f"the lifecheck did not answer within {CHANGE_S:g} s")
        if asked.cancelled():
            return bad("the lifecheck ended before it answered")
        self._fresh_until_s = 0.0
        answer = asked.result()
        return ok(answer.body) if answer.ok else bad(_message(answer))

    async def take_over(self, *, accept_loss: bool) -> Reply:
        """Ask the keeper to let its server lead although rows may be lost."""
        keeper = self._managers.get(self.resources.keeper or "")
        if keeper is None:
            return bad("no keeper runs here: this node has no [postgresql], or it has just started")
        return await self._ask_manager(keeper, "takeover", {"accept_loss": accept_loss})

    async def order_service(self, client: Client, order: ServiceOrder) -> Reply:
        """Pass an operator's command on to the service runner."""
        if not self._plan.node.has_runner:
            return bad("this node runs no services: it has no [service.NAME], or is a witness")
        runner = self._current(self.resources.runner)
        if runner is None:
            return in_transition(NO_RUNNER)
        fields = asdict(order) | {"by": order.by or f"uid {client.uid}"}
        return await self._ask_manager(runner, "service", fields)

    def _current(self, manager: str | None) -> HealthClient | None:
        """Return the client of a manager if its last report is still valid."""
        client = self._managers.get(manager or "")
        return client if client is not None and client.is_current else None

    async def _ask_manager(
        self, manager: HealthClient, verb: str, fields: dict[str, object]
    ) -> Reply:
        rid, asked = self._ask(manager, verb, fields)
        await asyncio.wait({asked}, timeout=CHANGE_S)
        self._asked.pop(rid, None)
        if not asked.done() or asked.cancelled():
            who = "service runner" if manager.id == self.resources.runner else "keeper"
            return timed_out(f"the {who} did not answer within {CHANGE_S:g} s")
        answer = asked.result()
        return ok(answer.body) if answer.ok else bad(_message(answer))

    def answer(self, client: Client, answer: Answer) -> Reply:
        """Pass on the answer to a request; a late one is dropped.

        A resource manager also sends its part of `status` this way, with request number 0.
        """
        for name, manager in self._managers.items():
            if client.channel is manager.channel:
                asked = self._asked.pop(answer.rid, None)
                if answer.rid == 0:
                    self.resources.status_received(name, answer.body)
                elif asked is not None and not asked.done():
                    asked.set_result(answer)
                return ok()
        if self._builtin is None or client.channel is not self._builtin.channel:
            return bad("only the built-in lifecheck of this node is asked")
        asked = self._asked.pop(answer.rid, None)
        if answer.rid == self._details_rid and answer.ok:
            self.details = answer.body
            self._fresh_until_s = asyncio.get_running_loop().time() + FRESH_S
        if asked is not None and not asked.done():
            asked.set_result(answer)
        return ok()

    def _ask(
        self, source: HealthClient, verb: str, fields: dict[str, object]
    ) -> tuple[int, asyncio.Future[Answer]]:
        self._rid += 1
        asked: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        self._asked[self._rid] = asked
        head: dict[str, object] = {"event": "request", "rid": self._rid, "verb": verb}
        source.channel.push(NATIVE_PUSH, head | fields)
        return self._rid, asked

    # --- for `status`

    @property
    def _is_starting(self) -> bool:
        """True while a missing lifecheck is normal: the guardian starts it after this process."""
        is_young = clock.now().boot_ns - self._began_ns < START_S * SECOND
        return self._plan.node.lifecheck.is_expected and is_young and not self._has_heard_builtin

    def health(self) -> LifecheckState:
        """The state of all this, for `status`."""
        builtin = self._builtin
        own: tuple[str | None, str] = (None, "")
        if builtin is not None and builtin.is_current:
            own = builtin.said.get(self._plan.node.name), builtin.reason
        return LifecheckState(
            details=self.details,
            is_running=builtin is not None,
            is_starting=self._is_starting,
            is_answering=self.is_answering,
            own=own,
            clients=[
                {
                    "name": source.name,
                    "uid": source.uid,
                    "pid": source.pid,
                    "builtin": source is builtin,
                    "verdicts": dict(source.said),
                }
                for source in self._sources.values()
                if source.is_current and source.id != self.resources.runner
            ],
        )

    def warnings(self) -> list[str]:
        """Sentences about what an operator should look at."""
        lifecheck = self._plan.node.lifecheck
        found = []
        if self._is_starting:
            pass
        elif lifecheck.is_expected and self._builtin is None:
            found.append(f"{NOT_RUNNING}: its checks are not looked at (see the guardian's log)")
        elif lifecheck.is_expected and self._builtin and not self._builtin.is_current:
            found.append("the built-in lifecheck has said nothing for too long: see its log")
        found += self._manager_warnings()
        if lifecheck.method == "external" and not any(
            source.is_current for source in self._sources.values() if source is not self._builtin
        ):
            found.append(
                "no lifecheck is registered ([lifecheck] method is external): "
                "nobody watches the health of the nodes, so nothing moves because of it"
            )
        found += [
            f"lifecheck {source.id}: {self._not_counted(source.strangers)}"
            for source in self._sources.values()
            if source.is_current and source.strangers
        ]
        return found

    def _manager_warnings(self) -> list[str]:
        resources = self.resources
        if clock.now().boot_ns - self._began_ns < START_S * SECOND:
            return []
        found = [NO_RUNNER] if resources.runner and not self._current(resources.runner) else []
        if keeper := self._current(resources.keeper):
            found += [keeper.reason] if keeper.reason else []
            found += [f"PostgreSQL: {text}" for text in resources.advice]
        elif resources.keeper:
            found.append(NO_KEEPER)
        return found


def _message(answer: Answer) -> str:
    message = answer.body.get("MESSAGE")
    return message if isinstance(message, str) and message else "the lifecheck refused"
