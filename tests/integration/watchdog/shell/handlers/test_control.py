"""The control socket: permissions, and how the core's answers reach the right client.

The file of the control socket is deleted while the daemon runs.
"""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ipc.client import UnreachableError, call
from ipc.messages import (
    Answer,
    ChangeMembers,
    CheckEverywhere,
    CheckReset,
    CheckSet,
    Client,
    Form,
    History,
    Inform,
    KeyCommand,
    LeaveOut,
    Native,
    NodeHealth,
    NodeList,
    Ping,
    Register,
    Reload,
    Reply,
    Report,
    Request,
    Status,
    StatusChange,
    Switchover,
    Variable,
    ok,
)
from ipc.requests import parse_request
from ipc.server import Server
from tests.integration.ipc_serving import RawClient, serving
from tests.integration.lifecheck_node import FakeLog, eventually
from tests.integration.watchdog.shell.support import wait_for_event
from tests.unit.ipc.test_spelling import WHOLE
from tests.unit.watchdog.shell import samples
from tests.unit.watchdog.shell.channels import FakeChannel
from watchdog.child.resource_api import ElectionView
from watchdog.core import events as ev
from watchdog.core.events import Command, CommandReceived, LifecheckReported
from watchdog.core.status import StatusSummary
from watchdog.log.writer import LogWriter
from watchdog.shell.handlers import control
from watchdog.shell.handlers.control import ControlHandler, Subscribers
from watchdog.shell.handlers.health import HealthRegistry
from watchdog.shell.handlers.reload import ReloadHandler
from watchdog.shell.inbox import Inbox
from watchdog.shell.transport.link import SignOfLife

ROOT = Client(1, 0, 0)
US = Client(1, os.geteuid(), 0)
STRANGER = Client(1, 4242, 4242)
OPERATOR = Client(1, 1234, 1234)
REPORTER = Client(1, 5678, 5678)
SWITCHOVER = Native(Switchover(None, "operator", dry_run=False))
REPORT = Native(Report(NodeHealth("alive", "", 0, "", 0), {}, 15_000))
CALM = StatusSummary("COORDINATOR", False, "alpha", True, True, 7, ("STANDBY", "STANDBY"))
VIEW = ElectionView(7, "alpha", 2, (), 1)


class ControlRig:
    """A ControlHandler with its inbox and a status."""

    def __init__(self) -> None:
        ipc = replace(samples.plan().node.ipc, admin_uids=(1234,), report_uids=(5678,))
        plan = samples.plan(ipc=ipc)
        reader, writer = os.pipe()
        self._descriptors = (reader, writer)
        self.log = LogWriter("alpha", "node", fd=writer)
        self.inbox = Inbox()
        self.status: dict[str, Any] = samples.core_status()
        self.lifecheck = HealthRegistry(plan, self.inbox, self.log)
        self.subscribers = Subscribers(lambda: CALM, self._nodes, lambda: VIEW, lambda: None)
        self.control = ControlHandler(
            plan=plan,
            inbox=self.inbox,
            log=self.log,
            status=lambda: self.status,
            core=lambda: samples.core_status() | self.core,
            lifecheck=self.lifecheck,
            subscribers=self.subscribers,
            checks=_checks,
            history=_history,
            keys=_keys,
            reload=ReloadHandler(None, lambda: plan, samples.core_status, self.log).ask,
            answering=self._answering,
            drill=lambda *_: ok(),
            restart=lambda _: ok(),
        )
        self.core: dict[str, Any] = {}
        self.running: dict[str, SignOfLife] = {}

    async def _answering(self, names):
        return {name: why for name, why in self.running.items() if name in names}

    def _nodes(self) -> dict[str, object]:
        return self.control.nodes()

    def join(self, client: Client, name: str, *, native: bool = True) -> Client:
        """Register `client`, and return it as it is afterwards."""
        channel = FakeChannel(3)
        assert self.control.registered(client, Register(name, native), channel).kind == "7"
        return replace(client, channel=channel)

    async def command(self) -> CommandReceived:
        """The command that the core got."""
        await wait_for_event(self.inbox, 5)
        event = self.inbox.take()
        assert isinstance(event, CommandReceived)
        return event

    def close(self) -> None:
        """Close the log."""
        self.log.close()
        for descriptor in self._descriptors:
            os.close(descriptor)


async def _checks(wanted: CheckEverywhere, _: int) -> Reply:
    return Reply("7", {"MESSAGE": wanted.name})


async def _history(wanted: History) -> Reply:
    """Echo the history request."""
    return ok({"node": wanted.node, "before": wanted.before})


async def _keys(verb: KeyCommand, uid: int) -> Reply:
    """Answer with the command."""
    return ok({"action": verb.action, "uid": uid})


def play(story: Callable[[ControlRig], Awaitable[None]]) -> None:
    """Run `story` on an event loop."""

    async def run() -> None:
        rig = ControlRig()
        try:
            async with asyncio.timeout(10):
                await story(rig)
        finally:
            rig.close()

    asyncio.run(run())


def message(reply: Reply) -> tuple[str, object]:
    """Type and MESSAGE of a reply."""
    assert reply.body is not None
    return reply.kind, reply.body["MESSAGE"]


def test_every_client_that_can_connect_may_read() -> None:
    """The permissions of the socket file decide who can connect."""

    async def story(rig: ControlRig) -> None:
        assert (await rig.control.handle(STRANGER, Native(Status()))).body == rig.status
        ping = await rig.control.handle(STRANGER, Native(Ping()))
        assert ping.body == {"node": "alpha", "pid": os.getpid()}
        history = await rig.control.handle(STRANGER, Native(History("beta", 7, 0)))
        assert history.body == {"node": "beta", "before": 7}
        nodes = await rig.control.handle(STRANGER, NodeList(-1))
        assert nodes.body is not None
        assert nodes.body["NodeCount"] == 3
        one = await rig.control.handle(STRANGER, NodeList(1))
        assert one.body is not None
        assert one.body["NodeCount"] == 1
        state = await rig.control.handle(STRANGER, Variable("wdstate"))
        assert state.body == {"ValueDataType": 1, "ValueData": 4}
        assert message(await rig.control.handle(STRANGER, Variable("x"))) == (
            "6",
            "unknown variable requested",
        )

    play(story)


@pytest.mark.parametrize(
    "verb", [SWITCHOVER, Native(Form()), Native(CheckSet("x", {})), Native(CheckReset("x"))]
)
@pytest.mark.parametrize(
    ("client", "may"), [(STRANGER, "only read"), (REPORTER, "only read and report")]
)
def test_reader_may_not_change_anything(verb: Request, client: Client, may: str) -> None:
    """The core gets no event."""

    async def story(rig: ControlRig) -> None:
        kind, text = message(await rig.control.handle(client, verb))
        assert kind == "6"
        assert text == (f"uid {client.uid} may {may} here: use root, or add it to [ipc] admin_uids")
        assert rig.inbox.take() is None

    play(story)


@pytest.mark.parametrize(
    "word",
    [
        Native(Inform("beta", "dead", "")),
        REPORT,
        Native(Answer(1, True, {})),
        StatusChange(1, 1, ""),
    ],
)
def test_a_reader_may_not_report_health(word: Request) -> None:
    """Not even if it has registered with the name of the built-in lifecheck."""

    async def story(rig: ControlRig) -> None:
        for client in (STRANGER, rig.join(STRANGER, "lifecheck")):
            kind, text = message(await rig.control.handle(client, word))
            assert kind == "6"
            assert "uid 4242 may only read here: use root, or add it to [ipc] rep" in str(text)
        assert rig.inbox.take() is None
        assert not rig.lifecheck.health().is_running

    play(story)


@pytest.mark.parametrize("client", [ROOT, US, OPERATOR, REPORTER])
def test_reporters_and_administrators_may_report_health(client: Client) -> None:
    """With pgpool's requests and with ours. pgpool's clients use the ids of the nodes."""

    async def story(rig: ControlRig) -> None:
        done = await rig.control.handle(client, StatusChange(1, 1, "no answer"))
        assert done == Reply("7", None)
        assert rig.inbox.take() == LifecheckReported("beta", ev.Verdict.DEAD, "no answer", "inform")
        await rig.control.handle(client, StatusChange(1, 2, ""))
        await rig.control.handle(client, Native(Inform("gamma", "dead", "smoke")))
        found = [rig.inbox.take(), rig.inbox.take()]
        assert [
            (e.subject, e.verdict.value) for e in found if isinstance(e, LifecheckReported)
        ] == [
            ("beta", "alive"),
            ("gamma", "dead"),
        ]

    play(story)


def test_an_unknown_node_id_is_refused_with_the_valid_ids() -> None:
    """`wd_cli` checks the id itself, but other clients may not."""

    async def story(rig: ControlRig) -> None:
        for number in (3, -1):
            reply = await rig.control.handle(ROOT, StatusChange(number, 1, ""))
            assert message(reply) == (
                "6",
                f"no node has the id {number}; the nodes are: 0 alpha, 1 beta, 2 gamma",
            )
        assert rig.inbox.take() is None

    play(story)


def test_a_started_lifecheck_is_shown_in_the_list() -> None:
    """pgpool 4.8 reads this field in every list."""

    async def story(rig: ControlRig) -> None:
        def started() -> object:
            rows = rig.control.nodes()["WatchdogNodes"]
            assert isinstance(rows, list)
            return rows[0]["LifecheckStarted"]

        assert started() == 0
        assert (await rig.control.handle(ROOT, StatusChange(0, 3, ""))).kind == "7"
        assert started() == 1
        assert rig.inbox.take() is None

    play(story)


def test_a_registered_lifecheck_reports_and_its_disconnect_is_noticed() -> None:
    """List, pushes, reports and the disconnect all use one connection."""

    async def story(rig: ControlRig) -> None:
        client = rig.join(US, "lifecheck")
        assert isinstance(client.channel, FakeChannel)
        assert client.channel.bodies("q") == [{"event": "armed", "epoch": 7}]
        assert (await rig.control.handle(client, REPORT)).kind == "7"
        assert rig.lifecheck.health().is_running
        again = await rig.control.handle(client, Register("lifecheck", native=True))
        assert again.kind == "6"
        rig.control.gone(client.channel)
        assert not rig.lifecheck.health().is_running
        assert len(rig.subscribers) == 0

    play(story)


def test_another_user_cannot_replace_the_built_in_lifecheck() -> None:
    """Otherwise it would get the operators' requests, and replace the verdicts of the real one."""

    async def story(rig: ControlRig) -> None:
        await rig.control.handle(rig.join(US, "lifecheck"), REPORT)
        for client in (REPORTER, OPERATOR):
            liar = replace(client, channel=FakeChannel(9))
            assert liar.channel is not None
            rig.control.registered(liar, Register("lifecheck", native=True), liar.channel)
            assert (await rig.control.handle(liar, REPORT)).kind == "7"
            kind, text = message(await rig.control.handle(liar, Native(Answer(1, True, {}))))
            assert (kind, text) == ("6", "only the built-in lifecheck of this node is asked")
            rig.control.gone(liar.channel)
        ours = rig.lifecheck.health().clients
        assert [(row["builtin"], row["uid"]) for row in ours] == [(True, os.geteuid())]

    play(story)


def test_status_asks_the_lifecheck_first_and_changes_of_checks_reach_it() -> None:
    """Its answers come as requests on its own connection."""

    async def story(rig: ControlRig) -> None:
        client = rig.join(ROOT, "lifecheck")
        assert isinstance(client.channel, FakeChannel)
        for verb in (Status(), CheckSet("db", {"every": "1s"}), CheckReset("db")):
            async with asyncio.TaskGroup() as tasks:
                asked = tasks.create_task(rig.control.handle(OPERATOR, Native(verb)))
                await asyncio.sleep(0)
                request = client.channel.bodies("q")[-1]
                answer = Answer(request["rid"], True, {"done": request["verb"]})
                await rig.control.handle(client, Native(answer))
            assert asked.result().kind == "7"
        requests = [body for body in client.channel.bodies("q") if body["event"] == "request"]
        assert [body["verb"] for body in requests] == ["details", "check_set", "check_reset"]
        assert requests[1]["settings"] == {"every": "1s"}
        assert requests[2]["name"] == "db"

    play(story)


def test_only_an_administrator_changes_a_check_on_all_nodes() -> None:
    """The peers trust this node to have checked that."""

    async def story(rig: ControlRig) -> None:
        request = Native(CheckEverywhere("db", {}))
        assert (await rig.control.handle(REPORTER, request)).kind == "6"
        assert message(await rig.control.handle(OPERATOR, request)) == ("7", "db")

    play(story)


def test_only_an_administrator_rotates_the_key() -> None:
    """A client that may report must not be able to lock out a member."""

    async def story(rig: ControlRig) -> None:
        request = Native(KeyCommand("retire", force=True))
        assert await rig.control.handle(OPERATOR, request) == ok({"action": "retire", "uid": 1234})
        refused = await rig.control.handle(replace(OPERATOR, uid=5678), request)
        assert "admin_uids" in str(refused.body)

    play(story)


@pytest.mark.parametrize("client", [ROOT, US, OPERATOR], ids=["root", "own user", "admin_uids"])
@pytest.mark.parametrize("for_removal", [False, True])
def test_administrator_commands_the_core_and_gets_its_answer(
    client: Client, *, for_removal: bool
) -> None:
    """The reply waits for the core's Reply with the same number."""

    async def story(rig: ControlRig) -> None:
        body = Native(Switchover("beta", "update", dry_run=False, for_removal=for_removal))
        async with asyncio.TaskGroup() as tasks:
            answer = tasks.create_task(rig.control.handle(client, body))
            command = await rig.command()
            assert command == CommandReceived(
                command.rid, Command.SWITCHOVER, "beta", "update", is_for_removal=for_removal
            )
            assert not answer.done()
            rig.control.answer(command.rid, ok=True, text="handing over to beta")
            assert message(await answer) == ("7", "handing over to beta")

    play(story)


def test_answers_of_two_commands_do_not_cross() -> None:
    """Each command has a number. An answer with an unknown number is ignored."""

    async def story(rig: ControlRig) -> None:
        async with asyncio.TaskGroup() as tasks:
            one = tasks.create_task(rig.control.handle(ROOT, Native(Form())))
            first = await rig.command()
            two = tasks.create_task(rig.control.handle(ROOT, SWITCHOVER))
            second = await rig.command()
            rig.control.answer(999, ok=True, text="for nobody")
            rig.control.answer(second.rid, ok=False, text="no")
            rig.control.answer(first.rid, ok=True, text="yes")
            assert message(await one) == ("7", "yes")
            assert message(await two) == ("6", "no")

    play(story)


def test_a_disconnected_client_leaves_no_pending_request() -> None:
    """A late answer of the core is dropped."""

    async def story(rig: ControlRig) -> None:
        async with asyncio.TaskGroup() as tasks:
            gone = tasks.create_task(rig.control.handle(ROOT, Native(Form())))
            command = await rig.command()
            gone.cancel()
        rig.control.answer(command.rid, ok=True, text="late")
        assert not rig.control._waiting

    play(story)


def test_unknown_node_is_refused_with_the_names() -> None:
    """Before the core is asked."""

    async def story(rig: ControlRig) -> None:
        body = Native(Switchover("betta", "operator", dry_run=False))
        kind, text = message(await rig.control.handle(ROOT, body))
        assert kind == "6"
        assert text == "no node is called betta; the nodes are: alpha, beta, gamma"
        assert rig.inbox.take() is None

    play(story)


def test_dry_run_sends_no_command() -> None:
    """The answer is computed from the status."""

    async def story(rig: ControlRig) -> None:
        reply = await rig.control.handle(ROOT, Native(Switchover(None, "", dry_run=True)))
        assert message(reply) == ("7", "beta would take over from alpha")
        assert rig.inbox.take() is None

    play(story)


@pytest.mark.parametrize(
    ("change", "target", "text"),
    [
        ({"coordinator": None}, None, "there is no coordinator now"),
        ({}, "alpha", "alpha is the coordinator already"),
        ({}, "gamma", "gamma is"),
    ],
)
def test_dry_run_has_the_reason_of_a_refusal(
    change: dict[str, object], target: str | None, text: str
) -> None:
    """An operator can act on the reason."""

    async def story(rig: ControlRig) -> None:
        rig.status |= change
        request = Native(Switchover(target, "", dry_run=True))
        kind, found = message(await rig.control.handle(ROOT, request))
        assert kind == "6"
        assert str(found).startswith(text)

    play(story)


def test_only_an_administrator_may_reload() -> None:
    """Also as a dry run: its answer quotes the file, which belongs to root."""

    async def story(rig: ControlRig) -> None:
        reply = await rig.control.handle(REPORTER, Native(Reload(dry_run=True)))
        assert "admin_uids" in str(reply.body)

    play(story)


def test_only_a_real_change_of_an_administrator_reaches_the_core() -> None:
    """The refusal of the coordinator goes back to the client."""

    async def story(rig: ControlRig) -> None:
        verb, handle = ChangeMembers({}, ("beta",), {}), rig.control.handle
        assert "admin_uids" in (await handle(REPORTER, Native(verb))).body["MESSAGE"]
        assert (await handle(OPERATOR, Native(replace(verb, remove=("x",))))).kind == "6"
        assert (await handle(OPERATOR, Native(replace(verb, dry_run=True)))).body["lines"]
        assert rig.inbox.take() is None
        async with asyncio.TaskGroup() as tasks:
            asked = tasks.create_task(handle(OPERATOR, Native(verb)))
            command = await rig.command()
            assert [entry.name for entry in command.change.entries] == ["alpha", "gamma"]
            rig.control.answer(command.rid, False, "busy")
        assert await asked == Reply("6", {"MESSAGE": "busy"})

    play(story)


def test_the_votes_of_nodes_that_answer_are_not_removed() -> None:
    async def story() -> None:
        rig = ControlRig()
        rig.running = {"beta": SignOfLife("another key", is_frozen=False)}
        reply = await rig.control.handle(ROOT, Native(LeaveOut(("beta", "gamma"))))
        assert "are not down: beta (another key)" in reply.body["MESSAGE"]
        assert rig.inbox.take() is None

    asyncio.run(story())


def test_a_pair_takes_over_only_from_a_frozen_peer_whatever_the_error_says() -> None:
    async def story(rig: ControlRig) -> None:
        request = Native(LeaveOut(("beta",)))
        rig.core = {"two_node": {"mode": "manual"}}
        rig.running = {"beta": SignOfLife("the TLS handshake timed out", is_frozen=False)}
        assert "are not down" in (await rig.control.handle(ROOT, request)).body["MESSAGE"]
        rig.running = {"beta": SignOfLife("no reply", is_frozen=True)}
        async with asyncio.TaskGroup() as tasks:
            asked = tasks.create_task(rig.control.handle(ROOT, request))
            assert (await rig.command()).nodes == ("beta",)
            asked.cancel()

    play(story)


@pytest.mark.parametrize("verb", WHOLE)
def test_every_command_that_changes_state_needs_a_permission(verb: str) -> None:
    async def story(rig: ControlRig) -> None:
        is_report = verb in {"inform", "report", "answer"}
        request = parse_request("q", {"verb": verb, **WHOLE[verb]})
        reply = await rig.control.handle(STRANGER if is_report else REPORTER, request)
        assert reply.body["MESSAGE"].endswith("report_uids" if is_report else "admin_uids")
        assert rig.inbox.take() is None

    play(story)


POLL_S = 0.01


async def until_served(path: Path) -> None:
    """Ask until there is an answer. The story has a timeout."""
    while True:
        with suppress(UnreachableError):
            await asyncio.to_thread(call, path, "ping")
            return
        await asyncio.sleep(POLL_S)


@asynccontextmanager
async def keeping(path: Path, server: Server, log: FakeLog) -> AsyncIterator[None]:
    """Run `keep` as the daemon does, but with shorter pauses."""
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(control.keep_socket_file(path, None, server, log, POLL_S))
        yield
        task.cancel()


def test_a_deleted_control_socket_is_recreated(tmp_path: Path) -> None:
    """The file is deleted twice. Registered clients stay connected."""
    path, log = tmp_path / "s", FakeLog()

    async def story(server: Server) -> None:
        async with keeping(path, server, log):
            with RawClient(path) as registered:
                registered.send("0", b"{}")
                assert await asyncio.to_thread(registered.read)
                for _ in range(2):
                    path.unlink()
                    await until_served(path)
                registered.send("3", b'{"NodeID":-1}')
                assert await asyncio.to_thread(registered.read)

    serving(path, story)
    assert log.events == ["control_socket_was_gone"] * 2


def test_a_control_socket_that_cannot_be_created_again_is_logged_once(tmp_path: Path) -> None:
    """The directory was deleted too. It is tried until the directory is back."""
    folder, log = tmp_path / "run", FakeLog()
    folder.mkdir()
    path = folder / "s"

    async def story(server: Server) -> None:
        async with keeping(path, server, log):
            shutil.rmtree(folder)
            await eventually(lambda: bool(log.lines))
            await asyncio.sleep(5 * POLL_S)
            folder.mkdir()
            await until_served(path)

    serving(path, story)
    assert log.events == ["control_socket_gone", "control_socket_was_gone"]
