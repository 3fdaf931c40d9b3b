"""Collects the actions (effects) that one event causes, and raises and clears alarms.

Components add effects in any order, but they are executed in a fixed order: VIP removal, disk,
peers, guardian, then log and operators (docs/internals/election.md, "Order").
"""

from typing import Final

from watchdog.child.packets import (
    CheckReady,
    Deescalate,
    Escalate,
    Extend,
    IgnoreClaims,
    OpenRound,
    ProbeGateway,
    ProbeVip,
    Reannounce,
)
from watchdog.core.alarms import Alarms
from watchdog.core.effects import (
    Alarm,
    CloseLink,
    CommandReply,
    Effect,
    Exit,
    LogEvent,
    Save,
    SaveMaintenance,
    SealExitRelease,
    Send,
    StateChanged,
    UseMembers,
)
from watchdog.timing.instant import Instant

GROUP: Final[dict[type, int]] = {
    Deescalate: 0,
    Save: 1,
    SaveMaintenance: 1,
    Send: 2,
    OpenRound: 3,
    Extend: 3,
    Escalate: 3,
    UseMembers: 3,
    SealExitRelease: 3,
    ProbeVip: 3,
    IgnoreClaims: 3,
    ProbeGateway: 3,
    CheckReady: 3,
    Reannounce: 3,
    StateChanged: 4,
    LogEvent: 4,
    Alarm: 4,
    CommandReply: 4,
    CloseLink: 5,
    Exit: 6,
}
"""The position of each type of effect in the execution order."""


def _format_value(value: object) -> str:
    if value is None:
        return "none"
    return str(value).lower() if isinstance(value, bool) else str(value)


class EffectBuffer:
    """The effects of the event that is being processed, until `drain` hands them over."""

    def __init__(self) -> None:
        self.effects: list[Effect] = []
        self.all_alarms = Alarms()
        self.alarms = self.all_alarms.standing
        """The text of each active alarm, by name."""

    def tick(self, now: Instant) -> None:
        """Clear the expired alarms before an event is processed."""
        self.all_alarms.now_ns = now.boot_ns
        for name in self.all_alarms.over():
            self.clear_alarm(name)

    def put(self, effect: Effect) -> None:
        self.effects.append(effect)

    def log(self, name: str, **fields: object) -> None:
        self.put(LogEvent(name, tuple((k, _format_value(v)) for k, v in fields.items())))

    def alarm(self, name: str, text: str) -> None:
        """Raise an alarm. It is published if it is new or its text has changed."""
        if self.alarms.get(name) == text:
            return
        self.all_alarms.raised(name, text)
        self.put(Alarm(name, text))

    def set_alarm(self, name: str, text: str) -> None:
        """Raise an alarm, or clear it if `text` is empty."""
        if text:
            self.alarm(name, text)
        else:
            self.clear_alarm(name)

    def warned(self, name: str, text: str) -> None:
        """Record an alarm that the privileged (guardian) process has already logged."""
        self.all_alarms.warned(name, text)

    def clear_alarm(self, name: str) -> None:
        if name in self.alarms:
            self.all_alarms.drop(name)
            self.log("alarm_over", alarm=name)

    def drain(self) -> tuple[Effect, ...]:
        effects = self.effects
        if not effects:
            return ()
        self.effects = []
        if len(effects) > 1:
            # The sort is stable, so the messages to a peer stay in order.
            effects.sort(key=lambda effect: GROUP[type(effect)])
        return tuple(effects)
