"""Makes a node treat verdicts as version 0.4.0 does, to test clusters of mixed versions.

It ranks no node by them, never resigns unasked, and counts no moves. As a voter it stops renewing
the lease of a leader that is reported dead, and then ignores verdicts for a minute.
"""

from watchdog.core.node import Node
from watchdog.timing.instant import SECOND

QUIET_NS = 60 * SECOND


def downgrade(node: Node) -> None:
    parts = node._parts
    policy, roster, me = parts.verdicts, parts.roster, parts.ctx.me
    quiet_until_ns = 0

    def should_resign_in_0_4(leader, now):
        able = [name for name in roster.peers if roster.is_candidate(name, now)]
        able += [me] if parts.eligibility.is_eligible(now) else []
        is_heeded = now.boot_ns >= quiet_until_ns and not parts.maintenance.is_paused
        return leader != me and is_heeded and not all(policy.is_called_dead(x, now) for x in able)

    def promise_ended_in_0_4():
        nonlocal quiet_until_ns
        if policy._deposing:
            policy._deposing, quiet_until_ns = None, node._now.boot_ns + QUIET_NS

    roster.called_dead = {}
    vars(policy).update(
        update=lambda _: None,
        should_resign=should_resign_in_0_4,
        promise_ended=promise_ended_in_0_4,
    )
    vars(parts.backoff).update(released=lambda *_: None)
