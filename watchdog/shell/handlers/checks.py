"""Handles `check set --all` and `check reset --all` on the requesting node and on its peers.

A peer's request is validated like a local one, by the control socket's parser and then by the
health-check process. It can therefore only set or reset a check, and it is never forwarded. Peers
that run an earlier version are skipped, because they close the connection on an unknown message.
"""

import asyncio
import itertools
import secrets
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from ipc.messages import BadRequestError, CheckEverywhere, Reply, bad, ok
from ipc.requests import parse_verb
from ipc.words import BAD, OK
from watchdog.core.messages import CheckReply, CheckRequest, Message
from watchdog.log.writer import LogWriter
from watchdog.plan.model import Plan
from watchdog.shell.handlers.health import CHANGE_S
from watchdog.wire.fields import DURATION_MS_MAX, ITEMS_MAX, TEXT_SIZE_MAX

ANSWER_S: Final = CHANGE_S + 1
"""Timeout for the peers' replies, including their wait for their health-check process."""
WAITING_MAX: Final = 8
"""Maximum number of peer requests queued for this node's health-check process."""
GAP_S: Final = 0.05
"""Delay after each peer request, so that a peer cannot flood the probes or the log."""
DONE, ABSENT, REFUSED, UNASKED, SILENT = "done", "absent", "refused", "unasked", "silent"


class CheckHandler:
    """Applies a change of health check settings on every node.

    `change` sends a request to the local health-check process. `peers()` maps each peer to the
    reason why that peer cannot be asked, or to "".
    """

    def __init__(
        self,
        plan: Callable[[], Plan],
        change: Callable[[str, dict[str, object]], Awaitable[Reply]],
        send: Callable[[str, Message], None],
        peers: Callable[[], Mapping[str, str]],
        log: LogWriter,
    ) -> None:
        self._plan = plan
        self._change = change
        self._send = send
        self._peers = peers
        self._log = log
        # Start at a random ID, so that a late reply to a previous process matches no request.
        self._rids = itertools.count(secrets.randbits(62))
        self._asked: dict[int, dict[str, asyncio.Future[CheckReply]]] = {}
        self._requests: asyncio.Queue[tuple[str, CheckRequest]] = asyncio.Queue(WAITING_MAX)

    async def ask(self, wanted: CheckEverywhere, uid: int) -> Reply:
        """Change a health check's settings on all nodes, and reply with each node's outcome."""
        if len(wanted.settings) > ITEMS_MAX:
            return bad(f"at most {ITEMS_MAX} settings can be sent at once; use two commands")
        rid, local = next(self._rids), self._plan().node.name
        request = CheckRequest(rid, wanted.name, tuple(wanted.settings.items()), uid)
        loop, peers = asyncio.get_running_loop(), self._peers()
        asked = self._asked[rid] = {name: loop.create_future() for name in (local, *peers)}
        try:
            for name, skip_reason in peers.items():
                if skip_reason:
                    asked[name].set_result(CheckReply(rid, UNASKED, skip_reason))
                else:
                    self._send(name, request)
            asked[local].set_result(await self._apply(local, request))
            await asyncio.wait(asked.values(), timeout=ANSWER_S)
        finally:
            del self._asked[rid]
        silent = CheckReply(rid, SILENT, f"no answer within {ANSWER_S:g} s")
        replies = {name: one.result() if one.done() else silent for name, one in asked.items()}
        return ok({"nodes": {name: _row(reply) for name, reply in replies.items()}})

    def received(self, peer: str, message: CheckRequest | CheckReply) -> None:
        if isinstance(message, CheckReply):
            waiting = self._asked.get(message.rid, {}).get(peer)
            if waiting is not None and not waiting.done():
                waiting.set_result(message)
        elif self._requests.full():
            self._send(peer, CheckReply(message.rid, REFUSED, "too many changes wait; try again"))
        else:
            self._requests.put_nowait((peer, message))

    async def run(self) -> None:
        while True:
            peer, request = await self._requests.get()
            reply = await self._apply(peer, request)
            if peer in self._peers():  # it may have been removed meanwhile
                self._send(peer, reply)
            await asyncio.sleep(GAP_S)

    async def _apply(self, origin: str, request: CheckRequest) -> CheckReply:
        rid, name, settings = request.rid, request.check, dict(request.settings)
        known = [check.name for check in self._plan().node.lifecheck.checks]
        if name not in known:
            text = f"it has no such check; it has: {', '.join(known) or 'none'}"
            return CheckReply(rid, ABSENT, text[:TEXT_SIZE_MAX])
        verb = "check_set" if settings else "check_reset"
        fields: dict[str, object] = {"name": name, **({"settings": settings} if settings else {})}
        try:
            parse_verb({"verb": verb, **fields})
        except BadRequestError as error:
            return CheckReply(rid, REFUSED, str(error)[:TEXT_SIZE_MAX])
        reply = await self._change(verb, fields)
        body = reply.body or {}
        if reply.kind != OK:
            outcome = REFUSED if reply.kind == BAD else SILENT
            return CheckReply(rid, outcome, str(body.get("MESSAGE"))[:TEXT_SIZE_MAX])
        changes = ", ".join(f"{key}={value}" for key, value in settings.items())
        self._log.info(
            "check_changed",
            change=verb,
            check=name,
            settings=changes,
            uid=request.uid,
            origin=origin,
        )
        left_s = body.get("changed_left_s")
        left_ms = min(round(left_s * 1000), DURATION_MS_MAX) if isinstance(left_s, float) else None
        return CheckReply(rid, DONE, str(body.get("changed", ""))[:TEXT_SIZE_MAX], left_ms)


def _row(reply: CheckReply) -> dict[str, object]:
    if reply.outcome != DONE:
        return {"outcome": reply.outcome, "why": reply.text}
    left_s = None if reply.left_ms is None else reply.left_ms / 1000
    return {"outcome": DONE, "changed": reply.text, "changed_left_s": left_s}
