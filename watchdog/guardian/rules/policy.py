"""The guardian's settings (`Policy`), and the leader's request to hold the VIPs (`Claim`).

The deadlines to begin and finish releasing the VIPs come from the guardian's own configuration,
because the node process is not trusted with them.

A deadline (`Due`) expires as soon as CLOCK_BOOTTIME or CLOCK_MONOTONIC_RAW reaches it. A timer can
follow only CLOCK_BOOTTIME, but CLOCK_MONOTONIC_RAW may run up to 10% faster while a time daemon
slews. So the timer is set to 0.9 of the remaining time, and both clocks are then read again
(docs/internals/election.md, "The guardian").

A *ticket* is a short-lived nftables entry that permits one lease renewal.
"""

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from watchdog.plan.model import Plan
from watchdog.timing.instant import MS, SECOND, Instant, elapsed_hi, elapsed_lo
from watchdog.timing.intervals import Timing


class Due(NamedTuple):
    """A deadline that lies `after_ns` nanoseconds after the instant `since`."""

    since: Instant
    after_ns: int

    def left_ns(self, now: Instant) -> int:
        return self.after_ns - elapsed_hi(now, self.since)

    def is_past(self, now: Instant) -> bool:
        return elapsed_hi(now, self.since) >= self.after_ns


def wake_ns(now: Instant, dues: list[Due]) -> int | None:
    """Return the CLOCK_BOOTTIME wake-up time for the earliest deadline, or None without any."""
    if not dues:
        return None
    return _wake_ns(now, max(0, min([due.left_ns(now) for due in dues])))


def wake_for_next_ns(now: Instant, dues: list[Due]) -> int | None:
    """Return the CLOCK_BOOTTIME wake-up time for the earliest future deadline, or None."""
    lefts = [left for due in dues if (left := due.left_ns(now)) > 0]
    return _wake_ns(now, min(lefts)) if lefts else None


def _wake_ns(now: Instant, left: int) -> int:
    return now.boot_ns + (left - left // 10 if left > MS else left)


STOP_NS: Final = 10 * SECOND
"""Time allowed for the node process to stop, on top of a planned handover of resources."""


@dataclass(frozen=True, slots=True)
class Policy:
    """The guardian's settings. Durations are in nanoseconds."""

    soft_ns: int
    """Time from sending an acknowledged heartbeat until the release of the VIPs begins."""
    hard_ns: int
    """Time from sending an acknowledged heartbeat until VIPs and resources must be released."""
    drop_ns: int
    """Time reserved for removing the VIPs, after the de-escalation hook has run."""
    slack_ns: int
    """Time reserved for scheduling delays of the guardian."""
    deesc_ns: int
    """Timeout of the de-escalation hook; 0 if there is none."""
    escalation_timeout_ns: int
    has_vips: bool
    has_escalation: bool
    has_de_escalation: bool
    is_hook_first: bool = False
    has_escalated_restarts: bool = False
    """True if a health check has a restart command that must be killed when the lease ends."""
    has_server: bool = False
    """True if a PostgreSQL primary must be killed when the lease ends."""
    has_services: bool = False
    """True if services or fencing may start only under a lease, and the VIPs wait for them."""
    has_gate: bool = False
    ticket_ns: int = 0
    """How long a ticket stays in nftables. This limits how late a renewal can still take effect."""
    lead_ns: int = 0
    """The minimum age at which a ticket that the previous renewal added in advance may be used. If
    this is 0, no tickets are added in advance."""
    has_sentinel: bool = False
    watchdog_ns: int = 0
    """The configured timeout of the hardware watchdog; 0 if there is none. See `feeding`."""
    watchdog_slew_ns: int = 0
    """How much later than `watchdog_ns` the reset may come, because `softdog`'s clock is slewed."""
    renewal_ns: int = 0
    """The time that the watchdog's timeout must leave for a renewal to reach the guardian."""
    self_fence: str = "off"
    """How the machine is reset if it cannot release its resources: `watchdog`, `sysrq` or `off`."""
    stop_timeout_ns: int = STOP_NS
    """How long the node process may take to stop before it is killed."""
    had_hooks: bool = False
    """True if hooks were configured before a reload, so their processes may still be running."""

    @property
    def softdog_s(self) -> int:
        """The timeout for `softdog`. It is shorter if `hard_ns` has no room for all of its slew."""
        return (self.watchdog_ns + self.watchdog_slew_ns) * 11 // 12 // SECOND

    @property
    def has_hooks(self) -> bool:
        """True if hook processes must be killed before the lease can be given up."""
        has_hook = self.has_escalation or self.has_de_escalation
        return has_hook or self.has_escalated_restarts or self.had_hooks


def renewal_ns(timing: Timing) -> int:
    return min(timing.beacon_ns, max(200 * MS, 2 * timing.rtt_max_ns))


def watchdog_slew_ns(timeout_ns: int, timing: Timing) -> int:
    """Return the margin for a clock that is 1/12 slow, as far as it leaves time for a renewal."""
    return max(0, min(-(-timeout_ns // 11), timing.hard_ns - timeout_ns - renewal_ns(timing)))


def policy_of(plan: Plan) -> Policy:
    """Derive the settings from `plan`. The caller must set `has_gate` and `has_sentinel`."""
    node, timing, hooks = plan.node, plan.timing, plan.hooks
    watchdog_ns = node.watchdog_timeout_ms * MS if node.watchdog_device else 0
    return Policy(
        soft_ns=timing.soft_ns,
        hard_ns=timing.hard_ns,
        drop_ns=timing.drop_ns,
        slack_ns=timing.slack_ns,
        deesc_ns=timing.deesc_ns,
        escalation_timeout_ns=timing.escalation_timeout_ns,
        has_vips=bool(plan.held_vips),
        has_escalation=bool(hooks.escalation),
        has_de_escalation=bool(hooks.de_escalation),
        has_escalated_restarts=any(
            check.when == "escalated" and check.on_fail.kind == "restart"
            for check in node.lifecheck.checks
        ),
        has_server=bool(node.postgresql and node.postgresql.takes_over),
        has_services=node.has_runner and not node.is_witness,
        ticket_ns=timing.ticket_ns,
        lead_ns=timing.beacon_ns - timing.repeat_ns,
        watchdog_ns=watchdog_ns,
        watchdog_slew_ns=watchdog_slew_ns(watchdog_ns, timing),
        renewal_ns=renewal_ns(timing),
        self_fence=node.self_fence,
        is_hook_first=hooks.is_first,
        stop_timeout_ns=STOP_NS + node.handover_limit_ms * MS,
    )


def needs_restart(old: Plan, new: Plan) -> str:
    """Return why a reload cannot change the configuration from `old` to `new`, or "".

    The lease times are fixed, because voters have promised to wait for the current lease duration.
    """
    was, now = policy_of(old), policy_of(new)
    if was.has_services and not now.has_services:  # it may still have services to stop
        return "the service runner cannot be removed by a reload: restart the daemon"
    if was.has_de_escalation != now.has_de_escalation:
        what = "adding or removing hooks.de_escalation"
    elif was.deesc_ns != now.deesc_ns:
        what = "another hooks.de_escalation_timeout"
    elif _lease_times(was) != _lease_times(now):
        what = "another timing"
    else:
        return ""
    return f"{what} changes the times of the lease: restart the daemon, standbys first"


def _lease_times(of: Policy) -> tuple[int, ...]:
    return of.soft_ns, of.hard_ns, of.drop_ns, of.slack_ns, of.ticket_ns, of.lead_ns


@dataclass(frozen=True, slots=True)
class Claim:
    """The node process's request to hold the VIPs in `epoch`.

    The lease counts from `s`, the send time of heartbeat number `round`. `n` is the sequence number
    of the request, and `no` the node process's number for this period of leadership.
    """

    n: int
    no: int
    epoch: int
    round: int
    s: Instant
    soft_ns: int
    hard_ns: int
    soft: Due = field(init=False, repr=False, compare=False)
    """The end of the lease. It is stored because every step reads it several times."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "soft", Due(self.s, self.soft_ns))

    def renewed(self, round_no: int, s: Instant) -> "Claim":
        return Claim(self.n, self.no, self.epoch, round_no, s, self.soft_ns, self.hard_ns)

    def problem(self, now: Instant, policy: Policy) -> str:
        """Return why the lease's start time or duration is unacceptable now, or ""."""
        if elapsed_lo(now, self.s) < 0:
            return "the lease starts in the future"
        if elapsed_hi(now, self.s) >= self.soft_ns:
            return "the lease is over"
        tail = policy.deesc_ns + policy.drop_ns
        tail = max(tail, policy.ticket_ns if policy.has_gate else 0)
        late = self.hard_ns < self.soft_ns + tail + policy.slack_ns
        return "the lease timing leaves no time for teardown" if late else ""

    @property
    def lifetime_s(self) -> int:
        """Kernel lifetime of the VIPs in seconds; always longer than the lease."""
        return -(-self.hard_ns // SECOND) + 1
