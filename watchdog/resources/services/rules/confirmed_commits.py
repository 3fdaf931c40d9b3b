"""What follows from a MariaDB commit returning as soon as any one replica has received it."""

from watchdog.resources.services.rules.choice import PromotionChoice
from watchdog.resources.services.rules.comparison import AfterCrash, is_restarted_primary


def unread_holders(choice: PromotionChoice) -> list[str]:
    """Return the listed replicas that may have a commit which no running server has.

    All commits are on the last primary, and on the replicas taken together. The OCF agent has its
    own rule for that: it waits for all servers but one.
    """
    if not choice.ignores_scores or choice.engine.after_crash is not AfterCrash.POSITION:
        return []
    record, unread = choice.record, _unread(choice)
    if record.primary not in unread:
        return []
    return [node for node in unread if node != record.primary and record.may_list(node)]


def must_skip_gtids(choice: PromotionChoice) -> bool:
    """Return True if another server may have transactions that crash recovery has discarded here.

    New commits would get the same GTIDs. That server would take them for those that it has, skip
    them without an error, and count as complete.
    """
    plan, own = choice.service.plan, choice.instances[choice.me]
    if not (plan.is_builtin or plan.synchronous_fallback) or not is_restarted_primary(own):
        return False
    samples = (one.sample for one in choice.instances.values() if one.sample)
    is_behind = any(choice.service.replication.lacks(x.received) for x in samples)
    has_served = bool(choice.rank.stamp or choice.rank.source_stamp)
    return has_served and (is_behind or any(node != choice.me for node in _unread(choice)))


def _unread(choice: PromotionChoice) -> list[str]:
    down = (
        node
        for node, (row, _, sample) in choice.instances.items()
        if not (row.state == "running" and sample and sample.is_known)
    )
    return sorted((*choice.absent, *down))
