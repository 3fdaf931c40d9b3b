"""Runs a resource manager, which controls PostgreSQL or the services, as a process of the daemon.

This module provides its start-up, its log and its two connections. `ManagerLink` exchanges reports
and commands with the election process. `GuardianClient` sends requests to the privileged parent
process (the guardian). That client never reconnects, because a resource manager is killed when the
guardian exits.
"""

import argparse
import asyncio
import contextlib
import os
import signal
import socket
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from watchdog.child.node_link import NodeLink
from watchdog.child.packets import (
    PACKET_SIZE_MAX,
    FromKeeper,
    PacketError,
    RequestEnded,
    pack,
    unpack_to_keeper,
)
from watchdog.child.report_codec import encode_report
from watchdog.child.resource_api import KEEPER, VIEW_EVENT, ElectionView, ResourceManager
from watchdog.child.startup import make_undumpable, read
from watchdog.log.history_sink import HistorySink
from watchdog.log.tracebacks import traceback_text
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import PlanUpdate, feed_of
from watchdog.plan.model import PLAN_SIZE_MAX, IpcPlan, Plan, parse_plan
from watchdog.system import libc

BURST: Final = 64


class GuardianClient:
    """Sends requests to the guardian and awaits their replies. Needs a running event loop."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self._connection = connection
        self._ticket = 0
        self._waiting: dict[int, asyncio.Future[RequestEnded]] = {}

    async def ask(self, request: FromKeeper) -> str:
        """Send a request and wait for its reply; return the error message, or "" on success.

        The caller must apply a timeout. Raises OSError.
        """
        loop = asyncio.get_running_loop()
        self._ticket += 1
        ticket, answer = self._ticket, loop.create_future()
        if not self._waiting:
            loop.add_reader(self._connection, self._receive)
        self._waiting[ticket] = answer
        try:
            self._connection.send(pack(request._replace(ticket=ticket)))
            ended = await answer
        finally:
            del self._waiting[ticket]
            if not self._waiting:
                loop.remove_reader(self._connection)
        return "" if ended.ok else ended.detail or "refused by the guardian"

    def _receive(self) -> None:
        for _ in range(BURST):
            try:
                data = self._connection.recv(PACKET_SIZE_MAX)
            except OSError:
                return None
            if not data:
                return self._fail()
            with contextlib.suppress(PacketError):  # ignore packets of a newer version
                ended = unpack_to_keeper(data)
                answer = self._waiting.get(ended.ticket)
                if answer is not None and not answer.done():
                    answer.set_result(ended)
        return None

    def _fail(self) -> None:
        for answer in self._waiting.values():
            if not answer.done():
                answer.set_exception(ConnectionResetError("the guardian has exited"))


DESCRIPTORS: Final = ("plan", "guard", "memory", "history", "reload")
REPEAT_S: Final = 5.0
PULSE_S: Final = 1.0
SILENT_S: Final = REPEAT_S + 3
VALID_MS: Final = 15_000
"""The node process discards a report that is not repeated within this time."""
TRACEBACK_SIZE_MAX: Final = 1900


class ManagerContext(NamedTuple):
    plan: Plan
    guardian: GuardianClient
    state_fd: int
    """The manager's state file, which it has no permission to open itself."""
    log: LogWriter


class ManagerLink:
    """Sends a resource manager's reports to the election process, and passes on its messages."""

    def __init__(self, manager: ResourceManager, name: str, ipc: IpcPlan, log: LogWriter) -> None:
        self._manager = manager
        self._log = log
        self._link = NodeLink(ipc.path, ipc.authkey_file, REPEAT_S, self, log, name)
        self._sent: dict[str, object] = {}
        self._handing_over = asyncio.Event()
        self._pulse = 0

    async def run(self) -> None:
        """Run the manager and keep it connected to the election process, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._link.run())
            tasks.create_task(self._pulse_during_handovers())
            await self._manager.run(self)

    async def _pulse_during_handovers(self) -> None:
        while True:
            await self._handing_over.wait()
            await asyncio.sleep(PULSE_S)
            self._pulse += 1
            self.publish()

    def apply_plan(self, update: PlanUpdate) -> None:
        self._link.change(update.plan.node.ipc.authkey_file, REPEAT_S)
        self._log.use_json(is_json=update.plan.node.log_json)
        self._manager.apply_plan(update.plan)

    def is_silent(self) -> bool:
        return asyncio.get_running_loop().time() - self._link.heard_at > SILENT_S

    def publish(self) -> None:
        if (report := self._manager.report()) is not None:
            own = encode_report(report._replace(pulse=self._pulse if report.is_killable else 0))
            self._send("report", {"own": own, "valid_ms": VALID_MS})

    def send_status(self, body: Mapping[str, object]) -> None:
        self._send("answer", {"rid": 0, "ok": True, "body": body})

    def reply(self, command: Mapping[str, Any], text: str, *, ok: bool) -> None:
        body = {"MESSAGE": text}
        self._link.send({"verb": "answer", "rid": command["rid"], "ok": ok, "body": body})

    def _send(self, verb: str, fields: dict[str, object]) -> None:
        if fields != self._sent.get(verb) and self._link.send({"verb": verb, **fields}):
            self._sent[verb] = fields

    # --- NodeLinkListener

    def registered(self) -> None:
        self.repeat()

    def repeat(self) -> None:
        self._sent.clear()
        self.publish()

    def pushed(self, push: dict[str, Any]) -> None:
        if push.get("event") == VIEW_EVENT:
            view = ElectionView.from_message(push)
            if view.preparation:
                self._handing_over.set()
            else:
                self._handing_over.clear()
            self._manager.update_cluster(view)
        elif push.get("event") == "request":
            self._manager.execute(push)


def argument_parser(name: str) -> argparse.ArgumentParser:
    """Return a parser for the `--*-fd` options that pass a manager its inherited descriptors."""
    parser = argparse.ArgumentParser(prog=name)
    for kind in DESCRIPTORS:
        parser.add_argument(f"--{kind}-fd", dest=kind, type=int, required=kind != "reload")
    return parser


def run_manager(
    name: str, options: argparse.Namespace, create: Callable[[ManagerContext], ResourceManager]
) -> int:
    """Run a manager until SIGTERM. Return the exit status: 0, or 1 after an internal error."""
    libc.set_process_name(f"qd-{name}")
    libc.unmap_large_blocks_when_freed()
    make_undumpable()
    plan = parse_plan(read(options.plan, PLAN_SIZE_MAX))
    for descriptor in (options.history, options.guard):
        os.set_inheritable(descriptor, False)
    history = HistorySink(socket.socket(fileno=options.history), name)
    log = LogWriter(plan.node.name, name, as_json=plan.node.log_json, also=history.put)

    async def serve() -> None:
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        assert task is not None, "not in a task"
        loop.add_signal_handler(signal.SIGTERM, task.cancel)
        guardian = GuardianClient(socket.socket(fileno=options.guard))
        manager = create(ManagerContext(plan, guardian, options.memory, log))
        link = ManagerLink(manager, name if plan.node.postgresql else KEEPER, plan.node.ipc, log)
        if feed := feed_of(options.reload, plan):
            feed.listen(loop, link.apply_plan)
        with contextlib.suppress(asyncio.CancelledError):
            await link.run()
        log.info("stopped")

    try:
        asyncio.run(serve())
    except Exception as error:  # noqa: BLE001 a crash is logged, and the process exits
        why = traceback_text(error)[-TRACEBACK_SIZE_MAX:]
        log.error("crashed", why=why)  # noqa: TRY400 not the logging module
        return 1
    finally:
        log.close()
    return 0
