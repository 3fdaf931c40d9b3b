"""Decides when to override whatever holds up WAL replay on the local standby.

A standby must replay all WAL on its disk before it can be promoted or connect to another primary.
After a restart, it must also do so to find the end of its WAL. Queries that block replay are
therefore terminated whenever the primary changes. A replay pause or `recovery_min_apply_delay` is
deliberate, so it is overridden only if the cluster cannot accept commits otherwise. The delay is
saved before it is suspended, and restored afterwards.
"""

from enum import IntEnum
from typing import Final

from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.actions import Action
from watchdog.resources.postgresql.rules.server import ReplayState, ServerRole, ServerState

NO_DELAY: Final = "0"


class Urgency(IntEnum):
    """How much the cluster depends on this standby's replay."""

    NONE = 0
    WANTED = 1
    """The primary is changing, or has changed."""
    REQUIRED = 2
    """There is no primary, or its commits wait, until this standby has caught up."""


class ReplayControl:
    """Decides when to override blocked, paused or delayed WAL replay on the local standby.

    In all methods, `suspended` is the `recovery_min_apply_delay` saved on disk; "" if none is.
    """

    def __init__(self) -> None:
        self._is_restored = False
        """The delay is in effect again, and its stored copy has yet to be removed."""

    def to_store(self, server: ServerState, urgency: Urgency, suspended: str) -> str:
        """Return the `recovery_min_apply_delay` to save for restoring it later; "" if none."""
        if self._is_restored:
            return ""
        if urgency is Urgency.REQUIRED and server.replay is ReplayState.DELAYED:
            return server.apply_delay or suspended
        return suspended

    def next_action(self, server: ServerState, urgency: Urgency, suspended: str) -> Action | None:
        """Return the action that unblocks replay or restores the delay, if one is due."""
        if not suspended:
            self._is_restored = False
        if not server.is_known or self._is_restored:
            return None
        if urgency is Urgency.REQUIRED:
            if server.replay is ReplayState.PAUSED:
                return actions.ResumeReplay()
            if server.replay is ReplayState.DELAYED and suspended and server.apply_delay:
                return actions.SetApplyDelay(NO_DELAY)
        elif suspended:
            return actions.SetApplyDelay(suspended)
        is_blocked = server.role is ServerRole.STANDBY and server.replay is ReplayState.BLOCKED
        return actions.TerminateQueries() if urgency and is_blocked else None

    def ended(self, action: Action, *, is_done: bool) -> None:
        if isinstance(action, actions.SetApplyDelay):
            self._is_restored = is_done and action.value != NO_DELAY
