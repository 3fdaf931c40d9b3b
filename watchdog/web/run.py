"""Starts the HTTP server and HAProxy's agent check, and runs them until SIGTERM."""

import asyncio
import signal
import socket
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Final

from ipc.key import clean
from watchdog.plan.feed import PlanFeed, PlanUpdate
from watchdog.plan.model import HttpPlan, Listen, NodePlan
from watchdog.web.agent import AgentServer
from watchdog.web.collector import HistoryClient, OtherNodes, PageCollector
from watchdog.web.connection_limiter import ConnectionLimiter
from watchdog.web.log import LibraryLog, WebLog
from watchdog.web.node_client import NodeClient
from watchdog.web.pages import HttpRoutes
from watchdog.web.server import HttpServer, WebListenError, accept, listen, sweep


class KeyFileError(Exception):
    """The key file for the control socket cannot be read."""


START_ERRORS: Final = (WebListenError, KeyFileError)


class PortListener:
    """Runs `serve` on one listen address, and restarts it only if a reload changes the address."""

    def __init__(
        self, tasks: asyncio.TaskGroup, serve: Callable[[Listen], Coroutine[None, None, None]]
    ) -> None:
        self._tasks = tasks
        self._serve = serve
        self._endpoint: Listen | None = None
        self._task: asyncio.Task[None] | None = None

    def move(self, endpoint: Listen | None) -> None:
        """Listen on `endpoint` from now on, or stop listening if it is None."""
        if endpoint == self._endpoint:
            return
        if self._task is not None:
            self._task.cancel()
        self._endpoint = endpoint
        self._task = None if endpoint is None else self._tasks.create_task(self._serve(endpoint))


async def run(plan: NodePlan, log: WebLog, feed: PlanFeed | None = None) -> None:
    """Serve HTTP until SIGTERM. Raise WebListenError or KeyFileError if start-up fails."""
    assert plan.http is not None, "started without [http]"
    task = asyncio.current_task()
    assert task is not None
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, _stop, task, log)
    try:
        key = read_key(plan.ipc.authkey_file)
        listener = await _open(Listen(plan.http.address, plan.http.port), log)
        await serve(listener, plan, key, log, feed)
    except asyncio.CancelledError:
        return  # SIGTERM


async def _open(endpoint: Listen, log: WebLog) -> socket.socket:
    listener = await listen(endpoint, "listen", log)
    log.info("listening", address=endpoint.address, port=endpoint.port)
    return listener


async def serve(
    listener: socket.socket,
    plan: NodePlan,
    key: str | None,
    log: WebLog,
    feed: PlanFeed | None = None,
) -> None:
    assert plan.http is not None, "started without [http]"
    limiter, logs = ConnectionLimiter(), LibraryLog(log)
    logs.install()
    try:
        async with asyncio.TaskGroup() as tasks:
            node = NodeClient(Path(plan.ipc.path), key, tasks)
            history = HistoryClient(Path(plan.ipc.path), key)
            others = OtherNodes(plan.http, plan.peers)
            names = tuple(member.name for member in plan.members)
            collector = PageCollector(names, plan.name, node, others, history)
            pages = HttpRoutes(
                node, history, collector, limiter, logs, has_postgresql=plan.postgresql is not None
            )
            tasks.create_task(sweep(limiter))
            server = HttpServer(pages, limiter)
            opened = [listener]

            async def serve_pages(endpoint: Listen) -> None:
                with opened.pop() if opened else await _open(endpoint, log) as at:
                    await accept(at, server, limiter, log)

            port = PortListener(tasks, serve_pages)
            agent = PortListener(tasks, lambda endpoint: serve_agent(endpoint, node, log))

            def use(http: HttpPlan | None) -> None:
                assert http is not None, "a plan without [http]"
                others.http = http
                port.move(Listen(http.address, http.port))
                agent.move(http.agent)

            def apply_plan(update: PlanUpdate) -> None:
                new = update.plan.node
                log.use_json(is_json=new.log_json)
                for client in (node, history):
                    client.use_key(update.ipc_key)
                use(new.http)

            use(plan.http)
            if feed is not None:
                feed.listen(asyncio.get_running_loop(), apply_plan)
    except* WebListenError as errors:
        raise errors.exceptions[0] from None
    finally:
        logs.remove()
        listener.close()


async def serve_agent(endpoint: Listen, node: NodeClient, log: WebLog) -> None:
    """Serve HAProxy's agent check. A failure to listen is logged, but is not fatal."""
    try:
        listener = await listen(endpoint, "agent_check", log)
    except WebListenError as error:
        log.warning("agent_check_failed", why=str(error))
        return
    log.info("listening", address=endpoint.address, port=endpoint.port, what="agent_check")
    limiter = ConnectionLimiter()
    with listener:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(sweep(limiter))
            await accept(listener, AgentServer(node, limiter), limiter, log)


def read_key(path: str | None) -> str | None:
    """Return the key for requests to the control socket. Raises KeyFileError."""
    try:
        return None if path is None else clean(Path(path).read_bytes()).decode()
    except (OSError, UnicodeDecodeError) as error:
        why = f"cannot read the key {path} ([ipc] authkey_file): {error}"
        raise KeyFileError(f"{why}; make it readable for the daemon's user") from error


def _stop(task: asyncio.Task[None], log: WebLog) -> None:
    log.info("web_stops")
    task.cancel()
