"""Performs the I/O that the election logic requests, in order and without blocking."""

from collections.abc import Callable
from typing import assert_never

from watchdog.child import packets
from watchdog.core import effects
from watchdog.core.members.membership import Membership
from watchdog.log.writer import LogWriter
from watchdog.shell.guardian_link import GuardianLink
from watchdog.shell.handlers.control import ControlHandler
from watchdog.shell.storage.state_file import MaintenanceFile, Storage
from watchdog.shell.transport.peers import MessageRouter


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
            case effects.Send(peer, message):
                self._peers.send(peer, message)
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
