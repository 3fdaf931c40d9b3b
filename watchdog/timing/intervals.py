"""The intervals and timeouts of the election, in nanoseconds.

`watchdog.config.timing` derives them from the configuration file and checks the inequalities
between them. Messages between peers carry whole milliseconds.
"""

from dataclasses import dataclass

from watchdog.timing.instant import MS


@dataclass(frozen=True, slots=True)
class Timing:
    """The election's intervals and timeouts, which are the same on every node of a cluster."""

    beacon_ns: int
    """Interval between the leader's lease renewals (BEACON rounds), and between HELLO messages."""
    repeat_ns: int
    """Delay before the leader retries a lease renewal that no quorum has acknowledged."""
    soft_ns: int
    """Lease duration, from the sending of a renewal. On expiry the guardian de-escalates."""
    deesc_ns: int
    """Timeout of the de-escalation hook; 0 if there is no such hook."""
    drop_ns: int
    slack_ns: int
    """The longest scheduling delay of the guardian that the timing allows for."""
    ticket_ns: int
    """How long after it was sent a lease renewal may still open the kernel gate for the VIPs."""
    hard_ns: int
    """Time from the sending of the last lease renewal by which the VIPs must be released."""
    promise_ns: int
    """Minimum time that a voter refuses other candidates after a renewal, or after starting."""
    slot_ns: int
    """Delay between the election timeouts of two candidates of successive rank."""
    jitter_ns: int
    """Maximum random delay added to a candidate's election timeout."""
    window_ns: int
    """How long voters refuse a candidate because a better-ranked one is available."""
    reach_ns: int
    """A peer counts as reachable if a message from it has arrived within this time."""
    vote_wait_ns: int
    """Timeout for a candidate to win a quorum, and for a new leader to escalate."""
    retry_min_ns: int
    retry_max_ns: int
    min_left_ns: int
    """Minimum remaining lease time needed to start an escalation."""
    rtt_max_ns: int
    """The longest network round trip that the timing allows for."""
    probe_ns: int
    """Duration of the first probe for another host that still answers for a VIP."""
    standdown_ns: int
    """How long a node ranks behind all others after it has lost or resigned the leadership."""
    reserve_ns: int
    """How long voters reserve their votes for the successor that a resigning leader has named."""
    failback_delay_ns: int
    """How long a preferred node must be eligible before the leadership returns to it."""
    escalation_timeout_ns: int

    @property
    def hard_ms(self) -> int:
        """`hard_ns` as sent in VOTE, BEACON and HELLO messages: whole ms, rounded up."""
        return -(-self.hard_ns // MS)

    @property
    def promise_ms(self) -> int:
        """`promise_ns` as sent in HELLO messages: whole ms, rounded down so as not to overstate."""
        return self.promise_ns // MS
