"""Keeps the VIPs announced while on, and checks that they are there, or gone while off.

Announcements are repeated, because frames get lost (docs/election.md, G9), and also when another
machine claims a VIP. Once a second the interfaces are checked, because any program of root may have
changed the addresses: a missing VIP is added again, a VIP that is left is removed, and each is an
alarm. A change that the kernel reports causes a check at once, at most five times a second. Pure;
part of `holding`.
"""

from typing import Final

from watchdog.child.packets import Notify, Warned
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.due import Due
from watchdog.guardian.rules.policy import Policy
from watchdog.timing.instant import SECOND, Instant

ANNOUNCE_GAPS_NS: Final = (SECOND, 4 * SECOND, 30 * SECOND)
"""Time between repeated announcements. The last one is used again and again."""
CLAIMED_GAP_NS: Final = SECOND // 5
HURRY_GAP_NS: Final = SECOND // 5
CONFLICT_GAP_NS: Final = 30 * SECOND
REFRESH_GAP_NS: Final = SECOND
CHECK_GAP_NS: Final = SECOND
CHECK_BY_NS: Final = CHECK_GAP_NS * 10 // 9
"""A timer fires at 0.9 of the time that is left (due.py). With this value that is when the check is
due, so one wake-up is enough."""


class VipReconciler:
    """State of the VIPs on this machine. Its methods return the actions to perform."""

    def __init__(self, policy: Policy, now: Instant) -> None:
        self._policy = policy
        self._announce: Due | None = None
        self._announced = 0
        self._next_answer: Due | None = None
        self._next_conflict_alarm: Due | None = None
        self._refresh: Due | None = None
        self._check = Due(now, CHECK_GAP_NS) if policy.has_vips else None
        self._is_checking = False
        self._left_out = ""
        self._extra_check: Due | None = None
        """When to do a check that something has asked for."""
        self._next_extra_check: Due | None = None
        """The next such check is not done before this."""
        self._next_correction: Due | None = None
        """The next announcement because of a changed interface is not sent before this."""

    @property
    def is_announcing(self) -> bool:
        """True while announcements are repeated."""
        return self._announce is not None

    @property
    def dues(self) -> list[Due]:
        """When `look` has something to do."""
        check = Due(self._check.since, CHECK_BY_NS) if self._check else None
        return [due for due in (self._announce, check, self._extra_check) if due]

    def follow(self, policy: Policy, now: Instant) -> None:
        """Use another policy. The checks begin with the first VIP."""
        self._policy = policy
        if policy.has_vips and not self._check:
            self._check = Due(now, CHECK_GAP_NS)

    def begin(self, now: Instant) -> list[act.Action]:
        """The VIPs are up: announce them."""
        self._refresh = Due(now, REFRESH_GAP_NS)
        return self.reannounce(now)

    def reannounce(self, now: Instant) -> list[act.Action]:
        """Announce them again, with the short gaps of the beginning."""
        self._announced = 0
        return self._announce_now(now)

    def correct(self, now: Instant) -> list[act.Action]:
        """The interface has changed: announce the VIPs again, now or up to 0.2 s later."""
        if self._next_correction and not self._next_correction.is_past(now):
            self._announced, self._announce = 0, self._next_correction
            return []
        return self.reannounce(now)

    def hurry(self, now: Instant) -> None:
        """Check the machine now, or up to 0.2 s later. `look` follows in the same step."""
        is_early = self._next_extra_check and not self._next_extra_check.is_past(now)
        self._extra_check = self._next_extra_check if is_early else Due(now, 0)

    def end(self) -> list[act.Action]:
        """The VIPs are being removed: announce them no more."""
        self._announce = self._refresh = None
        return self.leave_out("")

    def leave_out(self, which: str) -> list[act.Action]:
        """While on, VIP `which` cannot work on this machine; empty: all can.

        The alarm is raised when this begins or changes, and ends with it.
        """
        if which == self._left_out:
            return []
        self._left_out = which
        over = act.SendToNode(Warned("vip_left_out", ""))
        return [act.RaiseAlarm("vip_left_out", which) if which else over]

    def look(self, now: Instant, *, is_steady: bool) -> list[act.Action]:
        """What is due. The machine is checked only in the phases OFF and ON (`is_steady`)."""
        actions: list[act.Action] = []
        if self._announce and self._announce.is_past(now):
            actions += self._announce_now(now)
        is_hurried = self._extra_check is not None and self._extra_check.is_past(now)
        if self._check and (is_hurried or self._check.is_past(now)):
            self._check, self._extra_check = Due(now, CHECK_GAP_NS), None
            self._next_extra_check = (
                Due(now, HURRY_GAP_NS) if is_hurried else self._next_extra_check
            )
            if is_steady and not self._is_checking:
                self._is_checking = True
                actions.append(act.CheckMachine())
        return actions

    def _announce_now(self, now: Instant) -> list[act.Action]:
        if not self._policy.has_vips:
            return []
        gap_ns = ANNOUNCE_GAPS_NS[min(self._announced, len(ANNOUNCE_GAPS_NS) - 1)]
        self._announced += 1
        self._announce, self._next_correction = Due(now, gap_ns), Due(now, HURRY_GAP_NS)
        return [act.Announce()]

    def refresh(self, now: Instant, lifetime_s: int) -> list[act.Action]:
        """The lease was extended: renew the lifetime of the addresses, at most once a second."""
        if not self._policy.has_vips or not self._refresh or not self._refresh.is_past(now):
            return []
        self._refresh = Due(now, REFRESH_GAP_NS)
        return [act.RefreshVips(lifetime_s)]

    def on_claimed(self, now: Instant, detail: str, epoch: int) -> list[act.Action]:
        """Another machine claims a VIP: announce ours against it, at most five times a second."""
        if self._next_answer and not self._next_answer.is_past(now):
            return []
        self._next_answer = Due(now, CLAIMED_GAP_NS)
        actions: list[act.Action] = [act.Announce()]
        if self._next_conflict_alarm and not self._next_conflict_alarm.is_past(now):
            return actions
        self._next_conflict_alarm = Due(now, CONFLICT_GAP_NS)
        packet = Notify("", "", "", "", epoch, detail)
        return [
            *actions,
            act.RaiseAlarm("vip_claimed", detail),
            act.RunNotify(packet, "conflict_won"),
        ]

    def checked(self) -> None:
        """The answer to CheckMachine has come."""
        self._is_checking = False

    def put_back(self, now: Instant, which: str, epoch: int) -> list[act.Action]:
        """While on, these VIPs were missing and were added again: announce them, raise an alarm."""
        if self._left_out:
            return self.reannounce(now)  # it was not removed: it could not be here until now
        text = f"{which} was gone: removed by another program, or its interface was down; put back"
        packet = Notify("", "", "", "", epoch, text)
        alarm, notify = act.RaiseAlarm("vip_was_gone", text), act.RunNotify(packet, "vip_put_back")
        return [*self.reannounce(now), alarm, notify]

    @staticmethod
    def take_away(present: int) -> list[act.Action]:
        """While off, `present` of the VIPs are here: remove them, and raise an alarm."""
        text = f"{present} of the VIPs were here although this node is off; removed"
        return [act.RaiseAlarm("vip_was_left", text), act.RemoveVips()]
