"""Creates the components of the node process and runs them; the core makes the decisions.

All tasks share one TaskGroup, so a crash in any component terminates the process, after which the
privileged (guardian) process removes the VIPs.
"""

import asyncio
import errno
import gc
import grp
import os
import secrets
import signal
import socket
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from ipc import binding
from ipc import server as ipc_server
from ipc.admission import Quota
from ipc.key import clean
from watchdog.child import packets
from watchdog.child.resource_api import KEEPER, RUNNER, ElectionView
from watchdog.conditions import daemon_warnings, host
from watchdog.conditions.model import Report
from watchdog.core.effects import Effect
from watchdog.core.events import (
    Command,
    CommandReceived,
    Event,
    MaintenanceLoaded,
    MessageReceived,
    UplinkChanged,
    VipLinksChanged,
)
from watchdog.core.members.membership import Membership
from watchdog.core.messages import INC_SIZE
from watchdog.core.status import CoreStatus, StatusSummary
from watchdog.history.recording import RecordedStart, Recorder
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import PlanFeed, PlanUpdate
from watchdog.plan.model import Plan
from watchdog.shell.connection_reset import ConnectionResetter
from watchdog.shell.containment import Containment
from watchdog.shell.election_loop import EffectExecutor, ElectionLoop, GuardianLink, LoopLagMonitor
from watchdog.shell.handlers import control as control_socket
from watchdog.shell.handlers.checks import CheckHandler
from watchdog.shell.handlers.control import STOP_RID, ControlHandler, Subscribers
from watchdog.shell.handlers.drill import ClusterAccess, DrillHandler
from watchdog.shell.handlers.health import HealthRegistry
from watchdog.shell.handlers.history import HistoryHandler, HistoryLink
from watchdog.shell.handlers.keys import KeyHandler, KeyStore
from watchdog.shell.handlers.reload import ReloadHandler, RestartFileMonitor
from watchdog.shell.handlers.restart import RestartRelay
from watchdog.shell.inbox import Inbox
from watchdog.shell.monitors.external import ExternalMonitor
from watchdog.shell.monitors.hook_digests import HookDigests, hooks_of
from watchdog.shell.monitors.host_network import HostNetworkMonitor
from watchdog.shell.monitors.inspection import InspectionMonitor
from watchdog.shell.monitors.moves import MoveTracker
from watchdog.shell.monitors.peer_links import CloneMonitor, RttMonitor, StrandedMonitor
from watchdog.shell.monitors.self_test import SelfTest
from watchdog.shell.monitors.service_cgroups import ServiceCgroups
from watchdog.shell.monitors.serving import ServingMonitor
from watchdog.shell.monitors.uplink import InterfaceWatch
from watchdog.shell.probes.observer import Observer, ResolverClient
from watchdog.shell.probes.prober import LocalWorkloads, OutageMeter, Prober
from watchdog.shell.settings import (
    MembershipError,
    is_outside,
    reconfigured,
    settings_for,
    startup_warnings,
    with_members,
)
from watchdog.shell.state_file import MaintenanceFile, StateFileError, Storage
from watchdog.shell.transport import identity
from watchdog.shell.transport.datagram_paths import DatagramPaths
from watchdog.shell.transport.datagrams import Datagrams
from watchdog.shell.transport.identity import Secret
from watchdog.shell.transport.peers import MessageRouter, Peers
from watchdog.shell.transport.redundancy import RedundantLinks
from watchdog.shell.transport.refusals import RefusalCounter, RefusalKind
from watchdog.shell.transport.sockets import ListenError
from watchdog.shell.views import status
from watchdog.shell.views.status import ProcessState, view, view_after_error
from watchdog.status.reply import StatusReply
from watchdog.system import bounded
from watchdog.system.procfs import StealMeter
from watchdog.timing import clock
from watchdog.timing.instant import SECOND
from watchdog.wire import seal

CLOSE_TIMEOUT_S: Final = 0.5
EXIT_RESTART: Final = 1
"""The exit code after which the guardian starts a new node process."""
NICEST: Final = -20
WRONG_PATH: Final = (errno.ENOENT, errno.ENOTDIR, errno.EISDIR, errno.EACCES, errno.ENAMETOOLONG)
"""The errno values that indicate a misconfigured path rather than a disk failure."""


class NodeStartError(Exception):
    """The node cannot start as configured. The message gives the cause and the remedy."""


@dataclass(frozen=True, slots=True)
class NodeInputs:
    plan: Plan
    authkey: Secret
    guard: socket.socket
    questions: socket.socket | None
    """The socket for queries to the history process."""
    feed: PlanFeed | None = None
    """The channel on which the new configuration arrives after a reload."""
    inotify: int | None = None
    """The descriptor that reports changes of PostgreSQL's configuration files."""


START_ERRORS: Final = (
    NodeStartError,
    MembershipError,
    StateFileError,
    identity.IdentityError,
    ListenError,
    binding.SocketPathError,
)


class NodeDaemon:
    """The node process, which takes part in elections and serves clients. Call `run` once."""

    def __init__(self, inputs: NodeInputs, log: LogWriter) -> None:
        plan = self._plan = inputs.plan
        self._log = log
        self._containment = Containment(log)
        self._inbox = Inbox()
        self._inc = secrets.token_bytes(INC_SIZE)
        self._refusals = RefusalCounter(clock.boot_ns, self._log_refusal)
        self._storage = Storage(
            Path(plan.node.data_dir), plan.node.cluster_id, plan.node.name, self._inbox
        )
        self._maintenance_file = MaintenanceFile(
            Path(plan.node.data_dir), plan.node.cluster_id, plan.node.name
        )
        self._paths = DatagramPaths(plan, inputs.authkey, self._inc, clock.boot_ns)
        self._peers = Peers(
            plan,
            identity.for_plan(plan, inputs.authkey),
            self._inbox,
            self._refusals,
            secrets.SystemRandom(),
            clock.boot_ns,
            self._paths,
        )
        self._datagrams = Datagrams(
            plan, inputs.authkey, self._inbox, self._refusals, self._paths, clock.boot_ns
        )
        vip_interfaces = {vip.name: vip.interface for vip in plan.vips}
        self._uplink = InterfaceWatch(
            plan.node.address, self._inbox, vip_interfaces, listen=plan.node.listen
        )
        self._peers.local_address = lambda: self._uplink.local_address
        self._links = RedundantLinks(
            plan, self._peers, self._datagrams, self._paths, self._inbox, clock.boot_ns
        )
        self._links.local_problem = self._uplink.problem_of
        self._uplink.on_link_restored = self._peers.wake
        self._stranded = StrandedMonitor(
            self._links,
            self._inbox,
            log,
            clock.boot_ns,
            plan=lambda: self._plan,
            core=self._core_status,
            is_handing_over=self._is_handing_over,
            links_changed=self._use_links,
        )
        self._rtt_monitor = RttMonitor(plan, self._peers.stats, log)
        self._hook_digests = HookDigests(hooks_of(plan), dict(plan.node.hook_marks), self._inbox)
        self._guard = GuardianLink(
            inputs.guard, self._inbox, probes_neighbours=plan.node.probes_neighbours
        )
        self._network = HostNetworkMonitor(
            self._inbox,
            plan=lambda: self._plan,
            interfaces=lambda: self._uplink.interfaces,
            summary=self._summary,
            to_guardian=self._guard.send,
        )
        self._guard.on_neighbour = self._containment.wrap(self._network.answered)
        self._lifecheck = HealthRegistry(plan, self._inbox, log)
        self._lifecheck.resources.watch_settings(inputs.inotify)
        self._self_test = SelfTest(
            Path(plan.node.data_dir),
            self._inbox,
            is_coordinator=lambda: self._summary().coordinator == plan.node.name,
            overdue_managers=self._lifecheck.overdue_managers,
            run_dir=plan.node.run_dir,
        )
        self._prober, self._outage_meter = self._create_probes()
        self._history = HistoryLink(inputs.questions)
        routes = MessageRouter(self._peers, self._datagrams, self._paths, clock.boot_ns)
        history = self._history_handler = HistoryHandler(
            plan.node.name,
            self._history,
            routes.send,
            self._peers.no_history_of,
            tuple(peer.name for peer in plan.node.peers),
            self._core_status,
        )
        self._peers.on_history = history.received
        self._key_store = KeyStore(plan, inputs.authkey)
        self._keys = KeyHandler(
            self._key_store, self._peers, routes.send, self._rekey, self._core_status, log
        )
        self._peers.on_keys = self._keys.received
        self._checks = CheckHandler(
            lambda: self._plan, self._lifecheck.change, routes.send, self._peers.for_checks, log
        )
        self._peers.on_checks = self._checks.received
        self._resetter = ConnectionResetter(
            plan=lambda: self._plan,
            is_holder=self._is_holder,
            peers=self._peers.for_tickles,
            send=routes.send,
            to_guardian=self._guard.send_if_idle,
            log=log,
        )
        self._peers.on_tickles = self._resetter.received
        self._subscribers = Subscribers(
            self._summary, self._nodes, self._election_view, self._lease_end_ns
        )
        self._feed = inputs.feed
        self._reloads = ReloadHandler(
            self._feed,
            lambda: self._plan,
            self._core_status,
            log,
            lambda: status.rows(self._lifecheck.details, "checks"),
        )
        self._inspection, self._serving = self._create_self_tests()
        self._drills = DrillHandler(
            ClusterAccess(self._inbox, self._core_status, self._reply, self._outage_meter.start),
            log,
        )
        self._restarts = RestartRelay(
            plan.node.name, self._inbox, self._core_status, self._lifecheck.ask_keeper
        )
        self._control = ControlHandler(
            plan=plan,
            inbox=self._inbox,
            log=log,
            status=self.status,
            core=self._core_status,
            lifecheck=self._lifecheck,
            subscribers=self._subscribers,
            checks=self._checks.ask,
            history=history.ask,
            keys=self._keys.command,
            reload=self._reloads.ask,
            answering=self._peers.answering,
            drill=self._drills.ask,
            restart=self._restarts.ask,
        )
        self._clones = CloneMonitor(
            plan.node.name, self._peers, self._inbox, clock.boot_ns, self._restart_superseded
        )
        self._datagrams.on_rolled_back = self._clones.rolled_back
        self._cgroups = ServiceCgroups(plan.node.data_dir)
        self._moves = MoveTracker()
        self._notify_state: packets.StateReported | None = None
        self._damage = ""
        self._unrecorded: Report | None = None
        self._start = self._load()
        # This must reach the core before any message from a peer.
        self._inbox.put_local(MaintenanceLoaded(self._maintenance_file.load()))
        self._inbox.put_local(status.role_fact(plan))
        self._externals = ExternalMonitor(plan, self._inbox.put_local, log)
        self._guard.on_external = self._containment.wrap(self._externals.received)
        self._lag_monitor = LoopLagMonitor(
            StealMeter(plan.timing.slack_ns // 2, clock.boot_ns()), log, clock.boot_ns
        )
        self._election = ElectionLoop(self._start, self._inbox, self._lag_monitor)
        self._recorder = None if plan.node.record is None else self._record(Path(plan.node.record))
        self._executor = EffectExecutor(
            peers=routes,
            storage=self._storage,
            work=self._maintenance_file,
            guard=self._guard,
            control=self._control,
            log=log,
            exit_release=self._exit_release(),
            epoch=self._epoch,
            use_members=self._use_members,
        )
        self._peers.own_hello = self._election.node.hello
        self._use_members(self._election.node.membership)
        self._use_links()
        self._keys.apply()
        self._election.begin(
            self._executor, self._recorder, self._after_step, self._subscribers.update_leases
        )

    def _create_self_tests(self) -> tuple[InspectionMonitor, ServingMonitor]:
        inspection = InspectionMonitor(self._inbox, self._reachable, self._peers.is_closed)
        if self._feed is not None and self._plan.node.watched_files:
            RestartFileMonitor(self._feed, self._key_store, self._keys, self._inbox).listen()
            self._feed.on_programs = self._containment.wrap(inspection.programs_inspected)
            self._feed.on_master_error = self._containment.wrap(inspection.master_scripts_ran)
        health = self._lifecheck
        retest = partial(inspection.retest, self._reloads.inspect_programs, health.retest_server)
        return inspection, ServingMonitor(
            lambda: self._plan, self._inbox, self._core_status, self._reply, health.refresh, retest
        )

    def _create_probes(self) -> tuple[Prober, OutageMeter]:
        resolver = ResolverClient(self._guard.send_if_idle)
        self._guard.on_resolved = self._containment.wrap(resolver.received)
        observer, resources = Observer(resolver), self._lifecheck.resources
        prober = Prober(
            observer,
            self._inbox,
            plan=lambda: self._plan,
            core=self._core_status,
            interfaces=lambda: self._uplink.interfaces,
            check_routers=self._network.wake,
            workloads=lambda: LocalWorkloads(
                resources.keeper_payload, resources.services, self._is_handing_over()
            ),
        )
        return prober, OutageMeter(observer, prober, self._core_status)

    async def run(self) -> int:
        """Run until the election logic requests an exit, and return the requested exit code."""
        try:
            code = await self._serve()
            # Skipped after a crash: the guardian reacts only once this process has exited.
            self._storage.stop(CLOSE_TIMEOUT_S)
            self._maintenance_file.stop(CLOSE_TIMEOUT_S)
            return code
        finally:
            self._guard.stop()
            if self._recorder is not None:
                self._recorder.close()

    async def _serve(self) -> int:
        ipc = self._plan.node.ipc
        path, gid = Path(ipc.path), group_id(ipc.group)
        with binding.bind(path, gid) as listener:
            control = ipc_server.Server(
                listener,
                self._control,
                read_ipc_key(ipc.authkey_file),
                ipc_server.Limits(Quota.for_open_files(os.sysconf("SC_OPEN_MAX"))),
                self._lifecheck.is_own_process,
            )
            self._open()
            self._lifecheck.start()
            self._lifecheck.pgpool.load(control.key)
            if self._feed is not None:
                self._feed.listen(asyncio.get_running_loop(), partial(self._apply_plan, control))
            contain, verify = self._containment.run, self._lifecheck.resources.request_verifications
            async with asyncio.TaskGroup() as tasks:
                last_workers = [
                    tasks.create_task(self._peers.run(), name="peers"),
                    tasks.create_task(self._resetter.run(), name="connection reset"),
                ]
                workers = [
                    tasks.create_task(self._datagrams.run(), name="datagrams"),
                    tasks.create_task(self._links.run(), name="second links"),
                    tasks.create_task(self._stranded.run(), name="stranded"),
                    tasks.create_task(self._keys.run(), name="keys"),
                    tasks.create_task(self._checks.run(), name="checks"),
                    tasks.create_task(self._uplink.run(), name="uplink"),
                    tasks.create_task(contain(self._network.run), name="host network"),
                    tasks.create_task(self._rtt_monitor.run(), name="rtt monitor"),
                    tasks.create_task(self._hook_digests.run(), name="hook digests"),
                    tasks.create_task(self._self_test.run(), name="self-test"),
                    tasks.create_task(contain(self._inspection.run), name="inspection"),
                    tasks.create_task(contain(self._prober.run), name="probes"),
                    tasks.create_task(contain(self._outage_meter.run), name="outage meter"),
                    tasks.create_task(self._reloads.run(), name="reloads"),
                    tasks.create_task(contain(self._serving.run), name="serving"),
                    tasks.create_task(contain(self._drills.run), name="drills"),
                    tasks.create_task(contain(self._restarts.run), name="restarts"),
                    tasks.create_task(self._clones.run(), name="clones"),
                    tasks.create_task(verify(self._lifecheck.ask_keeper), name="settings"),
                    tasks.create_task(control.run(), name="control"),
                    tasks.create_task(
                        # A new file gets the group of its directory, which a reload may change.
                        control_socket.keep_socket_file(path, None, control, self._log),
                        name="control file",
                    ),
                ]
                code = await self._election.run()
                for worker in workers:
                    worker.cancel()
                if code == 0:
                    await self._resetter.flush()
                for worker in last_workers:
                    worker.cancel()
        path.unlink(missing_ok=True)  # noqa: ASYNC240 - one quick call, after the last task
        return code

    def _open(self) -> None:
        asyncio.get_running_loop().set_exception_handler(self._callback_failed)
        self._peers.open()
        self._datagrams.open()
        self._handle_signals()
        self._history.open()
        # These objects live as long as the process, so the garbage collector can skip them.
        # Collecting first would delay the start, and free next to nothing.
        gc.freeze()
        self._guard.open()
        self._guard.send(packets.NodeUp(self._inc))

    def _apply_plan(self, control: ipc_server.Server, update: PlanUpdate) -> None:
        plan = self._plan = with_members(update.plan, self._election.node.membership)
        control.key = None if update.ipc_key is None else update.ipc_key.encode()
        self._lifecheck.pgpool.use_key(control.key)
        self._log.use_json(is_json=plan.node.log_json)
        self._control.apply_plan(plan)
        self._lifecheck.apply_plan(plan)
        self._inbox.put_local(reconfigured(plan))
        self._inbox.put_local(status.role_fact(plan))
        self._use_links()
        self._uplink.change({vip.name: vip.interface for vip in plan.vips})
        self._prober.has_news.set()
        self._externals.apply_plan(plan, is_serving=self._is_holder())
        self._hook_digests.change(hooks_of(plan), dict(plan.node.hook_marks))

    def status(self) -> dict[str, object]:
        return dict(self._reply())

    def _reply(self) -> StatusReply:
        self._detect_move()
        vips, uplink = self._plan.vips, self._uplink
        key = self._keys.status(self._plan.node.name)
        cluster = self._election_view(KEEPER)
        core, move = self._core_status(), self._moves.last
        payloads = {x.node: x.payload for x in cluster.others if x.node not in core["stale"]}
        runners = self._election_view(RUNNER) if self._plan.node.postgresql else cluster
        runner_payloads = {x.node: x.payload for x in runners.others if x.node not in core["stale"]}
        local, resources = self._plan.node.name, self._lifecheck.resources
        process = ProcessState(
            absent=frozenset(v.name for v in vips if uplink.lacks(v.interface, v.address)),
            links=self._peers.stats(),
            paths=self._paths.stats(),
            redundant_links=self._links.status(),
            datagrams=self._datagrams.stats(),
            refusals=self._refusals.snapshot(),
            scheduling=scheduling_class(),
            health=self._lifecheck.health(),
            server=self._lifecheck.resources.server(clock.boot_s()),
            problems=self._lifecheck.resources.problems,
            payloads=[*payloads.values()],
            runner_payloads=runner_payloads,
            keeper_payload=self._lifecheck.resources.keeper_payload,
            primary_payload=payloads.get(
                cluster.coordinator or "", self._lifecheck.resources.keeper_payload
            ),
            services=self._lifecheck.resources.services,
            stalls=self._lag_monitor.stats(),
            key=key,
            served_s=self._serving.times(),
            now_s=clock.boot_ns() / SECOND,
            wall_ms=clock.wall_ms(),
            warnings=[*self._warnings(), *self._lifecheck.warnings()],
            last_reload=self._reloads.last,
        )
        if self._containment.failed_tasks:
            return view_after_error(self._plan, core, process, move)
        try:
            of_keepers = payloads | {local: resources.keeper_payload}
            of_runners = runner_payloads | {local: resources.runner_payload}
            process = replace(
                process,
                preferences=status.node_preferences(self._plan, of_keepers, of_runners),
                recovered=status.recovered_nodes(of_runners),
                stopped_replicas=status.stopped_replicas(of_runners),
                unpromoted=status.unpromoted_services(
                    of_runners.get(cluster.coordinator or "", "")
                ),
            )
            return view(self._plan, core, process, move)
        except Exception as error:  # noqa: BLE001 a bug in a prediction must not move the VIPs
            self._containment.log_error(error)
            return view_after_error(self._plan, core, process, move)

    def _core_status(self) -> CoreStatus:
        status = self._election.node.status(clock.now())
        return status | {"gate": "nft"} if self._reloads.has_gate else status

    def _reachable(self) -> list[str]:
        return [row["name"] for row in self._core_status()["nodes"] if row["reachable"]]

    def _summary(self) -> StatusSummary:
        return self._election.summary()

    def _is_holder(self) -> bool:
        summary = self._summary()
        # Connections survive while a provider briefly routes an external address elsewhere.
        return summary.is_on and (
            summary.is_ready
            or self._externals.is_interrupted
            or (summary.armed_epoch != 0 and self._externals.is_probable_holder)
        )

    def _is_handing_over(self) -> bool:
        return any(self._election_view(manager).preparation for manager in (KEEPER, RUNNER))

    def _election_view(self, manager: str) -> ElectionView:
        return self._election.node.election_view(manager)

    def _lease_end_ns(self) -> int | None:
        return self._election.node.lease_end_ns()

    def _nodes(self) -> dict[str, object]:
        return self._control.nodes()

    def _callback_failed(self, _: asyncio.AbstractEventLoop, context: dict[str, object]) -> None:
        """Make an exception in an event loop callback fatal, except for socket errors."""
        error = context.get("exception")
        if isinstance(error, OSError):
            self._log.warning("socket_failed", why=str(error))
            return
        what = str(context.get("message"))
        self._election.stop(error if isinstance(error, Exception) else RuntimeError(what))

    def _after_step(self, event: Event, _outcome: tuple[Effect, ...]) -> None:
        self._subscribers.notify()
        self._report_notify_state()
        self._resetter.observe(event)
        self._serving.observe(event)
        self._restarts.observe(event)
        self._reloads.observe(event)
        summary = self._summary()
        self._prober.observe(event, summary)
        if self._moves.completes_takeover(summary):
            self._log.info("takeover_completed")
        if isinstance(event, MessageReceived):
            self._moves.observe(event.peer, event.message)
            self._network.observe(event.peer, event.message)
            self._externals.observe(event.message)
        self._detect_move()
        for finding in self._cgroups.poll(is_stop_awaited=self._election.node.awaits_service_stop):
            self._inbox.put_local(finding)
        if isinstance(event, UplinkChanged) and event.up:
            self._peers.wake()
        if isinstance(event, VipLinksChanged):
            self._log.info("vip_links_changed", down=event.down, why=event.why)

    def _report_notify_state(self) -> None:
        if not self._plan.notify:
            self._notify_state = None
            return
        state = self._election.node.notify_state(is_serving=self._is_holder())
        if state != self._notify_state:
            self._notify_state = state
            self._guard.send(state)

    def _detect_move(self) -> None:
        local = self._plan.node.name
        coordinator = self._moves.confirmed(self._election.node.coordinator(), local)
        if not self._moves.is_outdated(coordinator):
            return
        status = self._election.node.status()
        status["coordinator"] = coordinator
        end = self._moves.ended(status)
        if end is not None and end.coordinator != local:
            self._log.info(
                "coordinator_lost",
                was=end.coordinator,
                epoch=end.epoch,
                reason=end.reason.text,
                reason_code=end.reason.code.value,
                had_vips=end.had_vips,
                silent_ms=self._paths.leader_silent_ms(end.coordinator),
                reason_form=end.reason.form.value,
            )
        move = self._moves.update(status, clock.timestamp)
        if move is not None:
            self._log.info(
                "coordinator_changed",
                coordinator=move.winner,
                was=move.former,
                reason=move.reason.text,
                term=status["term"],
                silent_ms=self._paths.leader_silent_ms(move.former or ""),
                reason_code=move.reason.code.value,
                epoch=self._moves.epoch,
                reason_form=move.reason.form.value,
            )
        elif coordinator not in (None, local):
            self._log.info(
                "coordinator_returned",
                coordinator=coordinator,
                term=status["term"],
                epoch=self._moves.epoch,
            )

    def _load(self) -> RecordedStart:
        loaded = self._storage.load()
        record = loaded.record
        if loaded.is_damaged:
            self._damage = loaded.note
        log_event = self._log.warning if loaded.is_damaged else self._log.info
        log_event(
            "state_loaded",
            amnesiac=loaded.amnesiac,
            term=None if record is None else record.term,
            note=loaded.note,
        )
        return RecordedStart(
            settings=settings_for(self._plan, record),
            hard_state=record,
            amnesiac=loaded.amnesiac,
            seed=secrets.randbits(64),
            now=clock.now(),
            wall_ms=clock.wall_ms(),
            inc=self._inc,
        )

    def _record(self, wanted: Path) -> Recorder | None:
        """Start recording election events. Only a bad path is fatal; a full disk is a warning."""
        try:
            recorder = Recorder(wanted, self._start)
        except OSError as error:
            why = f"cannot record to {wanted}: {error.strerror}"
            if error.errno in WRONG_PATH:
                advice = "the daemon's user must be able to write there"
                raise NodeStartError(f"{why}; {advice}") from error
            self._unrecorded = daemon_warnings.NOT_RECORDING.report(
                path=str(wanted), detail=str(error.strerror)
            )
            self._log.warning("not_recording", why=self._unrecorded.text)
            return None
        self._log.info("recording", file=str(recorder.path))
        return recorder

    def _handle_signals(self) -> None:
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGTERM, self._stop)
        # Ctrl-C reaches the whole process group, and the guardian handles it. Other daemons reload
        # or report on the remaining signals, so users may send them out of habit.
        for number in (signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
            signal.signal(number, signal.SIG_IGN)

    def _stop(self) -> None:
        self._log.info("stop_requested")
        self._inbox.put_local(CommandReceived(STOP_RID, Command.STOP, None, "SIGTERM"))

    def _restart_superseded(self, why: str) -> None:
        """Exit so that the guardian starts a new node process, unless this node holds the VIPs.

        The peers have seen a clone or a later state of this process, and will only elect a new one.
        """
        if not self._summary().is_on:
            self._log.warning("superseded", why=why)
            self._election.stop(EXIT_RESTART)

    def _use_members(self, membership: Membership) -> None:
        if not membership.is_stored:
            return
        plan = self._plan = with_members(self._plan, membership)
        peers, hello = plan.node.peers, self._election.node.hello
        for name in self._peers.use_members(peers, hello, is_outside=is_outside(plan, membership)):
            self._inbox.forget(name)
        self._use_links()
        self._control.apply_plan(plan)
        self._lifecheck.apply_plan(plan)
        self._history_handler.peers = tuple(peer.name for peer in peers)
        self._subscribers.use_members(plan.node.members)

    def _use_links(self) -> None:
        self._links.apply_plan(self._plan)
        self._uplink.use_second_address(self._links.address)
        node = self._plan.node
        self._uplink.use_two_node_mode(is_pair=node.two_node != "off" and len(node.peers) == 1)
        self._executor.rearm(self._exit_release())

    def _rekey(self, authkeys: tuple[Secret, ...]) -> None:
        self._datagrams.rekey(authkeys)
        self._executor.rearm(self._exit_release())

    def _exit_release(self) -> packets.ArmExitRelease:
        node, key = self._plan.node, self._key_store.ring.used
        nonce = secrets.token_bytes(seal.NONCE_SIZE)
        sealed = seal.seal_exit_release(key.secret, node.cluster_id, node.name, self._inc, nonce)
        addresses = tuple((at, link.port) for link in self._peers.links() for at in link.addresses)
        return packets.ArmExitRelease(sealed, addresses[: packets.EXIT_RELEASE_ADDRESSES_MAX])

    def _epoch(self) -> int:
        return int(self._election.node.status()["epoch"] or 0)

    def _log_refusal(self, kind: RefusalKind, address: str, detail: str, count: int) -> None:
        self._log.warning(
            "peer_refused", kind=kind.value, address=address, count=count, detail=detail
        )

    def _warnings(self) -> Iterator[Report]:
        yield from startup_warnings(self._plan)
        if far := self._rtt_monitor.warning:
            yield host.WARNING.quoting(far.text, far.occurrence)
        if self._unrecorded:
            yield self._unrecorded
        yield from self._reloads.warnings()
        if self._damage:
            yield daemon_warnings.STATE_DAMAGED.report(detail=self._damage)
        if os.geteuid() == 0:
            yield daemon_warnings.RUNS_AS_ROOT.report()
        if self._recorder is not None and self._recorder.has_failed:
            yield daemon_warnings.RECORDING_INCOMPLETE.report(path=str(self._plan.node.record))
        if lost := self._log.dropped:
            yield daemon_warnings.LOG_LINES_LOST.report(count=lost)
        if self._history.state:
            yield daemon_warnings.HISTORY_FAILED.report(detail=self._history.state)
        if error := self._maintenance_file.error:
            yield daemon_warnings.MAINTENANCE_NOT_STORED.report(detail=error)
        if dropped := self._inbox.dropped:
            yield daemon_warnings.MESSAGES_DROPPED.report(
                detail=[f"{count} ({kind})" for kind, count in dropped.items()]
            )


def scheduling_class() -> str:
    policy = os.sched_getscheduler(0) & ~os.SCHED_RESET_ON_FORK
    if policy in (os.SCHED_RR, os.SCHED_FIFO):
        return "rt"
    return "nice" if os.getpriority(os.PRIO_PROCESS, 0) == NICEST else "normal"


def group_id(name: str | None) -> int | None:
    """Return the GID of the control socket's group. Raise NodeStartError if it does not exist."""
    try:
        return None if name is None else grp.getgrnam(name).gr_gid
    except KeyError:
        raise NodeStartError(f"no group is called {name} on this machine ([ipc] group)") from None


def read_ipc_key(path: str | None) -> bytes | None:
    """Read the key that control requests must carry. Raise NodeStartError if it is unreadable."""
    try:
        return None if path is None else clean(bounded.read_bytes(Path(path)))
    except OSError as error:
        why = f"cannot read the key {path} ([ipc] authkey_file): {error.strerror}"
        raise NodeStartError(f"{why}; the daemon's user must be able to read it") from error
