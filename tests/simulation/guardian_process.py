"""A simulated guardian: the production `Deadline` with a simulated kernel, hooks and disk.

It decides nothing. Actions are performed in order. Each answer is a step of its own, and reads the
clock after the action. A process may be frozen (inputs wait; this may happen exactly between a
decision and its action), late (its timer, by up to `slack`), or dead. Its gate is in `gate_thread`.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Protocol, assert_never

from tests.simulation.context import Host
from tests.simulation.files import CLUSTER_ID
from tests.simulation.gate_thread import GateThread
from tests.simulation.kernel import Kernel
from tests.simulation.node_process import GUARD_DELAY_NS, NodeProcess
from tests.simulation.sentinel_process import SentinelProcess
from tests.simulation.watchdog_core import SimulatedWatchdog
from watchdog.child import packets
from watchdog.guardian.ledger import pack_record, unpack_record
from watchdog.guardian.machine_reset import HardwareWatchdog
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import TEARING_DOWN, ClaimPhase
from watchdog.guardian.rules.deadline import Deadline
from watchdog.guardian.rules.policy import Due, Policy
from watchdog.system import slot_format
from watchdog.timing.instant import MS, Instant


class GuardianHost(Host, Protocol):
    """What a guardian needs of its machine."""

    kernel: Kernel
    node: NodeProcess | None
    sentinel: SentinelProcess | None
    is_nft_busy: bool
    is_gated: bool
    has_server: bool
    stored_server: str
    stored_services: bool
    watchdog: SimulatedWatchdog | None
    reset_by: Due | None

    def watchdog_used(self) -> None:
        """The watchdog may have been fed or disarmed."""

    def running_server(self) -> str:
        """The database server, started again if it has ended."""

    def start_node(self) -> None:
        """Start a node process."""

    def kill_node(self) -> None:
        """SIGKILL the node process."""

    def terminate_node(self) -> None:
        """SIGTERM the node process."""

    def send_exit_release(self, inc: bytes) -> None:
        """Send an exit release to every peer."""

    def lose_power(self) -> None:
        """Reset the machine. It does not start again."""

    def guardian_ended(self, code: int) -> None:
        """The guardian has exited."""

    def hook_time(self, action: act.StartHook) -> tuple[int, bool]:
        """How long a hook runs, and whether it succeeds."""

    def vips_added(self) -> bool:
        """Whether the addresses can be added."""

    def hears_vip(self) -> bool:
        """Whether another machine answers for the VIP."""


class GuardianProcess:
    """The simulated guardian of one machine."""

    def __init__(self, machine: GuardianHost, policy: Policy) -> None:
        self.machine = machine
        self.context = machine.context
        self.alive = True
        self.frozen = False
        self.has_read_clock = True
        """False until the first step after a freeze: only then it knows that it is late."""
        self.freeze_at_act = 0
        """If not 0, freeze for this long between the next decision to go on or stay on and its
        action."""
        self._policy = policy
        loaded = slot_format.choose(machine.disk.guardian_file.data, CLUSTER_ID, machine.name)
        self._slot = loaded.next_slot
        self._seq = loaded.seq
        self._is_sound = loaded.fault is not slot_format.SlotDamage.DAMAGED
        self._payload = b""
        ledger = act.LedgerRecord(0, False)
        if loaded.payload is not None:
            ledger = unpack_record(loaded.payload)
        ledger = ledger._replace(server=machine.stored_server, has_services=machine.stored_services)
        if not self._is_sound:
            ledger = ledger._replace(dirty=True)
        now = machine.clock.read(self.context.heap.now)
        self.deadline = Deadline(policy, ledger, now)
        self._inputs: deque[Callable[[], None]] = deque()
        self._wake = -1
        self._answered = 0
        self._claim: packets.Escalate | None = None
        self._hook = 0
        self._was_on = False
        self._named = ""
        self._on_changed: Callable[[str], None] | None = None
        self.gate = GateThread(self)
        if policy.watchdog_ns:
            self._hardware = HardwareWatchdog(machine.watchdog, policy, self._now)
            has_leftovers = machine.kernel.has_vip or ledger.dirty or ledger.has_services
            self._watchdog_used(self._hardware.self_test(has_leftovers=has_leftovers))

    def _now(self) -> Instant:
        return self.machine.clock.read(self.context.heap.now)

    def begin(self) -> None:
        """Start. Until it has cleaned up, only what the machine serves counts."""
        self.machine.kernel.exempt = True
        self.post(act.GuardianStarted())
        self.machine.kernel.exempt &= self.is_on
        if self.machine.has_server:
            self._look_at_server()

    def _look_at_server(self) -> None:
        """The keeper names the server when it was started, also after the sentinel has ended it.

        While the node de-escalates, nothing starts it: quorumdog has switched the restarts of its
        service manager off. An operator who starts it manually then delays OFF.
        """
        if not self.alive:
            return
        is_going = self.deadline.phase in TEARING_DOWN
        server = self.machine.kernel.server if is_going else self.machine.running_server()
        if server != self._named:
            self._named = server
            self.post(act.ServerRegistered(server))
        self.context.heap.after(self.machine.rng.randrange(MS, 100 * MS), self._look_at_server)

    @property
    def is_on(self) -> bool:
        """Whether the guardian reports that it may be escalated."""
        return self.deadline.is_on

    # --- inputs

    def packet(self, process: NodeProcess, packet: packets.ToGuardian) -> None:
        """A packet of a node process arrives, unless that process was replaced."""
        if process is not self.machine.node:
            return
        self._when_running(lambda: self._take_packet(process, packet))

    def _take_packet(self, process: NodeProcess, packet: packets.ToGuardian) -> None:
        if process is not self.machine.node:
            return
        if type(packet) is packets.Escalate:
            self._claim = packet
        elif type(packet) is packets.ArmExitRelease and self.machine.sentinel is not None:
            self.machine.sentinel.exit_release = packet.datagram
        self._step(act.FromNode(packet), packet)

    def post(self, event: act.Input) -> None:
        """Process an input, now or when the process runs again."""
        self._when_running(lambda: self._step(event))

    def add_vip(self, done: Callable[[str], None]) -> None:
        """A reload adds a VIP, unless the last change is still in progress."""
        if self._runs and self._policy.has_vips and self.deadline._transition is None:
            self._on_changed = done
            self.post(act.PlanChangeRequested(self._policy, added="a VIP"))

    def _when_running(self, do: Callable[[], None]) -> None:
        if not self.alive:
            return
        if self.frozen:
            self._inputs.append(do)
        else:
            do()

    def freeze(self, duration: int) -> None:
        """SIGSTOP, and SIGCONT later."""
        if self.alive and not self.frozen:
            self.frozen = True
            self.machine.kernel.exempt = True
            self.context.heap.after(duration, self.thaw)

    def thaw(self) -> None:
        """Run again, and process everything that has waited. The timer has fired long ago."""
        if not (self.alive and self.frozen) or not self.machine.kernel.can_thaw:
            return
        self.frozen = self.has_read_clock = False
        is_first = self.machine.rng.random() < 0.5
        if is_first:
            self.gate.thaw()  # the two threads go on in any order
        while self._inputs and self._runs:
            self._inputs.popleft()()
        if self._runs and not is_first:
            self.gate.thaw()
        if self._runs:
            self._step(act.TimerFired())
            self.machine.kernel.exempt &= self.is_late
            self.context.watch.tell(self.context.watch.held, self.machine)

    @property
    def _runs(self) -> bool:
        return self.alive and not self.frozen

    @property
    def is_late(self) -> bool:
        """Whether the guardian is de-escalating, late because of a freeze."""
        return self.alive and self.deadline.phase in (ClaimPhase.GOING_OFF, ClaimPhase.OFF_FAILED)

    def _step(self, event: act.Input, packet: packets.ToGuardian | None = None) -> None:
        now = self.machine.clock.read(self.context.heap.now)
        if self.context.log is not None:
            self.context.log(self.machine.name, "guardian <-", repr(event))
        actions = self.deadline.step(now, event)
        self.gate.cover_port(is_gated=self.deadline.is_port_gated)
        for number, action in enumerate(actions):
            if isinstance(action, act.AddVips):
                # It is a primary by now. A server that starts during a freeze is a standby.
                self.machine.kernel.is_primary = bool(self.machine.kernel.server)
                self.context.watch.tell(self.context.watch.accepted, self.machine, self._claim)
            if self.freeze_at_act and self._is_worth_a_stop(action):
                self._stop_before(actions[number:], packet)
                return
            self._perform(action, packet)
        self.has_read_clock = True
        self._after_step()

    def _is_worth_a_stop(self, action: act.Action) -> bool:
        # Several rules prevent that an old decision makes a VIP answer.
        if isinstance(action, act.AddVips):
            return True
        is_act = isinstance(action, act.ArmGate | act.RefreshVips | act.SwitchVips | act.WatchClaim)
        return is_act and self.machine.rng.random() < 0.2

    def _stop_before(self, rest: tuple[act.Action, ...], packet: packets.ToGuardian | None) -> None:
        duration, self.freeze_at_act = self.freeze_at_act, 0
        self._inputs.appendleft(lambda: self._perform_all(rest, packet))
        self.freeze(duration)

    def _perform_all(
        self, actions: tuple[act.Action, ...], packet: packets.ToGuardian | None
    ) -> None:
        for action in actions:
            self._perform(action, packet)
        self._after_step()

    def _after_step(self) -> None:
        if not self.alive:
            return
        on = self.deadline.is_on
        if on != self._was_on:
            self._was_on = on
            watch = self.context.watch
            watch.tell(watch.held if on else watch.went_off, self.machine)
            self.machine.kernel.exempt &= on
        self._arm()

    def _arm(self) -> None:
        due = self.deadline.next_deadline
        heap = self.context.heap
        if due is None:
            self._wake = -1
            return
        when = max(self.machine.clock.when_boot_shows(due), heap.now)
        if heap.now < self._wake <= when:
            return
        self._wake = when
        heap.at(when + self._late(), self._tick, when)

    def _late(self) -> int:
        rng = self.machine.rng
        if rng.random() < 0.3:
            return int(rng.random() * 0.95 * self._policy.slack_ns)
        return MS // 2

    def _tick(self, token: int) -> None:
        if token != self._wake or not self.alive:
            return
        self._wake = -1
        if not self.frozen:
            due = self.deadline.next_deadline
            now = self.machine.clock.read(self.context.heap.now)
            if due is not None and now.boot_ns >= due:
                self._step(act.TimerFired())
            else:
                self._arm()

    # --- actions

    def _perform(self, action: act.Action, packet: packets.ToGuardian | None) -> None:
        machine, context = self.machine, self.context
        if context.log is not None:
            context.log(machine.name, "guardian ->", repr(action))
        match action:
            case act.SendToNode(answer):
                self._tell(answer)
            case act.SaveLedger(ledger):
                self._save(ledger)
            case act.AddVips():
                self._add_vips()
            case act.RefreshVips():
                self._refresh_vips()
            case act.OpenTicket() | act.ArmGate() | act.CloseGate():
                self.gate.begin(action)
            case act.WatchClaim() | act.UnwatchClaim():
                self._tell_sentinel(action, packet)
            case act.CheckMachine():
                self._look_around()
            case act.RemoveVips():
                machine.kernel.remove_vip()
                is_there = machine.kernel.has_vip
                self._answer(act.VipsRemoved(not is_there, "device busy" if is_there else ""))
            case act.StartHook():
                self._start_hook(action)
            case act.RepeatHook():
                self._answer(act.HookRepeated(True, ""))
            case act.KillHooks(ticket):
                self._kill_hooks(ticket)
            case act.PermitServices(epoch):
                self._permit_services(epoch)
            case act.KillServices():
                machine.kernel.end_services()
                self._answer_after_kill(act.ServicesKilled())
            case act.KillServer(server):
                self._end_server(server)
            case act.CheckHooks(rid):
                self._answer(act.HooksChecked(rid, True, ""))
            case act.ProbeVips(rid, duration_ms):
                context.heap.after(duration_ms * MS, self._probed, rid)
            case act.SendProbe():
                machine.send_probe(action)
            case act.SendExitRelease(exit_release):
                context.watch.tell(context.watch.exit_release_sent, machine, exit_release.datagram)
                machine.send_exit_release(exit_release.datagram)
            case act.StartNode():
                self._start_node()
            case act.KillNode():
                machine.kill_node()
            case act.TerminateNode():
                machine.terminate_node()
            case act.ExitGuardian(code, _):
                self.alive = False
                machine.guardian_ended(code)
            case act.Announce() | act.RunNotify() | act.WriteLog():
                pass
            case act.Fence():
                context.watch.tell(context.watch.went_off, machine)
                machine.lose_power()
            case act.PetWatchdog(hard, n):
                self._pet_watchdog(hard, n)
            case act.CloseWatchdog():
                self._watchdog_used(self._hardware.close() or self._hardware.run_deferred_test())
            case act.RaiseAlarm(name, _):
                context.alarms[name] += 1
            case _:
                self._change(action)

    def _pet_watchdog(self, hard: Due, n: int = 0) -> None:
        problem = self._hardware.pet(hard)
        is_bound = self._hardware.resets_by(hard) if n else bool(self.machine.reset_by)
        self.machine.reset_by = hard if is_bound else None
        self._watchdog_used(problem)
        if n:
            self.context.heap.after(0, self.post, act.WatchdogArmed(n, is_bound))

    def _watchdog_used(self, problem: str) -> None:
        assert not problem, problem
        assert not self.machine.watchdog.kill_ns, "the kill timer outlives a keepalive"
        self.machine.watchdog_used()
        for due in self._hardware.dues:
            poll = partial(self._poll_watchdog, due)
            self.context.heap.after(due.left_ns(self._now()) + MS, self._when_running, poll)

    def _poll_watchdog(self, due: Due) -> None:
        if due in self._hardware.dues:
            self._watchdog_used(self._hardware.poll())

    def _change(self, action: act.ChangeAction) -> None:
        """Apply a VIP change. The model's single VIP also stands for the added one."""
        after, errand_ns = self.context.heap.after, self.machine.rng.randrange(200 * MS)
        match action:
            case act.ProtectVips():
                after(errand_ns, self.post, act.VipsProtected("", self._policy.has_gate))
            case act.ProbeAddedVips():
                after(errand_ns, self.post, act.AddedVipsProbed(""))
            case act.SwitchVips(lifetime_s):
                if lifetime_s:
                    self.machine.kernel.has_vip = True
                    self.context.watch.tell(self.context.watch.held, self.machine)
                self._answer(act.VipsSwitched(""))
            case act.UnprotectVips():
                after(errand_ns, self.post, act.VipsUnprotected())
            case act.ReplyToPlanChange(why):
                self._on_changed(why)
            case act.ApplyPlan():
                pass
            case _:
                assert_never(action)

    def _tell(self, answer: packets.ToNode) -> None:
        node = self.machine.node
        if node is not None:
            self.context.heap.after(GUARD_DELAY_NS, node.from_guardian, answer)

    def _start_node(self) -> None:
        self.machine.start_node()
        self.post(act.NodeStarted())

    def _refresh_vips(self) -> None:
        kernel = self.machine.kernel
        put_back, kernel.has_vip = "" if kernel.has_vip else "the VIP", True
        self.context.watch.tell(self.context.watch.held, self.machine)
        self._answer(act.VipsAdded(True, "", put_back))

    def _look_around(self) -> None:
        is_here = self.machine.kernel.has_vip
        self._answer(act.MachineChecked(int(is_here), int(not is_here)))
        self.gate.look_around()

    def _tell_sentinel(
        self, action: act.WatchClaim | act.UnwatchClaim, packet: packets.ToGuardian | None
    ) -> None:
        machine, watch = self.machine, self.context.watch
        if isinstance(action, act.UnwatchClaim):
            if machine.sentinel is not None:
                machine.sentinel.unwatch()
            return
        s, hard_ns = action
        machine.kernel.claim(s, hard_ns)
        if machine.sentinel is not None:
            machine.sentinel.watch(s, hard_ns)
        if isinstance(packet, packets.Extend) and packet.s == s:
            watch.tell(watch.accepted, machine, packet)
            watch.tell(watch.held, machine)

    def _permit_services(self, epoch: int) -> None:
        """Start the services immediately. The runner asks for the VIPs a while later."""
        kernel, watch = self.machine.kernel, self.context.watch
        kernel.has_services = True
        watch.tell(watch.held, self.machine)
        late_ns = self.machine.rng.randrange(MS, self._policy.soft_ns // 4)
        self.context.heap.after(late_ns, self.post, act.ServicesReady(epoch))

    def _add_vips(self) -> None:
        kernel, watch = self.machine.kernel, self.context.watch
        ok = self.machine.vips_added()
        kernel.has_vip = ok
        self.context.escalations += ok
        watch.tell(watch.held, self.machine)
        self._answer(act.VipsAdded(ok, "" if ok else "RTNETLINK answers: no such device"))

    def _answer(self, event: act.Input, least: int = 20_000) -> None:
        """Answers arrive in the order of the actions."""
        late = least + int(self.machine.rng.expovariate(1 / 50_000))
        self._answered = max(self._answered, self.context.heap.now + late)
        self.context.heap.at(self._answered, self.post, event)

    def _save(self, ledger: act.LedgerRecord) -> None:
        """Write the slots in turn, or both after damage or a failure, as the product does."""
        self.machine.stored_server = ledger.server
        self.machine.stored_services = ledger.has_services
        payload = pack_record(ledger)
        if self._is_sound and payload == self._payload:  # server and services need no sync
            self._answer(act.LedgerSaved(True, ""))
            return
        copies = 1 if self._is_sound else slot_format.SLOTS
        self._is_sound, self._payload = False, payload
        self._write(payload, copies)

    def _write(self, payload: bytes, copies: int) -> None:
        disk = self.machine.disk
        self._seq += 1
        block = slot_format.encode(self._seq, payload, CLUSTER_ID, self.machine.name)

        def done(ok: bool) -> None:
            if ok:
                self._slot = 1 - self._slot
            if ok and copies > 1:
                self._write(payload, copies - 1)
                return
            self._is_sound = ok
            self.post(act.LedgerSaved(ok, "" if ok else "EIO"))

        disk.write(disk.guardian_file, slot_format.offset(self._slot), block, done)

    def _start_hook(self, action: act.StartHook) -> None:
        duration, ok = self.machine.hook_time(action)
        self._hook += 1
        self.machine.kernel.hook = action.kind
        self.context.heap.after(duration, self._hook_done, self._hook, action.kind, ok)

    def _hook_done(self, number: int, kind: act.HookKind, ok: bool) -> None:
        if number == self._hook and self.machine.kernel.hook is kind and self.alive:
            self.machine.kernel.hook = None
            self.post(act.HookExited(kind, ok, "" if ok else "exit code 1"))

    def _kill_hooks(self, ticket: int) -> None:
        kernel = self.machine.kernel
        kind, kernel.hook = kernel.hook, None
        if kind is not None:
            self._answer(act.HookExited(kind, False, "killed"))
        self._answer(act.HooksKilled(ticket), least=200_000)

    def _end_server(self, server: str) -> None:
        if self.machine.kernel.server == server:
            self.machine.kernel.end_server()
        self._answer_after_kill(act.ServerKilled(server))

    def _answer_after_kill(self, event: act.Input) -> None:
        """The kernel needs a while to free the memory: less than `hard` allows for."""
        policy = self._policy
        longest = max(2 * MS, (policy.hard_ns - policy.soft_ns - policy.slack_ns) // 2)
        self._answer(event, least=self.machine.rng.randrange(MS, longest))

    def _probed(self, rid: int) -> None:
        claims = self.machine.hears_vip()
        self.post(act.VipsProbed(rid, bool(claims), "", claims))
