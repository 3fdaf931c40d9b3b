"""Handles control socket requests, answering queries and passing commands to the election core.

Any client that can open the socket may query. Users in `report_uids` may also report nodes as dead
or alive, and users in `admin_uids` may make changes. Root and the daemon's user may do everything.
The IPC server limits how long a command waits for the core's reply, so a disconnected client holds
no resources.

`Subscribers` pushes changes of the node list to registered clients. Nothing is compared while there
are no clients, and the node list is built only after a change. `push` never blocks; the IPC server
handles slow readers.

`keep_socket_file` recreates the control socket's file if another program deletes it. A clean-up of
/run can remove the file. Existing connections survive, but no new client can connect: `status`,
switchovers and a restarted health-check process would all fail.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Final, assert_never

from ipc import binding
from ipc.messages import (
    Answer,
    ChangeMembers,
    Channel,
    CheckEverywhere,
    CheckReset,
    CheckSet,
    Client,
    Drill,
    Form,
    History,
    Inform,
    KeyCommand,
    LeaveOut,
    Native,
    NodeList,
    Ping,
    PlanWork,
    Register,
    RejoinServer,
    Reload,
    Reply,
    Report,
    Request,
    RestartServers,
    ServiceOrder,
    Status,
    StatusChange,
    Switchover,
    TakeOver,
    Variable,
    Verb,
    bad,
    ok,
)
from ipc.requests import Access, required_access
from ipc.server import Server
from ipc.words import BAD, NATIVE_PUSH, NODES_PUSH, OK
from watchdog.child.resource_api import KEEPER, RUNNER, ElectionView
from watchdog.core.events import Command, CommandReceived
from watchdog.core.maintenance import FOREVER_MS
from watchdog.core.members.membership import MemberChange, unknown_node_error
from watchdog.core.messages import MaintenanceEntry
from watchdog.core.status import CoreStatus, StatusSummary
from watchdog.log.writer import LogWriter
from watchdog.plan.model import MemberPlan, Plan
from watchdog.shell.handlers.drill import HandOver
from watchdog.shell.handlers.health import HealthRegistry, may_report
from watchdog.shell.handlers.member_edit import EditError, prepare
from watchdog.shell.inbox import Inbox
from watchdog.shell.transport.link import SignOfLife
from watchdog.shell.views import pgpool
from watchdog.status import switchover
from watchdog.status.parse import normalize
from watchdog.timing import clock
from watchdog.timing.instant import MS
from watchdog.wire.fields import BY_SIZE_MAX

NO_EPOCH: Final = 0
EVICT_WAIT_S: Final = 1.0


class Subscribers:
    """The registered clients, and the state of the cluster that each was last sent."""

    def __init__(
        self,
        summary: Callable[[], StatusSummary],
        listing: Callable[[], dict[str, object]],
        election_view: Callable[[str], ElectionView],
        lease_end_ns: Callable[[], int | None],
    ) -> None:
        """Store the callbacks that supply the data for the clients.

        `listing` builds the full node list. `summary` is much cheaper, and is used to detect
        whether that list has changed.

        `election_view` returns the view for the resource manager with the given name.
        """
        self._summary = summary
        self._listing = listing
        self._election_view = election_view
        self._lease_end_ns = lease_end_ns
        self._leases: dict[int, dict[str, object]] = {}
        """Maps the channel ID of each client that follows the lease to its last push."""
        self._managers: dict[int, tuple[str, ElectionView | None]] = {}
        """Maps a channel ID to a resource manager's name and the cluster state last sent to it."""
        self._channels: dict[int, Channel] = {}
        self._natives: set[int] = set()
        self._node_readers: dict[int, Channel] = {}
        self._last: StatusSummary | None = None
        self._servers: tuple[tuple[str, str], ...] = ()
        self._has_new_members = False
        """A replaced machine may have the same state as before, so the summary can miss it."""

    def __len__(self) -> int:
        return len(self._channels)

    def add(
        self,
        channel: Channel,
        *,
        native: bool,
        lease: bool = False,
        nodes: bool = True,
        source: str = "",
    ) -> dict[str, object]:
        if not self._channels:
            self._last = self._summary()
        self._channels[channel.id] = channel
        if lease:
            self._leases[channel.id] = {}
            self.update_leases()
        elif native:
            self._natives.add(channel.id)
            channel.push(NATIVE_PUSH, _armed(self._summary().armed_epoch))
        if source in (KEEPER, RUNNER):
            self._managers[channel.id] = source, None
            self._update_managers()
        if not nodes:
            return {}
        self._node_readers[channel.id] = channel
        return self._listing()

    def remove(self, channel: Channel) -> None:
        self._channels.pop(channel.id, None)
        self._node_readers.pop(channel.id, None)
        self._natives.discard(channel.id)
        self._leases.pop(channel.id, None)
        self._managers.pop(channel.id, None)
        if not self._channels:
            self._last = None

    def use_members(self, members: Iterable[MemberPlan]) -> None:
        self._servers = tuple((m.name, m.address) for m in members if not m.is_witness)
        self._managers = {number: (name, None) for number, (name, _) in self._managers.items()}
        self._update_managers()
        self._has_new_members = bool(self._channels)

    def notify(self) -> None:
        """Push all changes since the last call to the clients. Call after each election step."""
        if not self._channels:
            return
        self._update_managers()
        self.update_leases()
        old, new = self._last, self._summary()
        if old is None or (old == new and not self._has_new_members):
            return
        self._last = new
        if old.armed_epoch != new.armed_epoch:
            for number in tuple(self._natives):
                self._channels[number].push(NATIVE_PUSH, _armed(new.armed_epoch))
        events = list(changes(old, new))
        if self._has_new_members and "membership" not in events:
            events.append("membership")
        self._has_new_members = False
        if events:
            nodes = self._listing()
            for event in events:
                for channel in tuple(self._node_readers.values()):
                    channel.push(NODES_PUSH, {**nodes, "Event": event})

    def update_leases(self) -> None:
        """Push a change of the lease. After an idle step, this is enough in place of `notify`."""
        if not self._leases:
            return
        epoch, end_ns = self._summary().armed_epoch, self._lease_end_ns()
        state, validity = _armed(NO_EPOCH), {}
        if epoch != NO_EPOCH and end_ns is not None:
            state = _armed(epoch) | {"until_boottime_ns": end_ns}
            validity = {"valid_ms": max(0, end_ns - clock.boot_ns()) // MS}
        for number, sent in tuple(self._leases.items()):
            if sent != state:
                self._leases[number] = state
                self._channels[number].push(NATIVE_PUSH, state | validity)

    def _update_managers(self) -> None:
        for number, (name, sent) in tuple(self._managers.items()):
            if (view := self._election_view(name)) != sent:
                self._managers[number] = name, view
                message = view._replace(servers=self._servers).to_message()
                self._channels[number].push(NATIVE_PUSH, message)


def changes(old: StatusSummary, new: StatusSummary) -> Iterator[str]:
    """Yield the name of each push event that the change from `old` to `new` causes."""
    if old.coordinator != new.coordinator:
        yield "coordinator"
    if old.is_on != new.is_on:
        yield "escalation"
    if old.is_ready != new.is_ready:
        yield "ready"
    if old.has_quorum != new.has_quorum:
        yield "quorum"
    if [state is None for state in old.states] != [state is None for state in new.states]:
        yield "membership"
    if (old.state, old.is_candidate, old.states) != (new.state, new.is_candidate, new.states):
        yield "state"


def _armed(epoch: int) -> dict[str, object]:
    if epoch == NO_EPOCH:
        return {"event": "disarmed"}
    return {"event": "armed", "epoch": epoch}


STOP_RID: Final = 0
"""The request ID of the stop command sent on SIGTERM. No client waits for its reply."""
ALL: Final = -1
"""The node ID with which a client requests the list of all nodes."""
REFUSAL_GAP_S: Final = 1.0
"""Minimum interval between log lines about refused commands."""

Readings = Callable[[], dict[str, object]]


class ControlHandler:
    """Checks the permission for each request, and passes it to the component that serves it."""

    def __init__(  # noqa: PLR0913, PLR0917 one argument for each handler
        self,
        plan: Plan,
        inbox: Inbox,
        log: LogWriter,
        status: Readings,
        core: Callable[[], CoreStatus],
        lifecheck: HealthRegistry,
        subscribers: Subscribers,
        checks: Callable[[CheckEverywhere, int], Awaitable[Reply]],
        history: Callable[[History], Awaitable[Reply]],
        keys: Callable[[KeyCommand, int], Awaitable[Reply]],
        reload: Callable[[Client, Reload], Awaitable[Reply]],
        answering: Callable[[Collection[str]], Awaitable[Mapping[str, SignOfLife]]],
        drill: Callable[[HandOver, Drill], Reply],
        restart: Callable[[RestartServers], Reply],
    ) -> None:
        """Store the callbacks that requests are delegated to.

        `status` returns the body of a `status` reply, and `core` the election state. `checks` and
        `keys` also receive the client's UID. `answering` returns those of the given peers that run
        but cannot be connected to.
        """
        self._plan = plan
        self._inbox = inbox
        self._log = log
        self._status = status
        self._core = core
        self._lifecheck = lifecheck
        self._subscribers = subscribers
        self._checks = checks
        self._history = history
        self._keys = keys
        self._reload = reload
        self._answering = answering
        self._drill = drill
        self._restart = restart
        self._rid = STOP_RID
        self._waiting: dict[int, asyncio.Future[Reply]] = {}
        self._refused_s = -REFUSAL_GAP_S

    def apply_plan(self, plan: Plan) -> None:
        self._plan = plan

    # --- called by the server

    async def handle(self, client: Client, request: Request) -> Reply:
        access = required_access(request)
        if access is Access.ADMIN and not self._may_administer(client):
            return self._refuse(client, request, "admin_uids")
        if access is Access.REPORT and not self._may_report(client):
            return self._refuse(client, request, "report_uids")
        match request:
            case Native(verb):
                return await self._verb(client, verb)
            case NodeList(node_id):
                if node_id < 0:
                    self._lifecheck.listed(client)
                return ok(self.nodes(node_id))
            case StatusChange():
                return self._lifecheck.status_change(client, request)
            case Variable(name):
                return self._variable(name)
            case Register():
                return bad("this connection is registered already")
            case _:
                assert_never(request)

    def registered(self, client: Client, request: Register, channel: Channel) -> Reply:
        name = ""
        if self._may_report(client) and not request.lease:  # it must not pass for a monitor
            name = self._lifecheck.register(client, request, channel)
        listing = self._subscribers.add(
            channel,
            native=request.native,
            lease=request.lease,
            nodes=not request.no_nodes,
            source=name,
        )
        return ok(listing)

    def gone(self, channel: Channel) -> None:
        self._subscribers.remove(channel)
        self._lifecheck.gone(channel)

    # --- called by the core and the subscribers

    def answer(self, rid: int, ok: bool, text: str) -> None:
        waiting = self._waiting.get(rid)
        if waiting is not None and not waiting.done():
            waiting.set_result(Reply(OK if ok else BAD, {"MESSAGE": text}))

    def nodes(self, node_id: int = ALL) -> dict[str, object]:
        is_checked, ids = self._lifecheck.was_started, self._lifecheck.pgpool.ids
        return pgpool.node_list(
            self._plan, self._core(), is_checked=is_checked, node_id=node_id, ids=ids
        )

    # --- requests

    async def _verb(self, client: Client, verb: Verb) -> Reply:
        match verb:
            case Report():
                return self._lifecheck.report(client, verb)
            case Ping():
                return ok({"node": self._plan.node.name, "pid": os.getpid()})
            case Status():
                await self._lifecheck.refresh()
                return ok(self._status())
            case KeyCommand():
                return await self._keys(verb, client.uid)
            case Reload():
                return await self._reload(client, verb)
            case History():
                return await self._history(verb)
            case ServiceOrder():
                return await self._lifecheck.order_service(client, verb)
            case ChangeMembers():
                return await self._change_members(client, verb)
            case Inform():
                return self._lifecheck.inform(client, verb)
            case Answer():
                return self._lifecheck.answer(client, verb)
            case Form():
                return await self._command_core(client, Command.FORM)
            case LeaveOut(nodes):
                return await self._leave_out(client, nodes)
            case Switchover():
                return await self._switchover(client, verb)
            case Drill(nodes):
                unknown = next(filter(None, map(self._unknown_node_error, nodes)), "")
                hand_over = partial(self._command_core, client, Command.SWITCHOVER)
                return bad(unknown) if unknown else self._drill(hand_over, verb)
            case RestartServers():
                return self._restart(verb)
            case PlanWork():
                return await self._maintenance(client, verb)
            case CheckSet(name, settings):
                return await self._change_check(client, "check_set", name, settings)
            case CheckReset(name):
                return await self._change_check(client, "check_reset", name, {})
            case CheckEverywhere():
                return await self._checks(verb, client.uid)
            case TakeOver(accept_loss):
                return await self._lifecheck.choose_data("takeover", accept_loss=accept_loss)
            case RejoinServer(accept_loss):
                return await self._lifecheck.choose_data("rejoin", accept_loss=accept_loss)
            case _:
                assert_never(verb)

    def _variable(self, name: str) -> Reply:
        found = pgpool.variable(self._plan, self._core(), name)
        if found is None:
            return bad("unknown variable requested")
        return ok({"ValueDataType": found.kind, "ValueData": found.value})

    async def _leave_out(self, client: Client, nodes: tuple[str, ...]) -> Reply:
        # The core refuses for connected nodes, but knows nothing of failed handshakes.
        running = await self._answering(nodes)
        if (pair := self._core()["two_node"]) and pair["mode"] != "off":
            # The takeover outlasts the deciding vote of a frozen peer, whose kernel still connects.
            running = {name: sign for name, sign in running.items() if not sign.is_frozen}
        if running:
            listed = "; ".join(f"{name} ({sign.error})" for name, sign in sorted(running.items()))
            return bad(
                f"these nodes answer, and so are not down: {listed}. Correct that cause so that "
                'this node can rejoin (docs/runbook.md, "A node does not join"), or shut them '
                "down and try again"
            )
        return await self._command_core(client, Command.LEAVE_OUT, nodes=nodes)

    def _unknown_node_error(self, node: str | None) -> str:
        return unknown_node_error(node, [member.name for member in self._plan.node.members])

    async def _maintenance(self, client: Client, verb: PlanWork) -> Reply:
        if problem := self._unknown_node_error(verb.node):
            return bad(problem)
        work = MaintenanceEntry(
            kind=verb.kind,
            node=verb.node,
            stamp=clock.wall_ms(),
            author=self._plan.node.name,
            for_ms=FOREVER_MS if verb.for_ms is None else verb.for_ms,
            age_ms=0,
            # Do not resolve the UID to a name: the lookup could block this process.
            by=verb.by[:BY_SIZE_MAX] or ("root" if client.uid == 0 else f"uid {client.uid}"),
            reason=verb.reason,
        )
        return await self._command_core(client, Command.PLAN, verb.node, verb.reason, work=work)

    async def _change_members(self, client: Client, verb: ChangeMembers) -> Reply:
        try:
            change, body = prepare(verb, self._plan, self._core())
        except EditError as error:
            return bad(str(error))
        if verb.dry_run or body["unchanged"]:
            return ok(body)
        by = verb.by or f"uid {client.uid}"
        reply = await self._command_core(client, Command.CHANGE_MEMBERS, reason=by, change=change)
        return ok(body) if reply.kind == OK else reply

    async def _switchover(self, client: Client, verb: Switchover) -> Reply:
        if problem := self._unknown_node_error(verb.to):
            return bad(problem)
        body = normalize(self._status())
        able = [
            row["name"] for row in self._core()["nodes"] if row["eligible"] or row["can_succeed"]
        ]
        try:
            target = switchover.choose(body, verb.to, able, force=verb.force)
        except switchover.SwitchoverError as error:
            return bad("; ".join(filter(None, error.args)))
        if verb.dry_run:
            return ok({"MESSAGE": f"{target} would take over from {body['coordinator']}"})
        reply = await self._command_core(
            client, Command.SWITCHOVER, target, verb.reason, is_for_removal=verb.for_removal
        )
        if verb.force and reply.kind == OK and self._plan.node.postgresql is not None:
            with contextlib.suppress(TimeoutError):  # a keeper of 0.5.0 or older does not answer
                async with asyncio.timeout(EVICT_WAIT_S):
                    await self._lifecheck.ask_keeper("evict", {"node": body["coordinator"]})
        return reply

    async def _change_check(
        self, client: Client, verb: str, name: str, settings: Mapping[str, str]
    ) -> Reply:
        changes = ", ".join(f"{key}={value}" for key, value in settings.items())
        fields: dict[str, object] = {"name": name}
        if settings:
            fields["settings"] = dict(settings)
        reply = await self._lifecheck.change(verb, fields)
        if reply.kind == OK:
            self._log.info(
                "check_changed", change=verb, check=name, settings=changes, uid=client.uid
            )
        return reply

    async def _command_core(
        self,
        client: Client,
        command: Command,
        target: str | None = None,
        reason: str = "",
        nodes: tuple[str, ...] = (),
        work: MaintenanceEntry | None = None,
        change: MemberChange | None = None,
        *,
        is_for_removal: bool = False,
    ) -> Reply:
        self._rid += 1
        rid = self._rid
        self._log.info(
            "command_received",
            command=command.value if work is None else _log_name(work),
            to=target or ", ".join(nodes) or None,
            reason=reason,
            uid=client.uid,
        )
        self._waiting[rid] = asyncio.get_running_loop().create_future()
        self._inbox.put_local(
            CommandReceived(rid, command, target, reason, nodes, work, change, is_for_removal)
        )
        try:
            return await self._waiting[rid]
        finally:
            del self._waiting[rid]

    # --- permissions

    def _may_administer(self, client: Client) -> bool:
        return client.uid in (0, os.geteuid(), *self._plan.node.ipc.admin_uids)

    def _may_report(self, client: Client) -> bool:
        return may_report(self._plan.node, client.uid)

    def _refuse(self, client: Client, request: Request, option: str) -> Reply:
        now_s = asyncio.get_running_loop().time()
        if now_s - self._refused_s >= REFUSAL_GAP_S:
            self._refused_s = now_s
            self._log.warning("command_refused", verb=_request_name(request), uid=client.uid)
        may = "only read and report" if self._may_report(client) else "only read"
        return bad(f"uid {client.uid} may {may} here: use root, or add it to [ipc] {option}")


def _request_name(request: Request) -> str:
    match request.verb if isinstance(request, Native) else request:
        case KeyCommand(action):
            return f"key_{action}"
        case ServiceOrder():
            return "service"
        case ChangeMembers():
            return "change_members"
        case StatusChange():
            return "status_change"
        case other:
            return type(other).__name__.lower()


def _log_name(work: MaintenanceEntry) -> str:
    name = f"planned {work.kind}" if work.kind == "switchover" else work.kind
    return name if work.for_ms else f"end of {name}"


SOCKET_POLL_S: Final = 2.0


async def keep_socket_file(
    path: Path, gid: int | None, server: Server, log: LogWriter, poll_s: float = SOCKET_POLL_S
) -> None:
    """Rebind the socket whenever `path` is missing. Another program's file there is left alone."""
    last_error, listener = "", None
    try:
        while True:
            await asyncio.sleep(poll_s)
            if _exists(path):
                continue
            try:
                newer = binding.bind(path, gid)
            except binding.SocketPathError as error:
                if str(error) != last_error:
                    last_error = str(error)
                    log.warning("control_socket_gone", why=last_error)
                continue
            last_error = ""
            await server.move(newer)
            _close(listener)
            listener = newer
            log.warning("control_socket_was_gone", path=str(path))
    finally:
        _close(listener)


def _exists(path: Path) -> bool:
    try:
        path.lstat()  # served from the kernel's cache
    except OSError:  # includes EACCES, which would block the clients too
        return False
    return True


def _close(listener: socket.socket | None) -> None:
    if listener is not None:
        listener.close()
