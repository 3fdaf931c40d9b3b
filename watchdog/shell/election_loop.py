"""Drives the election state machine: feeds it events, and performs the I/O that it requests.

`ElectionLoop` feeds queued events and timer ticks to the election state machine, one step at a
time. Each step reads the clock once. All effects of a step are executed, in order, before the next
event is handled. This module makes no decisions.

`GuardianLink` exchanges packets with the privileged parent process (the guardian) over a
socketpair. A stalled guardian must not block this process, so packets wait in a bounded queue while
the socket is full. If the queue fills too, the oldest lease renewal is dropped. A request to
release the VIPs is never dropped. EOF means that the guardian has exited.
"""

import asyncio
import fcntl
import os
import socket
import termios
from collections import deque
from collections.abc import Callable
from typing import Final, assert_never

from watchdog.child import packets
from watchdog.core import effects
from watchdog.core.effects import Effect
from watchdog.core.events import Event, GuardianLost, Stalled, Ticked
from watchdog.core.members.membership import Membership
from watchdog.core.messages import Release
from watchdog.core.status import StatusSummary
from watchdog.history.recording import RecordedStart, Recorder
from watchdog.log.writer import LogWriter
from watchdog.shell.handlers.control import ControlHandler
from watchdog.shell.inbox import Inbox
from watchdog.shell.state_file import MaintenanceFile, Storage
from watchdog.shell.transport.peers import MessageRouter
from watchdog.system import libc
from watchdog.system.procfs import StealMeter
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND

QUEUE_MAX: Final = 64
RECEIVE_BURST: Final = 64
_SINCE_0_4: Final = (packets.IgnoreClaims, packets.ProbeNeighbour)
_RENEWALS: Final = (packets.Extend, packets.OpenRound, packets.ProbeGateway, *_SINCE_0_4)


class GuardianLink:
    """The node process's end of the socket to the guardian. No method blocks."""

    def __init__(
        self, connection: socket.socket, inbox: Inbox, *, probes_neighbours: bool = False
    ) -> None:
        connection.setblocking(False)
        self._connection = connection
        self._inbox = inbox
        self._queue: deque[packets.ToGuardian] = deque()
        self._is_open = False
        self._unsupported = () if probes_neighbours else _SINCE_0_4
        self.on_neighbour: Callable[[packets.NeighbourAnswered], None] = lambda _: None
        self.on_external: Callable[[packets.ExternalState], None] = lambda _: None
        self.dropped = 0
        self.on_resolved: Callable[[packets.AddressResolved], None] = lambda _: None

    @property
    def waiting(self) -> int:
        return len(self._queue)

    def open(self) -> None:
        """Start reading packets from the socket. Call this once, on the running event loop."""
        self._is_open = True
        asyncio.get_running_loop().add_reader(self._connection, self._inbox.fill, self._receive)

    def send(self, packet: packets.ToGuardian) -> None:
        """Send `packet`, or queue it if the socket is full. Do nothing if the link is closed."""
        if not self._is_open or isinstance(packet, self._unsupported):
            return
        if not self._queue and self._try_send(packet):
            return
        if isinstance(packet, packets.CheckReady) and packet in self._queue:
            return  # a standby asks this every few seconds, and needs only one answer
        if len(self._queue) >= QUEUE_MAX and not self._make_room(packet):
            return
        if not self._queue:
            asyncio.get_running_loop().add_writer(self._connection, self._flush)
        self._queue.append(packet)

    def send_if_idle(self, packet: packets.ToGuardian) -> bool:
        """Send `packet` only if the guardian has read all earlier ones; return whether it was sent.

        Bulk traffic uses this so that lease packets never wait behind a backlog.
        """
        if not self._is_open or self._queue:
            return False
        unread = fcntl.ioctl(self._connection, termios.TIOCOUTQ, bytes(4))
        return not any(unread) and self._try_send(packet)

    def _make_room(self, packet: packets.ToGuardian) -> bool:
        self.dropped += 1
        for waiting in self._queue:
            if isinstance(waiting, _RENEWALS):
                self._queue.remove(waiting)
                return True
        # The queue holds only commands. If the guardian resumes, only releasing the VIPs matters.
        if isinstance(packet, packets.Deescalate):
            self._queue.popleft()
            return True
        return False

    def _flush(self) -> None:
        while self._queue and self._try_send(self._queue[0]):
            self._queue.popleft()
        if not self._queue:
            asyncio.get_running_loop().remove_writer(self._connection)

    def _try_send(self, packet: packets.ToGuardian) -> bool:
        try:
            self._connection.send(packets.pack(packet))
        except BlockingIOError:
            return False
        except OSError:
            return True  # the guardian has exited; `_receive` reports that
        return True

    def _receive(self) -> None:
        for _ in range(RECEIVE_BURST):
            try:
                data = self._connection.recv(packets.PACKET_SIZE_MAX)
            except BlockingIOError:
                return
            except OSError:
                data = b""
            if not data:
                self.stop()
                self._inbox.put_local(GuardianLost())
                return
            packet = packets.unpack_to_node(data)
            if isinstance(packet, packets.NeighbourAnswered):
                self.on_neighbour(packet)
            elif isinstance(packet, packets.ExternalState):
                self.on_external(packet)
            elif isinstance(packet, packets.AddressResolved):
                self.on_resolved(packet)
            else:
                self._inbox.put_local(packet)

    def stop(self) -> None:
        """Stop reading but keep the socket open: on EOF, the parent process kills this one."""
        if not self._is_open:
            return
        self._is_open = False
        self._queue.clear()
        loop = asyncio.get_running_loop()
        loop.remove_reader(self._connection)
        loop.remove_writer(self._connection)


class EffectExecutor:
    """Performs the I/O that the election logic requests. An exit request sets `exit_code`."""

    def __init__(
        self,
        *,
        peers: MessageRouter,
        storage: Storage,
        work: MaintenanceFile,
        guard: GuardianLink,
        control: ControlHandler,
        log: LogWriter,
        exit_release: packets.ArmExitRelease,
        epoch: Callable[[], int],
        use_members: Callable[[Membership], None],
    ) -> None:
        self._peers = peers
        self._storage = storage
        self._work = work
        self._guard = guard
        self._control = control
        self._log = log
        self._exit_release = exit_release
        self._is_armed = False
        self._epoch = epoch
        self._use_members = use_members
        self._coordinator: str | None = None
        self.exit_code: int | None = None

    def rearm(self, exit_release: packets.ArmExitRelease) -> None:
        """Replace the message that the guardian sends to give up the lease if this process dies."""
        self._exit_release = exit_release
        if self._is_armed:
            self._guard.send(exit_release)

    def perform(self, effect: effects.Effect) -> None:
        match effect:
            # The frequent cases come first, because each one that is tried costs CPU time.
            case effects.Send():
                self._peers.send(effect.peer, effect.message)
            case (
                packets.Deescalate()
                | packets.OpenRound()
                | packets.Extend()
                | packets.Escalate()
                | packets.ProbeVip()
                | packets.ProbeGateway()
                | packets.IgnoreClaims()
                | packets.CheckReady()
                | packets.Reannounce()
            ):
                self._guard.send(effect)
            case effects.SealExitRelease():
                self._is_armed = True
                self._guard.send(self._exit_release)
            case effects.Save(ticket, record):
                self._storage.save(ticket, record)
            case effects.SaveMaintenance(work):
                self._work.save(work)
            case effects.UseMembers(membership):
                self._use_members(membership)
            case effects.CloseLink(peer, why):
                self._peers.close(peer, why)
            case effects.StateChanged():
                self._publish(effect)
            case effects.LogEvent(name, fields):
                self._log.info(name, **dict(fields))
            case effects.Alarm(name, text):
                self._log.error("alarm", name=name, text=text)
            case effects.CommandReply(rid, ok, text):
                self._control.answer(rid, ok, text)
            case effects.Exit(code, why):
                self._log.info("exiting", code=code, why=why)
                self.exit_code = code
            case _:
                assert_never(effect)

    def _publish(self, change: effects.StateChanged) -> None:
        self._log.info(
            change.trigger,
            state=change.new,
            was=change.old,
            term=change.term,
            coordinator=change.coordinator,
            reason=change.reason,
        )
        self._guard.send(
            packets.Notify(
                old=change.old,
                new=change.new,
                old_coordinator=self._coordinator or "",
                new_coordinator=change.coordinator or "",
                epoch=self._epoch(),
                reason=change.reason,
            )
        )
        self._coordinator = change.coordinator


BURST: Final = 64
"""Maximum number of events handled before the sockets are read again."""
SLEEP_MIN_NS: Final = MS // 2
"""The shortest timer delay, so that an overdue deadline cannot cause a real-time busy loop."""
SLEEP_MAX_NS: Final = SECOND
"""The longest timer delay. The election's next deadline is checked at least this often."""


class LoopLagMonitor:
    """Logs and counts event loop stalls, so that a lost lease can be attributed to them."""

    def __init__(self, meter: StealMeter, log: LogWriter, boot_ns: Callable[[], int]) -> None:
        self._meter = meter
        self._log = log
        self._boot_ns = boot_ns
        self._stalls = self._worst_ms = self._stolen_ms = 0

    def tick(self, due_ns: int) -> Ticked | Stalled:
        """Return the event for a timer due at `due_ns`: Stalled if it fired late, else Ticked."""
        now_ns = self._boot_ns()
        stall = self._meter.sample(now_ns, now_ns - due_ns)
        if stall is None:
            return Ticked()
        late_ms, stolen_ms = stall
        self._stalls += 1
        self._worst_ms = max(self._worst_ms, late_ms)
        self._stolen_ms += stolen_ms
        self._log.warning("node_stalled", late_ms=late_ms, stolen_ms=stolen_ms)
        return Stalled(late_ms, stolen_ms)

    def stats(self) -> dict[str, int]:
        return {"count": self._stalls, "worst_ms": self._worst_ms, "stolen_ms": self._stolen_ms}


class ElectionLoop:
    """Drives the election state machine. Call `begin` once, then `run`."""

    def __init__(self, start: RecordedStart, inbox: Inbox, lag_monitor: LoopLagMonitor) -> None:
        self.node = start.node()
        self.inbox = inbox
        self.deadline_ns = self.node.next_deadline
        """The CLOCK_BOOTTIME time at which the election state machine must next run."""
        self._lag_monitor = lag_monitor
        self._executor: EffectExecutor | None = None
        self._recorder: Recorder | None = None
        self._after_step: Callable[[Event, tuple[Effect, ...]], None] = lambda *_: None
        self._update_leases: Callable[[], None] = lambda: None
        self._exit: asyncio.Future[int] | None = None
        self._timer = -1
        self._armed_ns = 0
        self._summary: StatusSummary | None = None

    def summary(self) -> StatusSummary:
        """Return a summary of the election state. It is cached until the next event is handled."""
        if self._summary is None:
            self._summary = self.node.summary()
        return self._summary

    def begin(
        self,
        executor: EffectExecutor,
        recorder: Recorder | None,
        after_step: Callable[[Event, tuple[Effect, ...]], None],
        update_leases: Callable[[], None] = lambda: None,
    ) -> None:
        self._executor, self._recorder, self._after_step = executor, recorder, after_step
        self._update_leases = update_leases

    async def run(self) -> int:
        """Handle events and timers in callbacks of the event loop; return the exit code.

        The timer follows CLOCK_BOOTTIME, so it fires immediately after a suspend.
        """
        loop = asyncio.get_running_loop()
        self._exit, self._timer = loop.create_future(), libc.timerfd_create()
        try:
            loop.add_reader(self._timer, self._on_timer)
            self.inbox.listen(self._on_ready)
            self._on_ready()
            return await self._exit
        finally:
            loop.remove_reader(self._timer)
            os.close(self._timer)

    def stop(self, outcome: int | Exception) -> None:
        """Make `run` return this exit code, or raise this exception. No further step is made."""
        assert self._exit is not None, "stop() called before run()"
        if self._exit.done():
            return
        if isinstance(outcome, Exception):
            self._exit.set_exception(outcome)
        else:
            self._exit.set_result(outcome)

    def _on_timer(self) -> None:
        self._armed_ns = 0  # setting the timer again also makes it unreadable
        self._on_ready()

    def _on_ready(self) -> None:
        if self._exit is None or self._exit.done():
            return
        try:
            if (code := self.turn()) is not None:
                self.stop(code)
                return
            self._arm()
        except Exception as error:  # noqa: BLE001 `run` raises it
            self.stop(error)
        self.inbox.notify()

    def _arm(self) -> None:
        if self.deadline_ns != self._armed_ns:
            self._armed_ns, now_ns = self.deadline_ns, clock.boot_ns()
            at_ns = min(max(self.deadline_ns, now_ns + SLEEP_MIN_NS), now_ns + SLEEP_MAX_NS)
            libc.timerfd_settime(self._timer, at_ns)

    def turn(self) -> int | None:
        """Handle due timers and queued events. Return an exit code, or None to keep running."""
        assert self._executor is not None, "turn() called before begin()"
        for _ in range(BURST):
            is_due = self.deadline_ns <= clock.boot_ns()
            event = self._lag_monitor.tick(self.deadline_ns) if is_due else self.inbox.take()
            if event is None:
                break
            self._step(event)
            # Take an event too, so that a timer that is always due cannot starve the inbox.
            if is_due and (waiting := self.inbox.take()) is not None:
                self._step(waiting)
            if self._executor.exit_code is not None:
                break
        return self._executor.exit_code

    def _step(self, event: Event) -> None:
        now = clock.now()
        outcome = self.node.step(now, event)
        self._summary = None
        self.deadline_ns = self.node.next_deadline
        if self._recorder is not None:
            self._recorder.add(now, event, outcome)
        assert self._executor is not None
        for effect in outcome:
            if isinstance(effect, effects.Send) and isinstance(effect.message, Release):
                self._update_leases()  # a peer may lead next, even if this process freezes now
            self._executor.perform(effect)
        if self.node.was_idle:
            self._update_leases()
        else:
            self._after_step(event, outcome)
