"""Every duration of the election, in nanoseconds.

`watchdog.config.timing` computes them from the configuration file and checks the inequalities
between them. Messages between peers carry whole milliseconds.
"""

from dataclasses import dataclass

from watchdog.timing.instant import MS


@dataclass(frozen=True, slots=True)
class Timing:
    """The durations that one configuration gives; the same on every node of the cluster."""

    beacon_ns: int
    """The leader starts a round this often. HELLO has the same interval."""
    repeat_ns: int
    """A round without a quorum is followed by a new one after this time."""
    soft_ns: int
    """A lease lasts this long after its round was sent. Then the guardian starts to go off."""
    deesc_ns: int
    """Time limit of the de-escalation hook; 0 without one."""
    drop_ns: int
    """Time limit for removing the VIPs."""
    slack_ns: int
    """How late the guardian may get a processor."""
    ticket_ns: int
    """How long after its sending a round may still open the kernel gate."""
    hard_ns: int
    """This long after the round was sent, the node is off."""
    promise_ns: int
    """The shortest promise of a voter, and the shortest sit-out after a start."""
    slot_ns: int
    """Delay between the starts of two candidates of successive rank."""
    jitter_ns: int
    """The longest random part of this delay."""
    window_ns: int
    """How long voters refuse a candidate because of a better one."""
    reach_ns: int
    """A peer is reachable if a message of it arrived within this time."""
    vote_wait_ns: int
    """A candidacy without a quorum ends after this time. So does a lead that has not escalated."""
    retry_min_ns: int
    """The shortest wait before the next candidacy. The wait is random."""
    retry_max_ns: int
    """The longest wait before the next candidacy."""
    min_left_ns: int
    """An escalation starts only if this much of the lease is left."""
    rtt_max_ns: int
    """The longest round trip for which the other durations are made."""
    probe_ns: int
    """How long the first probe for a VIP takes."""
    standdown_ns: int
    """How long a node that lost or gave up the lead ranks behind all others."""
    reserve_ns: int
    """How long voters keep their votes for a named successor."""
    failback_delay_ns: int
    """How long a better node must be fit before it gets the lead back."""
    escalation_timeout_ns: int
    """Time limit of the escalation hook."""

    @property
    def hard_ms(self) -> int:
        """The hard bound as it travels in VOTE, BEACON and HELLO (whole ms, rounded up)."""
        return -(-self.hard_ns // MS)

    @property
    def promise_ms(self) -> int:
        """The promise as it travels in HELLO (whole ms, rounded down: never claim more)."""
        return self.promise_ns // MS
