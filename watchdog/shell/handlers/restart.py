"""Carries the requests of `quorumdog postgresql restart` to the nodes' keepers, and their answers.

The command decides everything. Its request stays published for as long as it polls, which also
keeps a second command from beginning.
"""

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable
from typing import Final

from ipc.messages import Reply, RestartServers, in_transition, ok
from watchdog.core.events import Event, FactReported, MessageReceived
from watchdog.core.messages import Hello
from watchdog.core.readiness.drill import shortened
from watchdog.core.status import CoreStatus
from watchdog.shell.inbox import Inbox
from watchdog.status import facts
from watchdog.status.drill import RETEST_S
from watchdog.status.restart import ABANDONED_S, TOPIC, RestartAnswer, RestartFact, RestartRequest

KEEPER_VERBS: Final = {"survey": "survey", "test": "retest", "restart": "restart"}

AskKeeper = Callable[[str, dict[str, object]], Awaitable[tuple[bool, str] | None]]


class RestartRelay:
    def __init__(
        self, node: str, inbox: Inbox, core: Callable[[], CoreStatus], ask_keeper: AskKeeper
    ) -> None:
        self._node = node
        self._inbox = inbox
        self._core = core
        self._ask_keeper = ask_keeper
        self._own = RestartFact(request=None, answer=None)
        self._published = b""
        self._polled_s = 0.0
        self._changed = asyncio.Event()

    def observe(self, event: Event) -> None:
        match event:
            case MessageReceived(message=Hello() as hello) if TOPIC in dict(hello.facts):
                self._changed.set()

    def ask(self, verb: RestartServers) -> Reply:
        """Publish the command's request, and return the answers that have arrived."""
        known = self._facts()
        rivals = [
            x for x, one in known.items() if one["request"] and one["request"]["id"] != verb.id
        ]
        if self._node not in rivals:
            request = RestartRequest(
                id=verb.id, round=verb.round, action=verb.action, node=verb.node, pid=verb.pid
            )
            self._own["request"] = request if verb.action and not rivals else None
            self._polled_s = asyncio.get_running_loop().time()
            self._publish()
            self._changed.set()
        if rivals:
            return in_transition(
                f"another restart is running on {rivals[0]}; wait until it has ended"
            )
        answers = {
            name: answer
            for name, one in known.items()
            if (answer := one["answer"])
            and (answer["id"], answer["round"]) == (verb.id, verb.round)
        }
        return ok({"answers": answers})

    async def run(self) -> None:
        answered: RestartRequest | None = None
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(1 if self._published else None):
                    await self._changed.wait()
            self._changed.clear()
            if asyncio.get_running_loop().time() - self._polled_s >= ABANDONED_S:
                self._own["request"] = None
            requests = [one["request"] for one in self._facts().values() if one["request"]]
            if len(requests) != 1:
                self._own["answer"] = answered = None
            elif requests[0] != answered and requests[0]["node"] in ("", self._node):
                answered = requests[0]
                self._own["answer"] = await self._answer(answered)
            self._publish()

    async def _answer(self, request: RestartRequest) -> RestartAnswer | None:
        reply, verb = None, KEEPER_VERBS.get(request["action"])
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RETEST_S):
                reply = await self._ask_keeper(verb, {"pid": request["pid"]}) if verb else None
        if reply is None:
            return None
        is_done, text = reply
        return {
            "id": request["id"],
            "round": request["round"],
            "objection": "" if is_done else shortened(text),
            "survey": json.loads(text) if is_done and verb == "survey" else None,
        }

    def _facts(self) -> dict[str, RestartFact]:
        rows = (row for row in self._core()["nodes"] if row["reachable"])
        found = {row["name"]: facts.read(row["facts"], TOPIC, RestartFact) for row in rows}
        return {name: one for name, one in found.items() if one} | {self._node: self._own}

    def _publish(self) -> None:
        data = facts.encode(self._own) if any(self._own.values()) else b""
        if data != self._published:
            self._published = data
            self._inbox.put_local(FactReported(TOPIC, data))
