"""Announces the VIPs, and keeps the interfaces consistent with the lease. No I/O.

Each announcement is sent several times, because frames get lost (docs/internals/election.md, G9). A
VIP is announced again whenever another host announces it. Any root process may change addresses, so
the interfaces are checked once a second. A missing VIP is restored and a stray one removed, each
with an alarm. A netlink notification triggers an extra check, at most five times a second.
"""

from typing import Final

from watchdog.child.packets import Notify, Warned
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.policy import Due, Policy
from watchdog.timing.instant import SECOND, Instant

ANNOUNCE_GAPS_NS: Final = (SECOND, 4 * SECOND, 30 * SECOND)
"""Intervals between announcements. The last interval repeats indefinitely."""
CLAIMED_GAP_NS: Final = SECOND // 5
EXTRA_CHECK_GAP_NS: Final = SECOND // 5
CONFLICT_GAP_NS: Final = 30 * SECOND
REFRESH_GAP_NS: Final = SECOND
CHECK_GAP_NS: Final = SECOND
CHECK_BY_NS: Final = CHECK_GAP_NS * 10 // 9
"""The deadline that is given to the timer for the next check. Timers fire after 90% of their time,
so this value makes the timer fire after exactly CHECK_GAP_NS, which avoids a second wake-up."""


class VipReconciler:
    def __init__(self, policy: Policy, now: Instant) -> None:
        self._policy = policy
        self._announce: Due | None = None
        self._announced = 0
        self._next_answer: Due | None = None
        self._next_conflict_alarm: Due | None = None
        self._refresh: Due | None = None
        self._check = Due(now, CHECK_GAP_NS) if policy.has_vips or policy.has_gate else None
        self._is_checking = False
        self._left_out = ""
        self._route_error = ""
        self._extra_check: Due | None = None
        self._next_extra_check: Due | None = None
        """The earliest time at which a netlink notification may trigger another interface check."""
        self._next_correction: Due | None = None
        """The earliest time for another announcement caused by an interface change."""

    @property
    def is_announcing(self) -> bool:
        return self._announce is not None

    @property
    def dues(self) -> list[Due]:
        check = Due(self._check.since, CHECK_BY_NS) if self._check else None
        return [due for due in (self._announce, check, self._extra_check) if due]

    def follow(self, policy: Policy, now: Instant) -> None:
        self._policy = policy
        if policy.has_vips and not self._check:
            self._check = Due(now, CHECK_GAP_NS)

    def begin(self, now: Instant) -> list[act.Action]:
        self._refresh = Due(now, REFRESH_GAP_NS)
        return self.reannounce(now)

    def reannounce(self, now: Instant) -> list[act.Action]:
        self._announced = 0
        return self._announce_now(now)

    def correct(self, now: Instant) -> list[act.Action]:
        """Announce the VIPs after an interface change, now or within 0.2 s."""
        if self._next_correction and not self._next_correction.is_past(now):
            self._announced, self._announce = 0, self._next_correction
            return []
        return self.reannounce(now)

    def check_soon(self, now: Instant) -> None:
        is_early = self._next_extra_check and not self._next_extra_check.is_past(now)
        self._extra_check = self._next_extra_check if is_early else Due(now, 0)

    def stop(self) -> list[act.Action]:
        self._announce = self._refresh = None
        return self.leave_out("")

    def leave_out(self, which: str) -> list[act.Action]:
        """Raise an alarm that this host cannot use the VIP described by `which`; "" clears it."""
        if which == self._left_out:
            return []
        self._left_out = which
        cleared = act.SendToNode(Warned("vip_left_out", ""))
        return [act.RaiseAlarm("vip_left_out", which) if which else cleared]

    def report_routes(self, error: str) -> list[act.Action]:
        """Raise an alarm that a route of the VIPs cannot be added; "" clears it."""
        if error == self._route_error:
            return []
        self._route_error = error
        cleared = act.SendToNode(Warned("route_failed", ""))
        return [act.RaiseAlarm("route_failed", error) if error else cleared]

    def poll(self, now: Instant, *, is_steady: bool) -> list[act.Action]:
        """Return the announcements and interface checks that are due.

        Checks are skipped unless `is_steady`, which is False while VIPs are being added or removed.
        """
        actions: list[act.Action] = []
        if self._announce and self._announce.is_past(now):
            actions += self._announce_now(now)
        is_extra = self._extra_check is not None and self._extra_check.is_past(now)
        if self._check and (is_extra or self._check.is_past(now)):
            self._check, self._extra_check = Due(now, CHECK_GAP_NS), None
            self._next_extra_check = (
                Due(now, EXTRA_CHECK_GAP_NS) if is_extra else self._next_extra_check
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
        self._announce, self._next_correction = Due(now, gap_ns), Due(now, EXTRA_CHECK_GAP_NS)
        return [act.Announce()]

    def refresh(self, now: Instant, lifetime_s: int) -> list[act.Action]:
        """Renew the VIPs' kernel lifetime after a lease renewal, at most once a second."""
        if not self._policy.has_vips or not self._refresh or not self._refresh.is_past(now):
            return []
        self._refresh = Due(now, REFRESH_GAP_NS)
        return [act.RefreshVips(lifetime_s)]

    def on_claimed(self, now: Instant, detail: str, epoch: int) -> list[act.Action]:
        """Announce a VIP again because another host announced it, at most five times a second."""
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
        self._is_checking = False

    def put_back(self, now: Instant, which: str, epoch: int) -> list[act.Action]:
        """Announce and report the missing VIPs that were restored. `which` describes them."""
        if self._left_out:
            return self.reannounce(now)  # no alarm: the VIP was unusable until now, not removed
        text = f"{which} was gone: removed by another program, or its interface was down; put back"
        packet = Notify("", "", "", "", epoch, text)
        alarm, notify = act.RaiseAlarm("vip_was_gone", text), act.RunNotify(packet, "vip_put_back")
        return [*self.reannounce(now), alarm, notify]

    @staticmethod
    def remove_strays(present: int) -> list[act.Action]:
        text = f"{present} of the VIPs were present without a lease, and were removed"
        return [act.RaiseAlarm("vip_was_left", text), act.RemoveVips()]
